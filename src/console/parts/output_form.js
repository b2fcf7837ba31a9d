// The sections of the output editor. Settings without an input of their own are edited as JSON, so none is ever lost.

import { fill, make } from '../dom.js';
import { t } from '../i18n.js';
import { alarmInputs, thresholdWarning } from './alarm_inputs.js';
import { choice, field, mistake } from './form.js';
import { Inputs, inputName, isObject, put } from './output_settings.js';

/** @typedef {import('./output_settings.js').Settings} Settings */
/** @typedef {import('./output_settings.js').Input} Input */

const TARGETS = { http: 'HTTP', postgres: 'PostgreSQL', influx: 'InfluxDB', kafka: 'Kafka', mqtt: 'MQTT' };
const NOT_SETTINGS = ['id', 'name', 'spaceId', 'spaceName', 'createdAt', 'status', 'discard'];
/** Maps in which the user chooses the names, and an empty string is a value. */
const USER_MAPS = ['fields', 'headers', 'labels'];

/**
 * The API sends an empty string, list or map for a setting that is not given.
 * @param {Settings} settings
 * @returns {Settings}
 */
function withoutUnset(settings) {
  const entries = Object.entries(settings).flatMap(([key, value]) => {
    if (Array.isArray(value) || USER_MAPS.includes(key)) return Object.keys(value).length > 0 ? [[key, value]] : [];
    if (value === '' || value === null) return [];
    return [[key, isObject(value) ? withoutUnset(value) : value]];
  });
  return Object.fromEntries(entries);
}

/** @param {Settings} output */
export function settingsOf(output) {
  const given = Object.entries(output).filter(([key]) => !NOT_SETTINGS.includes(key));
  const settings = withoutUnset(Object.fromEntries(given));
  // The empty key means one alarm per device, which is not the default.
  if (output.alarm?.key === '') settings.alarm.key = '';
  return settings;
}

/**
 * @param {Inputs} inputs
 * @returns {Record<string, Input[]>}
 */
