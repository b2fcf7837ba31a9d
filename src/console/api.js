// Calls of the REST API. The token travels in a header and is kept for this tab only.

import { t } from './i18n.js';
import { plainViolation, plainWords } from './patterns.js';
import { untilReleased } from './press.js';

const KEY = 'rookery.token';
const GRPC_CODE_MAX = 16;
// The pauses before a repeatable change is sent again, if it got no response.
const REPEAT_AFTER_MS = [500, 2000];

/**
 * Tells `refused` when the token is no longer good, `answered` when Rookery itself has responded, `stale` when
 * `staleSince` begins or ends, and `unknown` when a change may or may not have been made.
 */
export const events = new EventTarget();

/** Since when the node does not serve, by its last answer; null while it does. What it says is at least as old. */
export let staleSince = null;

let token = sessionStorage.getItem(KEY);
let accepted = Promise.withResolvers();

/** The token of this tab, if somebody has signed in. */
export const keptToken = () => token;

/** Takes another token, or forgets the present one. Calls that have waited for it go on. */
export function useToken(value) {
  token = value;
  if (!value) {
    sessionStorage.removeItem(KEY);
    return;
  }
  sessionStorage.setItem(KEY, value);
  accepted.resolve();
  accepted = Promise.withResolvers();
}

/**
 * What the server answered instead of a result. `fields` has its complaints by the name of the field, `code` is that of
 * gRPC, and `reason` the cause where the code does not tell it.
 */
export class ApiError extends Error {
  constructor(status, answer) {
    super(plainWords(answer?.message ?? '') || t('error.status', { status: String(status) }));
    this.status = status;
    const violations = (answer?.details ?? []).flatMap((detail) => detail.fieldViolations ?? []);
    this.fields = violations.map(plainViolation).map((it) => ({ ...it, field: camel(it.field) }));
    this.code = answer?.code;
    const info = answer?.details?.find((detail) => detail.reason);
    [this.reason, this.metadata] = [info?.reason, info?.metadata];
  }
}

// The quoted keys of maps stay as they are.
const camel = (name) => name.replace(/"[^"]*"|_([a-z])/g, (key, letter) => letter?.toUpperCase() ?? key);

function address(path, query = {}) {
  const given = Object.entries(query)
    .flatMap(([name, value]) => [value].flat().map((each) => [name, each]))
    .filter(([, value]) => value !== undefined && value !== '' && value !== null);
  // IDs can contain these two characters, and escaping them could triple the length of a list of IDs.
  const text = String(new URLSearchParams(given)).replace(/%3A|%40/g, decodeURIComponent);
  return text ? `${path}?${text}` : path;
}

/** One call, which is not repeated after a new sign-in. */
export async function request(verb, path, options = {}) {
  const { query, body, signal, bearer = token, resourceId, deviceType, hasGeneratedPassword, idempotencyKey } = options;
  const headers = { authorization: `Bearer ${bearer}`, 'extended-names': 'true' };
  if (resourceId) headers['resource-id'] = resourceId;
  if (deviceType && deviceType !== 'device') headers['device-type'] = deviceType;
  if (options.isDisabled) headers['device-disabled'] = 'true';
  if (options.discard) headers.discard = 'true';
  if (hasGeneratedPassword) headers['generated-password'] = 'true';
  if (idempotencyKey) headers['idempotency-key'] = idempotencyKey;
  // Old answers are better than none, and the page says that they are old.
  const allowsStale = verb === 'GET' && Boolean(staleSince);
  if (allowsStale) headers['allow-stale'] = 'true';
  if (body !== undefined) headers['content-type'] = 'application/json';
  let response;
  try {
    response = await fetch(address(path, query), {
      method: verb,
      headers,
      signal,
      cache: 'no-store',
      body: body === undefined || typeof body === 'string' ? body : JSON.stringify(body),
    });
  } catch (error) {
    if (error.name === 'AbortError') throw error;
    throw new ApiError(0, { message: t('error.unreachable') });
  }
  const problem = response.ok ? null : await response.json().catch(() => null);
  signal?.throwIfAborted();
  // A proxy's page says nothing about Rookery: its 404 is no deletion, and its 401 does not end the token.
  const isOwn = response.ok ? /json/.test(response.headers.get('content-type')) : problem?.code <= GRPC_CODE_MAX;
  if (!isOwn) throw new ApiError(0, { message: t('error.foreign', { status: String(response.status) }) });
  const wasStale = Boolean(staleSince);
  staleSince = response.headers.get('stale-since');
  if (wasStale !== Boolean(staleSince)) events.dispatchEvent(new Event('stale'));
  events.dispatchEvent(new Event('answered'));
  if (response.ok) return response;
  if (response.status === 503 && verb === 'GET' && staleSince && !allowsStale)
    return request(verb, path, { query, signal, bearer });
  throw new ApiError(response.status, problem);
}

/**
 * Repeats what reads when the token has ended and somebody has signed in again. What changes something is not repeated:
 * it might be another person.
 */
async function authorised(verb, path, options) {
  if (!token && verb === 'GET') await accepted.promise;
  const used = token;
  try {
    return await request(verb, path, options);
  } catch (error) {
    if (error.status !== 401) throw error;
    if (used && used === token) {
      useToken(null);
      events.dispatchEvent(new Event('refused'));
    }
    if (verb !== 'GET') throw new ApiError(401, { message: t('error.signed_out') });
    return authorised(verb, path, options);
  }
}

