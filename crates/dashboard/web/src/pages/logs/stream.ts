import { useEffect, useMemo, useState } from "preact/hooks";
import { openSocket } from "../../api";
import type { Batch, LogRequest, LogStatus } from "../../api/generated";
import { LogBuffer } from "./buffer";

const RETRY_MS = 1000;
/** The shortest time between two renders. Nobody reads faster, and rendering costs more than receiving. */
const RENDER_MS = 100;

/** Receives the lines of one request, and resumes at the last position after a lost connection. */
export class LogStream {
  readonly buffer = new LogBuffer();
  status?: LogStatus;
  disconnected = false;
  /** Why the server rejected the request. */
  rejection?: string;
  private positions: Batch["positions"] = {};
  private socket?: WebSocket;
  private retry?: number;

  /** Returns whether the reader of any container is in this state. */
  has(state: LogStatus["readers"][string]["state"]) {
    return Object.values(this.status?.readers ?? {}).some((reader) => reader.state === state);
  }

  get loading() {
    return !this.rejection && (!this.status || this.has("loading"));
  }

  open(request: LogRequest, onChange: () => void) {
    const socket = openSocket("/api/logs", request);
    this.socket = socket;
    socket.onopen = () => socket.send(JSON.stringify(this.positions));
    socket.onmessage = (event) => {
      socket.send("ack");
      this.receive(JSON.parse(event.data));
      onChange();
    };
    socket.onclose = ({ code, reason }) => {
      this.disconnected = code < 4400 || code >= 4500;
      if (this.disconnected) this.retry = window.setTimeout(() => this.open(request, onChange), RETRY_MS);
      else this.rejection = reason;
      onChange();
    };
  }

  close() {
    clearTimeout(this.retry);
    if (this.socket) this.socket.onclose = null;
    this.socket?.close();
  }

  private receive(batch: Batch) {
    this.disconnected = false;
    this.buffer.add(batch, this.loading);
    Object.assign(this.positions, batch.positions);
    if (!batch.status) return;
    this.status = batch.status;
    if (batch.status.error) return;
    for (const key of Object.keys(this.positions)) {
      if (!(key in batch.status.readers)) delete this.positions[key];
    }
  }
}

/** Streams logs while the component is mounted. A different request returns a new, empty stream. */
export function useLogStream(request: LogRequest): LogStream {
  const json = JSON.stringify(request);
  const current = useMemo(() => ({ stream: new LogStream(), json }), [json]);
  const [, setVersion] = useState(0);
  useEffect(() => {
    let timer = 0;
    const render = () => {
      timer = 0;
      setVersion((version) => version + 1);
    };
    current.stream.open(JSON.parse(current.json), () => {
      timer ||= window.setTimeout(render, RENDER_MS);
    });
    return () => {
      clearTimeout(timer);
      current.stream.close();
    };
  }, [current]);
  return current.stream;
}
