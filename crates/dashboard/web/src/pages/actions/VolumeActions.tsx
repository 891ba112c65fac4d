import { ArrowRightLeft, X } from "lucide-preact";
import { useState } from "preact/hooks";
import { isAdmin, useSession, useView } from "../../api";
import { Button, compareText, Field, safeText } from "../../components";
import { ActionDialog } from "./ActionDialog";

interface Volume {
  volume: string;
  /** The ID of the node that has the data. */
  node: string;
}

/** A button that moves a volume to another node, or cancels its move. */
export function VolumeActions({ volume, node, moving }: Volume & { moving: boolean }) {
  const [open, setOpen] = useState<"move" | "cancel" | null>(null);
  if (!isAdmin(useSession())) return null;
  const close = () => setOpen(null);
  return (
    <>
      <Button
        small
        icon={moving ? X : ArrowRightLeft}
        aria-label={safeText(`${moving ? "Cancel move of" : "Move"} ${volume}`)}
        onClick={() => setOpen(moving ? "cancel" : "move")}
      >
        {moving ? "Cancel move" : "Move"}
      </Button>
      {open === "move" && <MoveDialog volume={volume} node={node} onClose={close} />}
      {open === "cancel" && (
        <ActionDialog
          title={`Cancel the move of ${volume}`}
          verb="Cancel move"
          done={`Cancelled the move of ${volume}.`}
          request={{ action: "cancelMove", volume, node }}
          onClose={close}
        />
      )}
    </>
  );
}

function MoveDialog({ volume, node, onClose }: Volume & { onClose: () => void }) {
  const { data, error } = useView({ view: "moveTargets" });
  const targets = data?.filter(({ id }) => id !== node).sort((a, b) => compareText(a.name, b.name));
  const [target, setTarget] = useState("");
  return (
    <ActionDialog
      title={`Move ${volume}`}
      verb="Move"
      done={`Moving ${volume}.`}
      request={target ? { action: "moveVolume", volume, node, target } : null}
      onClose={onClose}
    >
      <Field label="Target node" error={targets?.length === 0 ? "No other node is ready and active." : error?.message}>
        <select value={target} onChange={(event) => setTarget(event.currentTarget.value)}>
          <option value="">Choose a node</option>
          {targets?.map(({ id, name }) => (
            <option key={id} value={id}>
              {safeText(name)}
            </option>
          ))}
        </select>
      </Field>
    </ActionDialog>
  );
}
