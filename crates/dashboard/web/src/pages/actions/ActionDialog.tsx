import type { ComponentChildren } from "preact";
import { useEffect, useRef, useState } from "preact/hooks";
import { ApiError, post } from "../../api";
import type { Action } from "../../api/generated";
import { Button, Callout, capitalize, Dialog, Loading, toast } from "../../components";
import { PreviewDetails } from "./PreviewDetails";
import { messageOf, usePreview } from "./usePreview";
import "./actions.css";

interface Props {
  title: string;
  /** The label of the button that confirms. */
  verb: string;
  /** The notification after the managers have accepted the change. */
  done: string;
  /** Null while the fields are incomplete. */
  request: Action | null;
  onClose: () => void;
  /** The fields, if the action has parameters. */
  children?: ComponentChildren;
}

function failureTitle(error: unknown): string {
  const status = error instanceof ApiError ? error.status : 0;
  if (status === 412) return "The preview is out of date";
  // The managers may have applied a change whose response was lost.
  return status >= 400 && status <= 500 ? "The action failed" : "The result is unknown. Check before you try again.";
}

/** Previews an action and asks for confirmation. */
export function ActionDialog({ title, verb, done, request, onClose, children }: Props) {
  const [revealed, setRevealed] = useState(false);
  const { key, preview, error, refresh } = usePreview(request, revealed);
  const [busy, setBusy] = useState(false);
  const [rejection, setRejection] = useState<{ key: string; error: unknown }>();
  const failure = rejection?.key === key ? rejection : undefined;
  const open = useRef(true);
  useEffect(
    () => () => {
      open.current = false;
    },
    [],
  );

  async function confirm() {
    if (!preview || busy || failure) return;
    setBusy(true);
    try {
      await post("/api/actions/confirm", { request, revision: preview.revision });
      toast(preview.outcome ? `${done} ${preview.outcome}` : done);
      if (open.current) onClose();
    } catch (error) {
      if (open.current) setRejection({ key, error });
      else toast(`${title}: ${messageOf(error)}`, "danger");
    }
    setBusy(false);
  }

  const retry = (
    <Button small onClick={refresh}>
      Preview again
    </Button>
  );
  const footer = (
    <>
      <Button onClick={onClose}>{busy ? "Hide" : request?.action === "cancelMove" ? "Keep moving" : "Cancel"}</Button>
      <Button
        type="submit"
        variant={preview?.interrupted.length ? "danger" : "primary"}
        busy={busy}
        disabled={!preview || !!failure}
      >
        {verb}
      </Button>
    </>
  );
  return (
    <Dialog wide title={title} onClose={onClose} onSubmit={confirm} footer={footer}>
      <div class="action">
        {children && (
          <fieldset class="action-fields" disabled={busy}>
            {children}
          </fieldset>
        )}
        {failure && (
          <Callout tone="danger" title={failureTitle(failure.error)} action={retry}>
            {capitalize(messageOf(failure.error))}
          </Callout>
        )}
        {error && (
          <Callout tone="danger" title="Cannot make this change" action={retry}>
            {capitalize(error)}
          </Callout>
        )}
        {request && !preview && !error && <Loading label="Planning the change" rows={4} />}
        {preview && !failure && <PreviewDetails preview={preview} revealed={revealed} onReveal={setRevealed} />}
      </div>
    </Dialog>
  );
}
