import { Undo2 } from "lucide-preact";
import { useState } from "preact/hooks";
import { mayChange, useSession } from "../../api";
import { Button } from "../../components";
import { ActionDialog } from "./ActionDialog";

/** A button that returns a stack to one of its releases. */
export function StackRollback({ stack, release }: { stack: string; release: number }) {
  const [open, setOpen] = useState(false);
  if (!mayChange(useSession(), stack)) return null;
  return (
    <>
      <Button small icon={Undo2} aria-label={`Roll back to release ${release}`} onClick={() => setOpen(true)}>
        Roll back
      </Button>
      {open && (
        <ActionDialog
          title={`Roll back ${stack} to release ${release}`}
          verb="Roll back"
          done={`Rolling back ${stack} to release ${release}.`}
          request={{ action: "rollbackStack", stack, release }}
          onClose={() => setOpen(false)}
        />
      )}
    </>
  );
}
