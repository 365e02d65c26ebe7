// The client of the console's API. The token is in localStorage, because cookies are shared between ports.

const TIMEOUT_MS = 90_000;
/** Consoles under different paths of one site share the storage. */
export const TOKEN_KEY = `token${location.pathname.replace(/\/[^/]*$/, '')}`;

export const session = { user: '', login: false, read_only: false, schema_registry: false, schema_changes: false, version: '' };

export class ApiError extends Error {
  /**
   * @param {number} status 0 if there was no response.
   * @param {{ error: string, login?: boolean, mechanisms?: string[], sso?: string }} body
   */
  constructor(status, body) {
    super(body.error);
    this.status = status;
    this.body = body;
    this.isTransient = status === 0 || status === 429 || status >= 500;
  }
}

/**
 * Calls a route. If the session is not valid, the window receives an `unauthenticated` event.
 * @param {string} route
 * @param {object} parameters
 * @param {AbortSignal} [signal]
 * @param {string | null} [token]
 * @returns {Promise<any>}
 */
export async function get(route, parameters = {}, signal, token = localStorage.getItem(TOKEN_KEY)) {
  const timeout = AbortSignal.timeout(TIMEOUT_MS);
  let response;
  let body;
  try {
    response = await fetch(`api/${route}`, {
      method: 'POST',
      headers: { 'Content-Type': 'application/json', ...(token && { Authorization: `Bearer ${token}` }) },
      body: JSON.stringify(parameters),
      signal: signal ? AbortSignal.any([signal, timeout]) : timeout,
    });
    body = await response.json();
  } catch {
    signal?.throwIfAborted();
    if (!response || response.ok) throw new ApiError(0, { error: 'The console does not respond. Check that it is running' });
  }
  if (response.ok) return body;
  // A proxy's error page has no message of ours.
  const error = new ApiError(response.status, { error: `HTTP status ${response.status}`, ...body });
  if (error.status === 401 && route !== 'login' && token === localStorage.getItem(TOKEN_KEY)) {
    dispatchEvent(new CustomEvent('unauthenticated', { detail: error }));
  }
  throw error;
}

/**
 * Calls a route that changes the cluster, and then refreshes the view.
 * @param {string} route
 * @param {object} parameters
 */
export async function change(route, parameters) {
  const result = await get(route, parameters);
  dispatchEvent(new Event('refresh'));
  return result;
}
