// Creates devices from a table, after showing what it has understood.

import { change } from '../api.js';
import { decode, readTable, writeTable } from '../csv.js';
import { fill, make } from '../dom.js';
import { bytes } from '../format.js';
import { t } from '../i18n.js';
import { KINDS, nameOf } from '../kinds.js';
import { runBatch } from './batch.js';
import { certificatesOf } from './certificate.js';
import { openDialog } from './dialog.js';
import { download } from './download.js';
import { choice, field, form, mistake } from './form.js';
import { labels } from './pairs.js';
import { newPassword } from './password.js';
import { table } from './table.js';

/**
 * @typedef {object} Entry
 * @property {number} line
 * @property {string} name
 * @property {string} description
 * @property {string} password
 * @property {string} certificate
 * @property {Record<string, string>} labels
 * @property {Record<string, string>} topicAliases
 */
/** @typedef {{entries: Entry[], mistakes: string[], skipped: string[]}} Plan */

const [BYTES_MAX, DEVICES_MAX] = [16 * 1024 * 1024, 10000];
const [PREVIEWED, MISTAKES_SHOWN] = [5, 20];
const [NAME, DESCRIPTION_MAX] = [/^[\w.:@-]{1,50}$/, 256];
const KNOWN = /^(name|description|password|certificate_pem|(label|alias)\..+)$/;
const ENCODINGS = ['utf-8', 'windows-1251', 'windows-1252', 'shift_jis', 'gbk'];

/** @type {(line: number, text: string) => string} */
const onLine = (line, text) => t('import.line', { line: String(line), text });

/** @type {(text: string) => Plan} */
const refusal = (text) => ({ entries: [], mistakes: [text], skipped: [] });

/**
 * What only the server knows, such as a name that is taken, fails later, and also by its line.
 * @param {string} text
 * @returns {Plan}
 */
function planOf(text) {
  const { rows, unclosed } = readTable(text);
  if (unclosed) return refusal(onLine(unclosed, t('import.unclosed')));
  if (rows.length < 2) return refusal(t('import.empty'));
  if (rows.length - 1 > DEVICES_MAX) return refusal(t('import.too_many', { n: DEVICES_MAX }));
  const head = rows[0].cells.map((cell) => cell.trim().replace(/^[^.]+/, (word) => word.toLowerCase()));
  if (!head.includes('name')) return refusal(onLine(rows[0].line, t('import.no_name_column')));
  const twice = head.find((column, at) => KNOWN.test(column) && head.indexOf(column) < at);
  if (twice) return refusal(onLine(rows[0].line, t('pairs.twice', { name: twice })));
  /** @type {Plan} */
  const plan = { entries: [], mistakes: [], skipped: head.filter((column) => column && !KNOWN.test(column)) };
  const seen = new Map();
  for (const { line, cells } of rows.slice(1)) {
    /** @param {string} column */
    const cell = (column) => cells[head.indexOf(column)] ?? '';
    /** @param {string} prefix */
    const map = (prefix) =>
      Object.fromEntries(
        head.flatMap((it, at) => (it.startsWith(prefix) && cells[at] ? [[it.slice(prefix.length), cells[at]]] : [])),
      );
    const [name, description, password, certificate] = ['name', 'description', 'password', 'certificate_pem'].map(cell);
    const wrong = [
      cells.slice(head.length).some(Boolean) && t('import.too_wide'),
      !NAME.test(name) && t('import.bad_name', { name: name.slice(0, 60) }),
      name && seen.has(name) && t('import.twice', { name, line: String(seen.get(name)) }),
      [...description].length > DESCRIPTION_MAX && t('import.long_description', { n: DESCRIPTION_MAX }),
      certificate && !certificate.includes('BEGIN CERTIFICATE') && t('import.bad_certificate'),
    ];
    plan.mistakes.push(...wrong.filter(Boolean).map((what) => onLine(line, what)));
    if (!seen.has(name)) seen.set(name, line);
    const maps = { labels: map('label.'), topicAliases: map('alias.') };
    plan.entries.push({ line, name, description, password, certificate, ...maps });
  }
  return plan;
}

/**
 * @param {File} file
 * @param {string} encoding
 */
async function planOfFile(file, encoding) {
  if (file.size > BYTES_MAX) return refusal(t('import.too_large', { size: bytes(BYTES_MAX) }));
  let text;
  try {
    text = decode(new Uint8Array(await file.arrayBuffer()), encoding);
  } catch {
    return refusal(t('import.unreadable'));
  }
  return planOf(text);
}

/** @param {Plan} plan */
function previewOf({ entries, mistakes, skipped }) {
  /** @type {{title: string, kind?: string, cell: (entry: Entry) => unknown}[]} */
  const columns = [
    { title: t('name'), kind: 'main', cell: ({ name }) => name },
    { title: t('description'), kind: 'plain', cell: ({ description }) => make('span.cut', description) },
    { title: t('labels'), kind: 'plain', cell: (entry) => labels(entry.labels) },
  ];
  if (mistakes.length) {
    const rows = mistakes.slice(0, MISTAKES_SHOWN).map((text) => make('li', text));
    return make('div.failure', make('p.strong', t('import.mistakes', { n: mistakes.length })), make('ul', rows));
  }
  return [
    make('p.strong', t('import.found', { n: entries.length })),
    table(t('import.preview'), columns, entries.slice(0, PREVIEWED)),
    skipped.length > 0 && make('p.warning', t('import.skipped', { columns: skipped.join(', ') })),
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
    const mine = (planned = picker.files[0] && planOfFile(picker.files[0], encoding.value));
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
    registries.map((each) => [each.id, nameOf(each)]),
    registryId || registries[0].id,
  );
  const generates = make('input', { type: 'checkbox', checked: true });
  const act = async () => {
    const plan = await planned;
    if (!plan || plan.mistakes.length) throw mistake('file', t(plan ? 'import.mend' : 'import.no_file'));
    await create(place, plan.entries, registry.value, generates.checked);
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
  const act = async ({ name, description, labels: given, topicAliases, password, certificate }) => {
    const generated = generates && !password && !certificate ? newPassword() : undefined;
    const certificates = certificate ? [{ certificateData: certificatesOf(certificate) }] : undefined;
    const device = { registryId, name, description, labels: given, topicAliases, certificates };
    const { id } = await change('POST', KINDS.device.path, { ...device, password: password || generated });
    if (generated) made.push([name, id, generated]);
  };
  await runBatch(place, entries, ({ line, name }) => onLine(line, name), act);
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
