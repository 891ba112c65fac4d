import { ArrowRightFromLine, Play } from "lucide-preact";
import { useState } from "preact/hooks";
import { isAdmin, useInSwarm, useSession } from "../../api";
import { Button } from "../../components";
import { ActionDialog } from "./ActionDialog";

interface Props {
  /** The node's ID. */
  node: string;
  name?: string;
  availability: string;
}

/** Buttons that drain and activate a node. */
export function NodeActions({ node, name = "this node", availability }: Props) {
  const [open, setOpen] = useState<"drain" | "activate" | null>(null);
  const inSwarm = useInSwarm();
  // Outside a swarm, the tasks have nowhere to go, and `orca node update` could not undo a drain.
  if (!isAdmin(useSession()) || !inSwarm) return null;
  const [verb, done] = open === "drain" ? ["Drain", "Draining"] : ["Activate", "Activated"];
  return (
    <>
      {availability !== "active" && (
        <Button icon={Play} onClick={() => setOpen("activate")}>
          Activate
        </Button>
      )}
      {availability !== "drain" && (
        <Button icon={ArrowRightFromLine} onClick={() => setOpen("drain")}>
          Drain
        </Button>
      )}
      {open && (
        <ActionDialog
          title={`${verb} ${name}`}
          verb={verb}
          done={`${done} ${name}.`}
          request={{ action: open, node }}
          onClose={() => setOpen(null)}
        />
      )}
    </>
  );
}
