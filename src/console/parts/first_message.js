// The way to the first message of a device: the command to copy, and a look whether it has arrived.

import { change, get } from '../api.js';
import { encodedText } from '../bytes.js';
import { mqttsPort } from '../caller.js';
import { fill, make } from '../dom.js';
import { t } from '../i18n.js';
import { nameOf, pathOf } from '../kinds.js';
import { performing } from './action.js';
import { command, quoted } from './copy.js';
import { icon } from './icons.js';
import { failure } from './notice.js';
import { poll } from './poll.js';
import { CA_FILE, serverAuthority, serverAuthorityButton } from './server_authority.js';

// A state is stored, so the device's page can show it later.
const TOPIC = '$me/device/state';
const SAMPLE = '{"temperature": 21.5}';

/** The command of mosquitto that sends a message as the device. It brings the server's CA with it, if there is one. */
export function publishCommand(device, password, authority) {
  const host = location.hostname.replace(/^\[|\]$/g, '');
  const login = password ? `-u ${quoted(device.id)} -P ${quoted(password)}` : '--cert device.pem --key device.key';
  const trust = authority ? `--cafile ${CA_FILE}` : '--capath /etc/ssl/certs';
  const write = authority
    ? `printf '%s\\n' ${authority.trim().split(/\r?\n/).map(quoted).join(' ')} > ${CA_FILE}\n`
    : '';
  const message = `-q 1 -t '${TOPIC}' -m '${SAMPLE}'`;
  return `${write}mosquitto_pub -h ${host} -p ${mqttsPort} ${trust} \\\n  ${login} \\\n  ${message}`;
}

/** Shows the command, and waits until the device has sent something. `arrived` is called then. */
export function firstMessage({ device, password, signal, arrived }) {
  const state = make('p.waiting', { role: 'status' }, make('span.pulse'), t('first.waiting', { name: nameOf(device) }));
  const done = new AbortController();
  const succeed = (key = 'first.arrived') => {
    if (done.signal.aborted) return;
    done.abort();
    fill(state, icon('done'), t(key, { name: nameOf(device) }));
    state.className = 'arrived';
    send.remove();
    arrived?.();
  };
  const look = async () => {
    const { monitoringData } = await get(pathOf('device', device.id), { deviceView: 'FULL' }, signal);
    if (monitoringData?.lastPubActivityTime) return succeed();
    const { reason, sentence } = await get(
      `/rookery/v1/devices/${encodeURIComponent(device.id)}/status`,
      { language: document.documentElement.lang },
      signal,
    );
    if (reason === 'REFUSED') fill(state, make('span.pulse'), sentence);
    return undefined;
  };
  poll(2, AbortSignal.any([signal, done.signal]), look);
  const trouble = make('div');
  const publish = async () => {
    const message = { topic: TOPIC, payload: encodedText(SAMPLE), qos: 1 };
    await change('POST', '/rookery/v1/messages:publish', { entityId: device.id, message });
    succeed('first.sent');
  };
  const send = make('button.button.small', { onclick: performing(publish, trouble) }, t('first.send'));
  const typed = make('div.stack.tight.typed');
  serverAuthority().then(
    (authority) =>
      fill(
        typed,
        command(publishCommand(device, password, authority)),
        make('p.hint', t(authority ? 'first.ca' : 'first.own_ca')),
        authority && serverAuthorityButton(),
      ),
    (error) => fill(typed, failure(error)),
  );
  return make('div.stack.tight', make('p', t('first.command')), typed, state, trouble, send);
}