function targetInputs(inputs) {
  const password = { label: t('editor.password') };
  const username = { label: t('editor.username') };
  const hint = t('editor.one_per_line');
  /** @type {(target: string, example: string) => Input} */
  const url = (target, example) => inputs.text(`${target}.url`, { label: 'URL', example });
  /** @param {string} target */
  const ca = (target) => inputs.text(`${target}.tls.ca.pem`, { label: t('editor.ca'), hint: t('editor.ca_hint') }, 2);
  const payload = { label: t('editor.payload'), hint: t('editor.payload_hint'), example: 'json.object' };
  const headers = Object.keys(inputs.remaining.http?.headers ?? {});
  const authorization = headers.find((name) => name.toLowerCase() === 'authorization') ?? 'Authorization';
  const mechanisms = ['plain', 'scram-sha-256', 'scram-sha-512'];
  return {
    http: [
      url('http', 'https://hooks.example.com/iot'),
      inputs.secret('http.secretUrl', { label: t('editor.secret_url'), hint: t('editor.secret_url_hint') }),
      inputs.select('http.method', { label: t('editor.method') }, ['POST', 'PUT', 'PATCH']),
      inputs.select('http.body', { label: t('editor.body') }, ['single', 'array', 'lines']),
      inputs.secret(`http.headers.${authorization}`, { label: t('editor.authorization'), example: 'Bearer …' }),
      inputs.secret('http.signingKey', { label: t('editor.signing_key'), example: 'whsec_…' }),
      ca('http'),
    ],
    postgres: [
      url('postgres', 'postgres://user@db.example.com:5432/iot'),
      inputs.text('postgres.table', { label: t('editor.table'), example: 'readings' }),
      inputs.lines('postgres.upsert', { label: t('editor.upsert'), hint }),
      inputs.secret('postgres.password', password),
      ca('postgres'),
      inputs.tlsSwitch('postgres'),
    ],
    influx: [
      url('influx', 'https://influx.example.com:8086/write?db=iot'),
      inputs.text('influx.measurement', { label: t('editor.measurement') }),
      inputs.lines('influx.tags', { label: t('editor.tags'), hint }),
      inputs.lines('influx.integers', { label: t('editor.integers'), hint }),
      inputs.secret('influx.token', { label: t('editor.token') }),
      ca('influx'),
    ],
    kafka: [
      inputs.lines('kafka.brokers', { label: t('editor.brokers'), hint, example: 'kafka.example.com:9093' }),
      inputs.text('kafka.topic', { label: t('editor.kafka_topic') }),
      inputs.text('kafka.key', { label: t('editor.key'), hint: t('editor.key_hint'), example: 'device.id' }),
      inputs.select('kafka.compression', { label: t('editor.compression') }, ['none', 'snappy', 'gzip', 'lz4']),
      inputs.select('kafka.sasl.mechanism', { label: 'SASL', example: t('editor.none') }, mechanisms),
      inputs.text('kafka.sasl.username', username),
      inputs.secret('kafka.sasl.password', password),
      ca('kafka'),
      inputs.tlsSwitch('kafka'),
    ],
    mqtt: [
      url('mqtt', 'mqtts://broker.example.com:8883'),
      inputs.text('mqtt.username', username),
      inputs.secret('mqtt.password', password),
      inputs.text('mqtt.prefix', { label: t('editor.prefix') }),
      inputs.lines('mqtt.receive', { label: t('editor.receive'), hint }),
      ca('mqtt'),
    ],
    child: [
      inputs.text('child.name', {
        label: t('editor.child_name'),
        hint: t('editor.child_name_hint'),
        example: 'levels[2]',
      }),
      inputs.text('child.topic', {
        label: t('editor.child_topic'),
        hint: t('editor.child_topic_hint'),
        example: 'state',
      }),
      inputs.text('child.via', {
        label: t('editor.child_via'),
        hint: t('editor.child_via_hint'),
        example: 'hub={id}',
      }),
      inputs.text('child.payload', payload, 1),
      inputs.checkbox('child.merge', { label: t('editor.merge'), hint: t('editor.merge_hint') }),
      inputs.checkbox('child.sourceProperties', { label: t('editor.source'), hint: t('editor.source_hint') }),
    ],
    republish: [
      inputs.text('republish.topic', {
        label: t('editor.republish_topic'),
        hint: t('editor.republish_topic_hint'),
        example: "'alerts/' + device.name",
      }),
      inputs.text('republish.payload', payload, 1),
      inputs.checkbox('republish.retain', { label: t('editor.retain'), hint: t('editor.retain_hint') }),
    ],
  };
}

/**
 * The targets that an output can get. A stored output cannot become an alarm rule, or stop being one.
 * @param {Settings} stored
 * @returns {Record<string, string>}
 */
function targetKinds(stored) {
  const [sending, alarm] = [{ ...TARGETS, child: t('output.child'), republish: t('output.republish') }, t('alarm')];
  if ('alarm' in stored) return { alarm };
  return Object.keys(sending).some((key) => key in stored) ? sending : { ...sending, alarm };
}

/** @param {Settings} remaining */
function otherSettings(remaining) {
  const value = Object.keys(remaining).length > 0 ? JSON.stringify(remaining, null, 2) : '';
  const placeholder = '{"batch": {"messages": 100}, "timeout": "10s"}';
  const control = make('textarea', { value, rows: value ? 8 : 2, placeholder, spellcheck: 'false' });
  const node = field({ label: t('editor.other'), name: 'other', hint: t('editor.other_hint'), control });
  /** @returns {Settings} */
  const read = () => {
    let settings;
    try {
      settings = JSON.parse(control.value.trim() || '{}');
    } catch (error) {
      throw mistake('other', `${t('editor.not_object')} ${error.message}`);
    }
    if (!isObject(settings)) throw mistake('other', t('editor.not_object'));
    return settings;
  };
  return { node, read };
}

/** @param {Input[]} inputs */
const nodesOf = (inputs) => inputs.map(({ node }) => node);

