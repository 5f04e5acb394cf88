// Requests to the HTTP interface that serves the console.

let csrfToken = null;

// Only a request after the user's input keeps the session alive.
let hasInput = true;
for (const type of ["pointerdown", "keydown", "wheel"]) {
  globalThis.addEventListener?.(type, () => { hasInput = true; }, { capture: true, passive: true });
}

/** Sets the token that changes need in a session with a cookie. */
export function setCsrfToken(token) {
  csrfToken = token;
}

/** A template tag that encodes its values as parts of a path: at`topics/${name}`. */
export const at = (texts, ...values) => String.raw(texts, ...values.map(encodeURIComponent));

/** Appends the parameters that have a value. */
export function withQuery(path, parameters) {
  const query = new URLSearchParams(Object.entries(parameters).filter(([, value]) => (value ?? "") !== ""));
  return query.size > 0 ? `${path}?${query}` : path;
}

/**
 * Sends a request and returns the response. A path is below /api/v1 unless it begins with a slash.
 * The body is sent as JSON, unless it is bytes.
 * An error has the broker's message, and `status` unless the broker did not answer.
 */
export async function send(path, { method = "GET", body, signal, headers: more } = {}) {
  // This header is sent even without a token. It tells the broker not to make the browser ask for a password.
  const headers = { "x-csrf-token": csrfToken ?? "none", ...more };
  if (!hasInput) headers["x-automatic"] = "true";
  hasInput = false;
  const isJson = body !== undefined && !(body instanceof Uint8Array);
  if (isJson) headers["content-type"] = "application/json";
  const url = path.startsWith("/") ? `.${path}` : `api/v1/${path}`;
  const request = { method, headers, signal, body: isJson ? JSON.stringify(body) : body };
  const response = await fetch(url, request).catch((cause) => {
    throw new Error("The broker does not answer.", { cause });
  });
  if (response.ok) return response;
  // A proxy's error page is not JSON.
  const { message, error_code: code } = await response.json().catch(() => ({}));
  const { status, statusText } = response;
  throw Object.assign(new Error(message ?? `${status} ${statusText}`), { status, code });
}

/** Sends a request and returns its JSON. A paged array gets its header X-Total-Count as `total`. */
export async function ask(path, options) {
  const response = await send(path, options);
  const text = await response.text();
  const body = text ? JSON.parse(text) : null;
  if (Array.isArray(body)) body.total = Number(response.headers.get("x-total-count") ?? body.length);
  return body;
}
