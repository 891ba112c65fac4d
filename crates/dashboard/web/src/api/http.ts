import { Store } from "./store";

const KEY_ITEM = "orca.key";
/** Longer than the server's own timeout, whose message is more specific. */
const TIMEOUT_MS = 70_000;

/** A failed request or view. */
export class ApiError extends Error {
  /** The HTTP status, or 0 if the server did not respond. */
  readonly status: number;

  constructor(status: number, message: string) {
    super(message);
    this.status = status;
  }
}

/**
 * The secret that every request needs in addition to the cookie, which browsers also send to other ports of this host.
 * All tabs share it. See `server/credentials.rs`.
 */
export const sessionKey = new Store(loadKey());

/** The number of requests that the server has rejected for lack of a session. */
export const rejections = new Store(0);

function loadKey(): string | null {
  try {
    return localStorage.getItem(KEY_ITEM);
  } catch {
    return null;
  }
}

export function saveKey(key: string | null): void {
  try {
    if (key === null) localStorage.removeItem(KEY_ITEM);
    else localStorage.setItem(KEY_ITEM, key);
  } catch {
    // Without storage, the session lasts until the page is reloaded.
  }
  sessionKey.set(key);
}

window.addEventListener("storage", () => sessionKey.set(loadKey()));

/** Sends a GET request, or a POST request if there is a body. Leaves status 401 to the caller. */
export async function request<T>(url: string, body?: unknown): Promise<T> {
  const unreachable = (): never => {
    throw new ApiError(0, "cannot reach `orca dashboard`: check that it is still running");
  };
  const response = await fetch(url, {
    method: body === undefined ? "GET" : "POST",
    headers: { "content-type": "application/json", "x-orca-key": sessionKey.value ?? "" },
    body: body === undefined ? null : JSON.stringify(body),
    signal: AbortSignal.timeout(TIMEOUT_MS),
  }).catch(unreachable);
  const isJson = response.headers.get("content-type") === "application/json";
  const content = isJson ? await response.json().catch(unreachable) : undefined;
  if (response.ok && isJson) return content;
  throw new ApiError(response.status, content?.message ?? `unexpected response with status ${response.status}`);
}

export function isUnauthorized(error: unknown): boolean {
  return error instanceof ApiError && error.status === 401;
}

function countRejection(error: unknown): never {
  if (isUnauthorized(error)) rejections.set(rejections.value + 1);
  throw error;
}

function withParams(path: string, params?: object): string {
  return params ? `${path}?${new URLSearchParams({ params: JSON.stringify(params) })}` : path;
}

/** Fetches JSON once. Rejects with an `ApiError`. */
export function get<T>(path: string, params?: object): Promise<T> {
  return request<T>(withParams(path, params)).catch(countRejection);
}

/** Performs an action. Rejects with an `ApiError`. */
export function post<T>(path: string, body: unknown = {}): Promise<T> {
  return request<T>(path, body).catch(countRejection);
}

/** Opens an authenticated WebSocket. If its handler fails, the close code is 4000 plus the HTTP status. */
export function openSocket(path: string, params?: object): WebSocket {
  const url = location.origin.replace(/^http/, "ws") + withParams(path, params);
  const socket = new WebSocket(url, ["orca", `key.${sessionKey.value ?? ""}`]);
  socket.binaryType = "arraybuffer";
  return socket;
}
