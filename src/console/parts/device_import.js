// Creates devices from a table, after showing what it has understood.

import { changeOnce, trial } from '../api.js';
import { encoded } from '../bytes.js';
import { fill, make } from '../dom.js';
import { bytes, exact } from '../format.js';
import { t } from '../i18n.js';
import { KINDS, nameOf } from '../kinds.js';
import { plainWords } from '../patterns.js';
import { hasAuthority } from './authorities.js';
import { runBatch } from './batch.js';
import { certificatesOf } from './certificate.js';
import { openDialog } from './dialog.js';
import { nameWithFolder } from './folders.js';
import { choice, field, form, mistake } from './form.js';
import { labels } from './pairs.js';
import { PasswordFile } from './password_file.js';
import { typeLabel } from './rights.js';
import { csvTranslator } from './server_words.js';
import { table } from './table.js';
import { createResource } from './username.js';

/**
 * @typedef {object} Entry
 * @property {number} line
 * @property {string} id
 * @property {string} name
 * @property {string} description
 * @property {string} type
 * @property {boolean} disabled
 * @property {string} password
 * @property {string} certificatePem
 * @property {Record<string, string>} labels
 * @property {Record<string, string>} topicAliases
 */
/** @typedef {{line: number, text: string}} Message */
/** @typedef {{minute: number, deletedBy: string[], rows: number}} Deletion */
/**
 * @typedef {object} Plan
 * @property {Entry[]} devices
 * @property {Message[]} errors
 * @property {Message[]} warnings
 * @property {string[]} skippedColumns
 * @property {boolean} [hasTakenIds]
 * @property {Deletion[]} [deletions]
 */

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
 * Has the server parse the file, and create its devices in a dry run.
 * @param {File} file
 * @param {{encoding: string, registryId: string, newIds: boolean, restoredMinutes: number[]}} options
 * @returns {Promise<Plan>}
 */
