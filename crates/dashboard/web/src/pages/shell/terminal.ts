// Connects xterm.js to `/api/shell`. This module is loaded when the first shell starts.

import { FitAddon } from "@xterm/addon-fit";
import { Terminal } from "@xterm/xterm";
import { openSocket } from "../../api";
import type { ShellEvent, ShellRequest } from "../../api/generated";

/** The browser adds the states without data. */
export type ShellState = Exclude<ShellEvent, { state: "skipping" }> | { state: "idle" | "connecting" | "closed" };

/** The size of an input message. The server accepts up to 64 KiB. */
const INPUT_BYTES = 32 << 10;

/** Whether Ctrl+V is the system's shortcut for pasting. Apple's devices use Cmd+V. */
const CONTROL_PASTES = !/Mac|iPhone|iPad/.test(navigator.userAgent);

/**
 * Makes new elements apply their styles in ways that the content security policy allows. xterm.js has no option for a
 * nonce, and ignores `documentOverride` for its rows and its scrollbar. Returns a function that undoes the change.
 */
function allowTerminalStyles(): () => void {
  const nonce = document.querySelector<HTMLMetaElement>("meta[name=csp-nonce]")?.content;
  function setAttribute(this: HTMLElement, name: string, value: string) {
    if (name === "style") this.style.cssText = value;
    else Element.prototype.setAttribute.call(this, name, value);
  }
  document.createElement = (tag: string) =>
    Object.assign(
      Document.prototype.createElement.call(document, tag),
      tag === "style" ? { nonce } : tag === "span" && { setAttribute },
    );
  return () => Reflect.deleteProperty(document, "createElement");
}

/** Disables sequences that a hostile container could abuse. Clipboard and window access are off by default. */
function restrict({ parser }: Terminal) {
  // A hyperlink can show one address and open another.
  parser.registerOscHandler(8, () => true);
  // xterm.js loops as often as these ask (repeat, scroll, insert, delete, tabulate), which would freeze the page.
  for (const final of "bSTLMIZ") parser.registerCsiHandler({ final }, ([count]) => Number(count) > 1000);
}

interface Callbacks {
  onEvent: (event: ShellState) => void;
  /** Called when the user wants to move the focus out of the terminal. */
  onLeave: () => void;
  onControl: (held: boolean) => void;
}

/** One process and its terminal. The terminal stays readable after the process has ended. */
export class ShellSession {
  private readonly terminal: Terminal;
  private readonly socket: WebSocket;
  private readonly observer: ResizeObserver;
  private readonly restoreDocument = allowTerminalStyles();
  private isControlHeld = false;

  constructor(
    element: HTMLElement,
    request: Omit<ShellRequest, "size">,
    private readonly callbacks: Callbacks,
  ) {
    const { fontFamily, color, backgroundColor } = getComputedStyle(element);
    const terminal = new Terminal({
      fontFamily,
      fontSize: 13,
      lineHeight: 1.2,
      scrollback: 5000,
      minimumContrastRatio: 4.5,
      logLevel: "off",
      theme: { foreground: color, background: backgroundColor },
    });
    const fit = new FitAddon();
    this.terminal = terminal;
    restrict(terminal);
    terminal.loadAddon(fit);
    terminal.open(element);
    fit.fit();
    terminal.focus();
    terminal.attachCustomKeyEventHandler((event) => this.isForTerminal(event));
    terminal.onData((text) => this.type(text));
    terminal.onBinary((text) => this.send(Uint8Array.from(text, (character) => character.charCodeAt(0))));
    this.observer = new ResizeObserver(() => fit.fit());
    this.observer.observe(element);

    const size = () => ({ rows: terminal.rows, cols: terminal.cols });
    const sendSize = () => this.send(JSON.stringify({ resize: size() }));
    terminal.onResize(sendSize);
    this.socket = openSocket("/api/shell", { ...request, size: size() });
    this.socket.onopen = sendSize;
    this.socket.onmessage = ({ data }) => this.receive(data);
    this.socket.onclose = ({ reason }) =>
      this.end({ state: "failed", message: reason || "The connection was lost, which ended the process." });
  }

  /** Sends a key that a phone's keyboard lacks. */
  press(sequence: string) {
    this.terminal.input(this.terminal.modes.applicationCursorKeysMode ? sequence.replace("[", "O") : sequence);
    this.terminal.focus();
  }

  /** Holds Ctrl for the next key. */
  holdControl(held: boolean) {
    this.isControlHeld = held;
    this.callbacks.onControl(held);
    this.terminal.focus();
  }

  /** Closes the connection, which kills the process if it still runs. */
  end(event?: ShellState) {
    this.socket.onclose = null;
    this.socket.close();
    this.terminal.options.disableStdin = true;
    if (event) this.callbacks.onEvent(event);
  }

  dispose() {
    this.end();
    this.observer.disconnect();
    this.terminal.dispose();
    this.restoreDocument();
  }

  private receive(data: string | ArrayBuffer) {
    if (typeof data !== "string") {
      this.terminal.write(new Uint8Array(data), () => this.send(JSON.stringify({ ack: data.byteLength })));
      return;
    }
    const event: ShellEvent = JSON.parse(data);
    if (event.state === "skipping")
      this.terminal.write("\r\n[Output was skipped while this tab was not responding.]\r\n");
    else if (event.state === "running") this.callbacks.onEvent(event);
    else this.end(event);
  }

  private isForTerminal(event: KeyboardEvent): boolean {
    if (event.key === "Tab" && event.shiftKey) {
      event.preventDefault();
      if (event.type === "keydown") this.callbacks.onLeave();
      return false;
    }
    if (CONTROL_PASTES && event.ctrlKey && !event.altKey && event.key === "v") return false;
    const isCopy = event.ctrlKey && event.key === "c" && this.terminal.hasSelection();
    // The next Ctrl+C interrupts the process again.
    if (isCopy) setTimeout(() => this.terminal.clearSelection());
    return !isCopy && !this.terminal.options.disableStdin;
  }

  private type(text: string) {
    const withControl = this.isControlHeld && text.length === 1;
    if (withControl) this.holdControl(false);
    const bytes = withControl ? Uint8Array.of(text.charCodeAt(0) & 0x1f) : new TextEncoder().encode(text);
    for (let start = 0; start < bytes.length; start += INPUT_BYTES) this.send(bytes.slice(start, start + INPUT_BYTES));
  }

  private send(message: string | Uint8Array<ArrayBuffer>) {
    if (this.socket.readyState === WebSocket.OPEN) this.socket.send(message);
  }
}