/** Maps come in any order: labels would change places, and equal answers would look like news. */
function sorted(_, value) {
  if (!value || typeof value !== 'object' || Array.isArray(value)) return value;
  return Object.fromEntries(Object.entries(value).sort(([one], [other]) => (one < other ? -1 : 1)));
}

/**
 * @param {Error} error from reading a response body
 * @returns {never}
 */
function interrupted(error) {
  throw error.name === 'AbortError' ? error : new ApiError(0, { message: t('error.unreachable') });
}

/** Reads. */
export async function get(path, query, signal) {
  return JSON.parse(await exchange('GET', path, { query, signal }), sorted);
}

/** A call whose body and answer are JSON as text, for documents whose numbers must keep their digits. */
export async function exchange(verb, path, options) {
  try {
    return await (await authorised(verb, path, options)).text().catch(interrupted);
  } finally {
    await untilReleased(options?.signal);
  }
}

/** Who a token belongs to; it need not be the one in use. */
export async function callerOf(bearer) {
  return (await request('GET', '/rookery/v1/caller', { bearer })).json();
}

/**
 * A POST that changes nothing, such as a test or a dry run.
 * @param {string} path
 * @param {object | string} body
 */
export const trial = async (path, body) => JSON.parse(await exchange('POST', path, { body }));

/**
 * The idempotency keys of the repeatable changes that have not succeeded yet, by their requests. They last until the
 * user goes to another page, so that submitting the same again cannot do it twice.
 * @type {Map<string, string>}
 */
const idempotencyKeys = new Map();
addEventListener('hashchange', () => idempotencyKeys.clear());

/**
 * Makes every change. If nobody can tell whether it was made, the error has `isUnknown`, and the page reloads its data.
 * @param {string} verb
 * @param {string} path
 * @param {object | string} [body]
 * @param {object} [query]
 * @param {{isRepeatable?: boolean, resourceId?: string, deviceType?: string, isDisabled?: boolean,
 *   hasGeneratedPassword?: boolean}} [options]
 *   Set `isRepeatable` only if the method honours an idempotency key. Set `hasGeneratedPassword` only for a password
 *   from `newPassword`, because the server then stores a fast hash.
 */
export async function change(verb, path, body, query, { isRepeatable = false, ...headers } = {}) {
  const identity = JSON.stringify([verb, path, body, query, headers]);
  if (isRepeatable && !idempotencyKeys.has(identity))
    idempotencyKeys.set(identity, crypto.getRandomValues(new Uint32Array(4)).join('-'));
  const options = { body, query, ...headers, idempotencyKey: idempotencyKeys.get(identity) };
  for (let attempt = 0; ; attempt += 1) {
    try {
      const answer = JSON.parse(await exchange(verb, path, options));
      idempotencyKeys.delete(identity);
      // What was deleted may be created anew, and the old key would only return the old result.
      if (verb === 'DELETE') idempotencyKeys.clear();
      // The published services answer with a finished operation, of which only the result matters. A command is
      // `done` too, but has a status.
      if (answer.error && answer.done) throw new ApiError(400, answer.error);
      return answer.done && !answer.status ? (answer.response ?? {}) : answer;
    } catch (error) {
      // A call to a device has ended, and the same key would only return that outcome again.
      if (['NOT_SENT', 'NO_REPLY'].includes(error.reason)) {
        idempotencyKeys.delete(identity);
        throw error;
      }
      // The rejection of a repeat says nothing about the attempt before it, unless the request itself is at fault.
      const isRejected = error.status >= 400 && error.status < 499 && !(attempt && [401, 429].includes(error.status));
      if (isRejected) throw error;
      if (!isRepeatable || error.status !== 0 || attempt === REPEAT_AFTER_MS.length) {
        events.dispatchEvent(new Event('unknown'));
        throw Object.assign(error, { isUnknown: true, isRepeatable });
      }
      await new Promise((resolve) => setTimeout(resolve, REPEAT_AFTER_MS[attempt]));
    }
  }
}

/**
 * A POST that is safe to repeat, because its method honours an idempotency key.
 * @type {(path: string, body: object | string, headers?: object) => Promise<any>}
 */
export const changeOnce = (path, body, headers) =>
  change('POST', path, body, undefined, { ...headers, isRepeatable: true });

/** The lines of a stream, each parsed, as they come. */
export async function* follow(path, query, signal) {
  const response = await authorised('GET', path, { query, signal });
  const reader = response.body.pipeThrough(new TextDecoderStream()).getReader();
  let rest = '';
  // Tells the caller that the stream is open, even if it stays quiet.
  yield [];
  for (;;) {
    const { done, value } = await reader.read().catch(interrupted);
    if (done) return;
    await untilReleased(signal);
    const lines = (rest + value).split('\n');
    rest = lines.pop();
    const parsed = lines.filter(Boolean).map((line) => JSON.parse(line));
    const failed = parsed.find((line) => line.error);
    yield parsed.filter((line) => !line.error);
    if (failed) throw new ApiError(failed.error.code === 16 ? 401 : 500, failed.error);
  }
}

/** Each page of a list, joined; for lists that are short by their nature. */
export async function getAll(path, field, query, signal) {
  const entries = [];
  let pageToken = '';
  do {
    const answer = await get(path, { pageSize: 1000, ...query, pageToken }, signal);
    entries.push(...(answer[field] ?? []));
    pageToken = answer.nextPageToken;
  } while (pageToken);
  return entries;
}