async function planOfFile(file, options) {
  if (file.size > BYTES_MAX) return refusal(t('import.too_large', { size: bytes(BYTES_MAX) }));
  try {
    const content = btoa(withoutPrivateKeys(atob(encoded(new Uint8Array(await file.arrayBuffer())))));
    const parsing = trial('/rookery/v1/devices:parseCsv', { content, ...options });
    const [plan, translate] = await Promise.all([parsing, csvTranslator()]);
    for (const messages of [plan.errors, plan.warnings])
      for (const message of messages.slice(0, MESSAGES_SHOWN)) message.text = translate(plainWords(message.text));
    return plan;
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
  /** @param {Entry} entry */
  const disabled = (entry) => entry.disabled && make('span.label.bad', t('device.disabled'));
  /** @type {{title: string, kind?: string, cell: (entry: Entry) => unknown}[]} */
  const columns = [
    { title: t('name'), kind: 'main', cell: (entry) => [nameOf(entry), typeLabel(entry.type), disabled(entry)] },
    { title: t('login'), cell: ({ id }) => id || make('span.soft', t('import.generated_id')) },
    { title: t('description'), kind: 'plain', cell: ({ description }) => make('span.brief', description) },
    { title: t('labels'), kind: 'plain', cell: (entry) => labels(entry.labels) },
  ];
  return [
    make('p.strong', t('import.found', { n: devices.length })),
    devices.length > 0 && table(t('import.preview'), columns, devices.slice(0, PREVIEWED)),
    skippedColumns.length > 0 && make('p.warning', t('import.skipped', { columns: skippedColumns.join(', ') })),
    warnings.length > 0 && messageList('div.warning', t('import.warnings', { n: warnings.length }), warnings),
  ];
}

/**
 * A checkbox for each deletion that the file would undo. None is ticked at first, because one may be a stolen device's.
 * @param {Deletion[]} deletions
 * @param {Set<number>} restored the ticked minutes
 * @param {() => void} changed
 */
function deletionChoices(deletions, restored, changed) {
  const choices = deletions.map(({ minute, deletedBy, rows }) => {
    const onchange = () => {
      if (!restored.delete(minute)) restored.add(minute);
      changed();
    };
    const time = minute ? exact(minute * 60_000) : t('import.deleted_unknown');
    const text = t('import.deleted', { count: String(rows), details: [time, ...deletedBy].join(', ') });
    return make('label.check', make('input', { type: 'checkbox', checked: restored.has(minute), onchange }), text);
  });
  return choices.length > 0 && [make('p.strong', t('import.create_again')), choices];
}

/**
 * The checkbox that generates passwords. Until the user changes it, it is off for a registry with a CA, because a CA
 * provisions no device that has a password. Also returns a function that waits for that suggestion.
 * @param {HTMLSelectElement} registry
 * @returns {[HTMLInputElement, () => Promise<void>]}
 */
function passwordChoice(registry) {
  let isTouched = false;
  const box = make('input', { type: 'checkbox', checked: true, onchange: () => (isTouched = true) });
  const suggest = async () => {
    const asked = registry.value;
    const provisions = !isTouched && (await hasAuthority(asked));
    if (!isTouched && asked === registry.value) box.checked = !provisions;
  };
  /** @type {Promise<boolean>} */
  let hasSuggested;
  const update = () => {
    hasSuggested = suggest().then(() => true, () => false);
  };
  registry.addEventListener('change', update);
  update();
  return [box, async () => ((await hasSuggested) ? undefined : suggest())];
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
  const [deletions, restored] = [make('div.stack.deletions'), new Set()];
  const look = async () => {
    const chosen = { encoding: encoding.value, registryId: registry.value, newIds: newIds.checked };
    const options = { ...chosen, restoredMinutes: [...restored] };
    const mine = (planned = picker.files[0] && planOfFile(picker.files[0], options));
    const plan = await mine;
    if (mine !== planned) return;
    fill(preview, plan && previewOf(plan));
    fill(deletions, deletionChoices(plan?.deletions ?? [], restored, look));
    offer.hidden = !plan?.hasTakenIds && !newIds.checked;
  };
  const newIds = make('input', { type: 'checkbox', onchange: look });
  const offer = make('label.check', { hidden: true }, newIds, t('import.new_ids'));
  const picker = make('input', { type: 'file', accept: '.csv,.tsv,.txt,text/csv', onchange: look });
  // Otherwise the same file, mended and chosen again, would be no change.
  picker.addEventListener('click', () => {
    picker.value = '';
    restored.clear();
    look();
  });
  const encodings = ENCODINGS.map((name) => [name, name === 'utf-8' ? 'UTF-8, UTF-16' : name]);
  const encoding = choice(encodings, ENCODINGS[0], { onchange: look });
  const registry = choice(
    registries.map((each) => [each.id, nameWithFolder(each)]),
    registryId || registries[0].id,
    { onchange: look },
  );
  const [generates, suggested] = passwordChoice(registry);
  const act = async () => {
    await suggested();
    const plan = await planned;
    if (!plan || plan.errors.length) throw mistake('file', t(plan ? 'import.mend' : 'import.no_file'));
    const nothing = plan.deletions?.length ? t('import.all_deleted') : t('import.nothing_new');
    if (!plan.devices.length) throw mistake('file', nothing);
    await create(place, plan.devices, registry.value, generates.checked, refresh);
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
        offer,
        deletions,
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
 * @param {() => void} refresh
 */
function create(place, entries, registryId, generates, refresh) {
  const passwords = new PasswordFile(place);
  /** @type {Map<Entry, string>} The IDs of the devices that are known to exist. */
  const created = new Map();
  /** @param {Entry} entry */
  const act = async (entry) => {
    const { id: username, name, description, labels: given, topicAliases, password, certificatePem } = entry;
    const certificates = certificatePem ? [{ certificateData: certificatesOf(certificatePem) }] : undefined;
    const device = { registryId, username, name, description, labels: given, topicAliases, certificates };
    const values = { ...device, deviceType: entry.type, isDisabled: entry.disabled, password: password || undefined };
    /** @type {(generatedPassword?: string) => Promise<string>} */
    const send = async (generatedPassword) =>
      (await createResource(KINDS.device.path, { ...values, generatedPassword })).id;
    const needsPassword = generates && !password && !certificatePem;
    if (!created.has(entry)) created.set(entry, await (needsPassword ? passwords.assign(entry, send) : send()));
    // A cluster that is being upgraded creates it enabled. The request also keeps fleet files from enabling it.
    if (entry.disabled) await changeOnce(`/rookery/v1/devices/${encodeURIComponent(created.get(entry))}:disable`, {});
  };
  const ended = () => {
    refresh();
    passwords.offer();
  };
  return runBatch(place, entries, (entry) => onLine(entry.line, nameOf(entry)), act, { ended });
}
