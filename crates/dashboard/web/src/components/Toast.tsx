import { X } from "lucide-preact";
import { Store, useStore } from "../api/store";
import { type Tone, ToneIcon } from "./Badge";
import { IconButton } from "./Button";
import { Prose } from "./Text";
import "./Toast.css";

const MAX_TOASTS = 3;
const VISIBLE_MS = 8000;

const toasts = new Store<{ id: number; message: string; tone: Tone }[]>([]);
let nextId = 0;

function dismiss(id: number) {
  toasts.set(toasts.value.filter((toast) => toast.id !== id));
}

/** Shows a short message. An error stays until it is dismissed. */
export function toast(message: string, tone: Tone = "ok") {
  const id = nextId++;
  toasts.set([...toasts.value, { id, message, tone }].slice(-MAX_TOASTS));
  if (tone !== "danger") setTimeout(() => dismiss(id), VISIBLE_MS);
}

export function Toasts() {
  return (
    <section class="toasts" aria-label="Notifications" aria-live="polite">
      {useStore(toasts).map(({ id, message, tone }) => (
        <div key={id} class="toast">
          <ToneIcon tone={tone} />
          <Prose text={message} />
          <IconButton small icon={X} label="Dismiss" onClick={() => dismiss(id)} />
        </div>
      ))}
    </section>
  );
}
