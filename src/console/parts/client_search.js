// Finds sessions by a part of their client ID.

/** One request examines a bounded number of sessions. After this many requests, the user must ask for more. */
const REQUESTS_MAX = 10;

/**
 * The request parameter for a typed text.
 * @param {string} text
 */
export const clientQuery = (text) => ({ clientIdContains: text });

/**
 * The same test as on the server, for lists that have no such parameter.
 * @param {string} clientId
 * @param {string} text
 */
export const hasClientPart = (clientId, text) => clientId.toLowerCase().includes(text.toLowerCase());

/**
 * One page of sessions. Continues the search while the server returns short pages.
 * @param {(query: object) => Promise<Record<string, any>>} read
 * @param {{pageSize: number, pageToken?: string} & Record<string, unknown>} query
 * @returns {Promise<{sessions: any[], nextPageToken: string}>}
 */
export async function sessionPage(read, query) {
  const sessions = [];
  let { pageToken } = query;
  for (let requests = 0; requests < REQUESTS_MAX; requests += 1) {
    const page = await read({ ...query, pageSize: query.pageSize - sessions.length, pageToken });
    sessions.push(...page.sessions);
    pageToken = page.nextPageToken;
    if (!pageToken || !query.clientIdContains || sessions.length >= query.pageSize) break;
  }
  return { sessions, nextPageToken: pageToken };
}
