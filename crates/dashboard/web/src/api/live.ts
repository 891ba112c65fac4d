// Subscriptions to views, which share one WebSocket. `live.rs` describes the protocol.

import { useLayoutEffect, useState } from "preact/hooks";
import type { Query, Views } from "./generated";
import { ApiError, openSocket } from "./http";
import { auth, checkSession } from "./session";
import { Store, useStore } from "./store";
import { visible } from "./visibility";

export interface ViewState<T> {
  /** The latest version. It is kept during an outage, but not once the object is gone or forbidden. */
  data?: T;
  error?: ApiError;
  /** True until the first version or error arrives. */
  loading: boolean;
  /** Whether `data` may be out of date. */
  stale: boolean;
}

/** The connection to `orca dashboard`. The view `status` describes the connection from there to the daemon. */
export type Connection = "connecting" | "connected" | "disconnected";

interface Subscription {
  id: number;
  query: Query;
  users: number;
  state: Store<ViewState<unknown>>;
}

/** A heartbeat has no fields. */
interface Update {
  id?: number;
  data?: unknown;
  error?: { status: number; message: string };
}

const RETRY_MIN_MS = 250;
const RETRY_MAX_MS = 4000;
/** More than three of the server's heartbeat intervals. */
const SILENCE_MAX_MS = 35_000;
const LOADING: ViewState<never> = { loading: true, stale: false };
const SKIPPED: ViewState<never> = { loading: false, stale: false };

const connection = new Store<Connection>("connecting");
/** By the JSON of the query, so that components with equal queries share a subscription. */
const subscriptions = new Map<string, Subscription>();
let nextId = 1;
let socket: WebSocket | undefined;
/** The silence timeout while there is a socket, and otherwise the delay before the next attempt. */
let timer: number | undefined;
let retryMs = RETRY_MIN_MS;

function schedule(action: () => void, delayMs: number): void {
  clearTimeout(timer);
  timer = window.setTimeout(action, delayMs);
}

function send(command: object): void {
  if (socket?.readyState === WebSocket.OPEN) socket.send(JSON.stringify(command));
}

function open(): void {
  socket = openSocket("/api/live");
  schedule(fail, SILENCE_MAX_MS);
  socket.onopen = () => {
    connection.set("connected");
    for (const { id, query } of subscriptions.values()) send({ subscribe: { id, query } });
  };
  socket.onmessage = (event) => {
    retryMs = RETRY_MIN_MS;
    schedule(fail, SILENCE_MAX_MS);
    receive(JSON.parse(event.data));
  };
  socket.onclose = fail;
}

function close(): void {
  clearTimeout(timer);
  if (!socket) return;
  socket.onclose = null;
  socket.close();
  socket = undefined;
  for (const { state } of subscriptions.values()) {
    if (state.value.data !== undefined && !state.value.stale) state.set({ ...state.value, stale: true });
  }
}

function fail(): void {
  close();
  connection.set("disconnected");
  schedule(reconnect, retryMs);
  retryMs = Math.min(retryMs * 2, RETRY_MAX_MS);
}

/** Tries to connect now. It checks the session first, because a failed handshake does not reveal its status. */
export function reconnect(): void {
  void checkSession().then(reconcile);
}

/** Keeps the socket open while the tab is signed in and visible. A paused tab causes no requests to the cluster. */
function reconcile(): void {
  if (auth.value.state !== "signedIn" || !visible.value) close();
  else if (!socket) open();
}

auth.listen(reconcile);
visible.listen(reconcile);

function receive({ id, data, error }: Update): void {
  const state = [...subscriptions.values()].find((subscription) => subscription.id === id)?.state;
  if (!state) return;
  const isGone = error?.status === 403 || error?.status === 404;
  const shown = error && !isGone ? state.value.data : data;
  state.set({
    data: shown,
    ...(error && { error: new ApiError(error.status, error.message) }),
    loading: false,
    stale: error !== undefined && shown !== undefined,
  });
}

function acquire(key: string): Subscription {
  let subscription = subscriptions.get(key);
  if (!subscription) {
    subscription = { id: nextId++, query: JSON.parse(key), users: 0, state: new Store<ViewState<unknown>>(LOADING) };
    subscriptions.set(key, subscription);
    send({ subscribe: { id: subscription.id, query: subscription.query } });
  }
  subscription.users++;
  return subscription;
}

function release(key: string, subscription: Subscription): void {
  if (--subscription.users > 0) return;
  subscriptions.delete(key);
  send({ unsubscribe: { id: subscription.id } });
}

/** Subscribes to a view while the component is mounted. A `null` query subscribes to nothing. */
export function useView<V extends Query["view"]>(query: (Query & { view: V }) | null): ViewState<Views[V]> {
  const key = query && JSON.stringify(query);
  const [, render] = useState<unknown>(undefined);
  useLayoutEffect(() => {
    if (key === null) return undefined;
    const subscription = acquire(key);
    const unlisten = subscription.state.listen(() => render(subscription.state.value));
    return () => {
      unlisten();
      // Deferred, so that the next page can take over the subscription without loading it again.
      queueMicrotask(() => release(key, subscription));
    };
  }, [key]);
  return key === null ? SKIPPED : ((subscriptions.get(key)?.state.value ?? LOADING) as ViewState<Views[V]>);
}

export function useConnection(): Connection {
  return useStore(connection);
}
