import { Button, Callout, CopyButton, Dialog, Facts, safeText } from "../../components";
import type { Line } from "./buffer";
import { LineText } from "./LineText";
import { localTime } from "./time";

interface Props {
  line: Line;
  onClose: () => void;
  onShowContext?: () => void;
}

/** Shows a whole line, wrapped. */
export function LineDialog({ line, onClose, onShowContext }: Props) {
  return (
    <Dialog
      title="Log line"
      wide
      onClose={onClose}
      footer={onShowContext && <Button onClick={onShowContext}>Show the surrounding lines</Button>}
    >
      <Facts
        items={[
          ["Time", localTime(line.time).replace("T", " ")],
          ["Source", line.container && safeText(`${line.container.name} on ${line.container.node}`)],
          ["Stream", line.stderr ? "stderr" : "stdout"],
        ]}
      />
      {line.truncated && (
        <Callout tone="warn">This line is truncated to 64 KiB. `orca logs CONTAINER` prints all of it.</Callout>
      )}
      <div class="log-full-line">
        <LineText line={line} />
        <CopyButton text={line.text} label="Copy line" />
      </div>
    </Dialog>
  );
}
