// Creates devices from a table, after showing what it has understood.

import { change } from '../api.js';
import { encoded } from '../bytes.js';
import { writeTable } from '../csv.js';
import { fill, make } from '../dom.js';
import { bytes } from '../format.js';
import { t } from '../i18n.js';
import { KINDS, nameOf } from '../kinds.js';
import { runBatch } from './batch.js';
import { certificatesOf } from './certificate.js';
import { openDialog } from './dialog.js';
import { download } from './download.js';
import { nameWithFolder } from './folders.js';
import { choice, field, form, mistake } from './form.js';
import { labels } from './pairs.js';
import { newPassword } from './password.js';
import { typeLabel } from './rights.js';
import { table } from './table.js';
import { createResource } from './username.js';

/**
 * @typedef {object} Entry
 * @property {number} line
 * @property {string} id
 * @property {string} name
 * @property {string} description
 * @property {string} type
 * @property {string} password
 * @property {string} certificatePem
 * @property {Record<string, string>} labels
 * @property {Record<string, string>} topicAliases
 */
/** @typedef {{line: number, text: string}} Message */
/** @typedef {{devices: Entry[], errors: Message[], warnings: Message[], skippedColumns: string[]}} Plan */

const [BYTES_MAX, DEVICES_MAX] = [16 * 1024 * 1024, 10000];
const [PREVIEWED, MESSAGES_SHOWN] = [5, 20];
const ENCODINGS = ['utf-8', 'windows-1251', 'windows-1252', 'shift_jis', 'gbk'];

/** @type {(line: number, text: string) => string} */
const onLine = (line, text) => (line ? t('import.line', { line: String(line), text }) : text);

/** @type {(text: string) => Plan} */
const refusal = (text) => ({ devices: [], errors: [{ line: 0, text }], warnings: [], skippedColumns: [] });

/**
 * Blanks PEM private keys, which must not leave this computer. Keeps line breaks and the zero bytes of UTF-16.
 * @param {string} content one character per byte
 */
function withoutPrivateKeys(content) {
  const [begin, end, key] = ['-----BEGIN', '-----END', 'PRIVATE KEY-----'].map((text) => [...text].join('\\0?'));
  const block = new RegExp(`${begin}[A-Z \\0]*${key}[^-]*${end}[A-Z \\0]*${key}`, 'g');
  return content.replace(block, (found) => found.replace(/[\w+/=\\-]/g, ' '));
}

/**
 * Has the server parse the file. Conflicts with existing devices are reported later, when each device is created.
 * @param {File} file
 * @param {string} encoding
 * @param {string} registryId the registry whose deleted devices and certificates the server warns of
 * @returns {Promise<Plan>}
 */
async function planOfFile(file, encoding, registryId) {
  if (file.size > BYTES_MAX) return refusal(t('import.too_large', { size: bytes(BYTES_MAX) }));
  try {
    const content = btoa(withoutPrivateKeys(atob(encoded(new Uint8Array(await file.arrayBuffer())))));
    return await change('POST', '/rookery/v1/devices:parseCsv', { content, encoding, registryId });
  } catch (error) {
    return refusal(error.message);
  }
}

/**
 * @param {string} tag
 * @param {string} title
 * @param {Message[]} messages
 */
function messageList(tag, title, messages) {
  const rows = messages.slice(0, MESSAGES_SHOWN).map(({ line, text }) => make('li.sentence-case', onLine(line, text)));
  return make(tag, make('p.strong', title), make('ul', rows));
}

/** @param {Plan} plan */
function previewOf({ devices, errors, warnings, skippedColumns }) {
  if (errors.length) return messageList('div.failure', t('import.mistakes', { n: errors.length }), errors);
  /** @type {{title: string, kind?: string, cell: (entry: Entry) => unknown}[]} */
  const columns = [
    { title: t('name'), kind: 'main', cell: (entry) => [nameOf(entry), typeLabel(entry.type)] },
    { title: t('login'), cell: ({ id }) => id || make('span.soft', t('import.generated_id')) },
    { title: t('description'), kind: 'plain', cell: ({ description }) => make('span.brief', description) },
    { title: t('labels'), kind: 'plain', cell: (entry) => labels(entry.labels) },
  ];
  return [
    make('p.strong', t('import.found', { n: devices.length })),
    table(t('import.preview'), columns, devices.slice(0, PREVIEWED)),
    skippedColumns.length > 0 && make('p.warning', t('import.skipped', { columns: skippedColumns.join(', ') })),
    warnings.length > 0 && messageList('div.warning', t('import.warnings', { n: warnings.length }), warnings),
  ];
}