/**
 * @param {Settings} stored empty for a new output
 * @param {string | null} preferredKind the target that a new output starts with
 * @param {(isAlarm: boolean) => void} onKind called now, and whenever the user chooses another target
 */
export function outputForm(stored, preferredKind, onKind) {
  const inputs = new Inputs(stored);
  const topics = inputs.lines('topics', { label: t('editor.topics'), hint: t('editor.topics_hint') });
  const when = inputs.text('when', { label: t('editor.when') }, 1);
  const each = inputs.text('each', { label: t('editor.each'), example: 'json.samples' }, 1);
  const [fields, decode] = [inputs.fields(), inputs.decode()];
  const messages = [topics, decode, when, each, fields];
  const rule = alarmInputs(inputs);
  /** @type {Record<string, Input[]>} */
  const targets = { ...targetInputs(inputs), alarm: [...rule.condition, ...rule.options] };
  const other = otherSettings(inputs.remaining);
  const [messageNodes, targetNodes, threshold] = [make('div.stack'), make('div.stack'), thresholdWarning(when)];
  const showTarget = () => {
    const isAlarm = kind.value === 'alarm';
    // A rule needs only its topics and its condition, so these come first.
    const further = [when.node, threshold, nodesOf([decode, each, ...rule.options, fields])];
    fill(messageNodes, nodesOf(isAlarm ? [topics, ...rule.condition] : messages));
    fill(targetNodes, isAlarm ? further : nodesOf(targets[kind.value]));
    topics.node.querySelector('.hint').textContent = t(isAlarm ? 'alarm.topics_hint' : 'editor.topics_hint');
    when.node.querySelector('textarea').placeholder = isAlarm ? 'is_json' : 'json.temperature > 30';
    when.node.querySelector('.hint').textContent = isAlarm ? t('alarm.when_hint') : '';
    fields.node.querySelector('.hint').textContent = t(isAlarm ? 'alarm.fields_hint' : 'editor.fields_hint');
    onKind(isAlarm);
  };
  const kinds = targetKinds(stored);
  const storedKind = Object.keys(kinds).find((key) => key in stored);
  const firstKind = storedKind ?? (Object.hasOwn(kinds, preferredKind) ? preferredKind : 'http');
  const kind = choice(Object.entries(kinds), firstKind, { onchange: showTarget });
  showTarget();
  const visible = () => [...messages, ...targets[kind.value]];

  const read = async () => {
    const settings = other.read();
    if (kind.value !== storedKind) delete settings[storedKind];
    settings[kind.value] ??= {};
    for (const input of visible()) {
      const value = await input.read();
      if (value !== undefined) put(settings, input.path, value);
    }
    return settings;
  };

  /** A preview contacts no target, so it can use a placeholder until the address is entered. */
  const readForPreview = async () => {
    const settings = await read();
    const { url, brokers } = settings[kind.value];
    if (!(kind.value in TARGETS) || url || brokers?.length > 0) return settings;
    delete settings[kind.value];
    return { ...settings, http: { url: 'https://example.invalid' } };
  };

  /**
   * Assigns an error of the server to the inputs that it is about.
   * @param {{field: string, description: string}} violation
   * @param {string} message names the setting as well
   */
  const locate = (violation, message) => {
    const key = `${violation.field.replace('[', '.')}.`;
    const input = visible().find(({ path }) => key.startsWith(`${path}.`) || key === path.replace(/pem$/, ''));
    if (!input) return violation.field === kind.value ? { ...violation, field: 'target' } : violation;
    const description = input.path === violation.field ? violation.description : message;
    // The server names only the first secret that a new address needs again.
    const meant = input.isKept?.() ? visible().filter(({ isKept }) => isKept?.()) : [input];
    return meant.map(({ path }) => ({ field: inputName(path), description }));
  };

  return {
    messages: messageNodes,
    target: [field({ label: t('editor.target_type'), name: 'target', control: kind }), targetNodes, other.node],
    filters: () => /** @type {string[]} */ (topics.read() ?? []),
    read,
    readForPreview,
    locate,
  };
}
