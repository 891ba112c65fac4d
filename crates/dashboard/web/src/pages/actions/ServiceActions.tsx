import { Ban, ChevronsUp, Play, RotateCw, Scaling, Undo2, Wrench } from "lucide-preact";
import { useState } from "preact/hooks";
import { mayChange, useSession, useView } from "../../api";
import type { Offered } from "../../api/generated";
import { Button, Field, plural } from "../../components";
import { ActionDialog } from "./ActionDialog";

type ServiceAction = Offered["actions"][number];

/** The service's name follows `title` and `done`. */
const WORDING = {
  promote: { icon: ChevronsUp, verb: "Promote", title: "Promote the canary of", done: "Promoted the canary of" },
  abort: { icon: Ban, verb: "Abort canary", title: "Abort the canary of", done: "Aborted the canary of" },
  run: { icon: Play, verb: "Run now", title: "Run", done: "Requested a run of" },
  scale: { icon: Scaling, verb: "Scale", title: "Scale", done: "Scaling" },
  restart: { icon: RotateCw, verb: "Restart", title: "Restart", done: "Restarting" },
  rollback: { icon: Undo2, verb: "Roll back", title: "Roll back", done: "Rolling back" },
  startMaintenance: {
    icon: Wrench,
    verb: "Start maintenance",
    title: "Start maintenance of",
    done: "Started maintenance of",
  },
  endMaintenance: { icon: Wrench, verb: "End maintenance", title: "End maintenance of", done: "Ended maintenance of" },
};

/** Returns the texts of an action's dialog. */
export function wording(action: ServiceAction, service: string) {
  const { verb, title, done } = WORDING[action];
  return { verb, title: `${title} ${service}`, done: `${done} ${service}.` };
}

/** The buttons that apply to a service in its current state. */
export function ServiceActions({ service }: { service: string }) {
  // The key closes an open dialog when the page switches to another service.
  return <Buttons key={service} service={service} />;
}

function Buttons({ service }: { service: string }) {
  const session = useSession();
  const { data } = useView({ view: "serviceActions", name: service });
  const [open, setOpen] = useState<ServiceAction | null>(null);
  if (!data || !mayChange(session, data.stack)) return null;
  const close = () => setOpen(null);
  return (
    <>
      {data.actions.map((action) => (
        <Button
          key={action}
          icon={WORDING[action].icon}
          variant={action === "promote" ? "primary" : undefined}
          onClick={() => setOpen(action)}
        >
          {WORDING[action].verb}
        </Button>
      ))}
      {open === "scale" && <ScaleDialog service={service} current={data.replicas ?? 0} onClose={close} />}
      {open && open !== "scale" && (
        <ActionDialog {...wording(open, service)} request={{ action: open, service }} onClose={close} />
      )}
    </>
  );
}

function ScaleDialog({ service, current, onClose }: { service: string; current: number; onClose: () => void }) {
  const [text, setText] = useState(String(current));
  const [edited, setEdited] = useState(false);
  const valid = /^\d{1,9}$/.test(text);
  const replicas = Number(text);
  return (
    <ActionDialog
      {...wording("scale", service)}
      request={edited && valid && replicas !== current ? { action: "scale", service, replicas } : null}
      onClose={onClose}
    >
      <Field
        label="Replicas"
        hint={`The service has ${plural(current, "replica")}. Enter another number to see what changes.`}
        error={valid || text === "" ? undefined : "Enter a whole number, 0 or more."}
      >
        <input
          type="number"
          inputMode="numeric"
          min={0}
          value={text}
          onFocus={(event) => event.currentTarget.select()}
          onInput={(event) => {
            setText(event.currentTarget.value);
            setEdited(true);
          }}
        />
      </Field>
    </ActionDialog>
  );
}