/**
 * @param {{id: string, name?: string}[]} registries
 * @param {string} registryId
 * @param {() => void} refresh
 */
export function importDevices(registries, registryId, refresh) {
  const [place, preview] = [make('div.stack'), make('div.values', { role: 'status' })];
  /** @type {Promise<Plan> | undefined} */
  let planned;
  const look = async () => {
    const mine = (planned = picker.files[0] && planOfFile(picker.files[0], encoding.value, registry.value));
    const plan = await mine;
    if (mine === planned) fill(preview, plan && previewOf(plan));
  };
  const picker = make('input', { type: 'file', accept: '.csv,.tsv,.txt,text/csv', onchange: look });
  // Otherwise the same file, mended and chosen again, would be no change.
  picker.addEventListener('click', () => {
    picker.value = '';
    look();
  });
  const encodings = ENCODINGS.map((name) => [name, name === 'utf-8' ? 'UTF-8, UTF-16' : name]);
  const encoding = choice(encodings, ENCODINGS[0], { onchange: look });
  const registry = choice(
    registries.map((each) => [each.id, nameWithFolder(each)]),
    registryId || registries[0].id,
    { onchange: look },
  );
  const generates = make('input', { type: 'checkbox', checked: true });
  const act = async () => {
    const plan = await planned;
    if (!plan || plan.errors.length) throw mistake('file', t(plan ? 'import.mend' : 'import.no_file'));
    await create(place, plan.devices, registry.value, generates.checked);
    refresh();
  };
  /** @param {() => void} cancel */
  const build = (cancel) =>
    fill(
      place,
      form(
        { action: t('import.submit'), cancel, act },
        field({ label: t('import.file'), name: 'file', control: picker, hint: t('import.hint', { n: DEVICES_MAX }) }),
        make(
          'div.amounts',
          field({ label: t('registry'), name: 'registryId', control: registry }),
          field({ label: t('import.encoding'), name: 'encoding', control: encoding }),
        ),
        make('label.check', generates, t('import.generate')),
        preview,
      ),
    );
  openDialog(t('import.title'), build, { wide: true });
}

/**
 * @param {HTMLElement} place
 * @param {Entry[]} entries
 * @param {string} registryId
 * @param {boolean} generates
 */
async function create(place, entries, registryId, generates) {
  const dialog = place.closest('dialog');
  /** @type {string[][]} */
  const made = [];
  const leaving = new AbortController();
  // The passwords are nowhere else.
  addEventListener('beforeunload', (event) => event.preventDefault(), { signal: leaving.signal });
  /** @param {Entry} entry */
  const act = async (entry) => {
    const { id: username, name, description, labels: given, topicAliases, password, certificatePem } = entry;
    const generated = generates && !password && !certificatePem ? newPassword() : undefined;
    const certificates = certificatePem ? [{ certificateData: certificatesOf(certificatePem) }] : undefined;
    const device = { registryId, username, name, description, labels: given, topicAliases, certificates };
    const secrets = { password: password || undefined, generatedPassword: generated };
    const { id } = await createResource(KINDS.device.path, { ...device, deviceType: entry.type, ...secrets });
    if (generated) made.push([name, id, generated]);
  };
  await runBatch(place, entries, (entry) => onLine(entry.line, nameOf(entry)), act);
  if (!made.length) return leaving.abort();
  const save = () => {
    download('passwords.csv', writeTable([['name', 'login', 'password'], ...made]));
    leaving.abort();
  };
  if (!dialog.open) return save();
  dialog.addEventListener('close', save, { signal: leaving.signal });
  const button = make('button.button.primary', { onclick: save }, t('import.passwords'));
  place.lastElementChild.before(make('div.secret', make('p', t('import.passwords_text')), make('div', button)));
  return button.focus();
}
