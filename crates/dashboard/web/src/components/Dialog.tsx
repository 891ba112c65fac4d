import { X } from "lucide-preact";
import type { ComponentChildren } from "preact";
import { useLayoutEffect, useRef } from "preact/hooks";
import { IconButton } from "./Button";
import { safeText } from "./format";
import "./Dialog.css";

interface ModalProps {
  label: string;
  class: string;
  onClose: () => void;
  children: ComponentChildren;
}

/** A native modal dialog that is open while it is mounted. Escape and a click on the backdrop call `onClose`. */
export function Modal({ label, class: extra, onClose, children }: ModalProps) {
  const ref = useRef<HTMLDialogElement>(null);
  useLayoutEffect(() => {
    const dialog = ref.current;
    dialog?.showModal();
    // Closing returns the focus to the element that opened the dialog.
    return () => dialog?.close();
  }, []);

  function dismiss(event: Event) {
    if (event.target !== ref.current) return;
    event.preventDefault();
    onClose();
  }
  return (
    <dialog
      ref={ref}
      class={`modal ${extra}`}
      aria-label={label}
      onCancel={dismiss}
      onClose={dismiss}
      onMouseDown={dismiss}
    >
      {children}
    </dialog>
  );
}

interface DialogProps {
  title: string;
  onClose: () => void;
  onSubmit?: () => void;
  footer?: ComponentChildren;
  wide?: boolean;
  children: ComponentChildren;
}

export function Dialog({ title, onClose, onSubmit, footer, wide, children }: DialogProps) {
  function submit(event: Event) {
    event.preventDefault();
    onSubmit?.();
  }
  return (
    <Modal label={safeText(title)} class={wide ? "dialog dialog-wide" : "dialog"} onClose={onClose}>
      <form onSubmit={submit}>
        <h2 class="dialog-title">{safeText(title)}</h2>
        <div class="dialog-body">{children}</div>
        {footer && <div class="dialog-footer row">{footer}</div>}
        {/* Last, so that the first field gets the focus. */}
        <IconButton class="dialog-close" icon={X} label="Close" onClick={onClose} />
      </form>
    </Modal>
  );
}
