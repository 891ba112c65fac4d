import { Wrench } from "lucide-preact";
import { useState } from "preact/hooks";
import { mayChange, useSession, useView } from "../../api";
import { Button } from "../../components";
import { ActionDialog } from "./ActionDialog";
import { wording } from "./ServiceActions";

/** A button that ends the maintenance of a service, for the pages that report it. */
export function EndMaintenance({ service }: { service: string }) {
  const session = useSession();
  const { data } = useView({ view: "serviceActions", name: service });
  const [open, setOpen] = useState(false);
  if (!data || !mayChange(session, data.stack)) return null;

  const texts = wording("endMaintenance", service);
  return (
    <>
      <Button small icon={Wrench} aria-label={texts.title} onClick={() => setOpen(true)}>
        {texts.verb}
      </Button>
      {open && (
        <ActionDialog {...texts} request={{ action: "endMaintenance", service }} onClose={() => setOpen(false)} />
      )}
    </>
  );
}
