import { Eye, EyeOff } from "lucide-preact";
import { mayChange, useSession } from "../../api";
import { Button } from "../../components";

interface Props {
  stack: string | null;
  revealed: boolean;
  onChange: (revealed: boolean) => void;
}

/** Shows or hides sensitive values. Callers keep the choice out of the URL, so that a shared link reveals nothing. */
export function Reveal({ stack, revealed, onChange }: Props) {
  // The daemon sends these values only to users who may change the stack.
  if (!mayChange(useSession(), stack)) {
    return <span class="muted small">Your role cannot read or compare environment values.</span>;
  }
  return <RevealButton revealed={revealed} onChange={onChange} />;
}

/** The button alone, for a user who is known to have access. */
export function RevealButton({ revealed, onChange }: Omit<Props, "stack">) {
  return (
    <Button icon={revealed ? EyeOff : Eye} onClick={() => onChange(!revealed)}>
      {revealed ? "Hide values" : "Reveal values"}
    </Button>
  );
}
