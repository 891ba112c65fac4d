import { useView } from "../api";
import type { Why } from "../api/generated";
import { FailureReport } from "./FailureReport";
import { plural } from "./format";
import { Prose } from "./Text";
import { paths } from "./url";
import { View } from "./View";
import "./Explanation.css";

/** The live output of `orca why` for an object. */
export function Explanation({ kind, id }: { kind: "service" | "task" | "node"; id: string }) {
  const result = useView({ view: "why", kind, id });
  return (
    <View result={result} what="explanation" rows={1}>
      {(why) => <WhyText why={why} />}
    </View>
  );
}

/** The report on a failed release comes first. The other sentences mostly repeat it, so they are then folded. */
export function WhyText({ why }: { why: Why }) {
  const lines = why.lines.map((line, index) => (
    <p key={index} class={line.includes("\n") ? "mono" : undefined}>
      <Prose text={line} />
    </p>
  ));
  return (
    <div class="why">
      {why.failed ? <FailureReport service={why.failed.service} /> : lines}
      {why.items.length > 0 && (
        <ul>
          {why.items.map(({ task, text }) => (
            <li key={task}>
              <Prose text={text} /> <a href={paths.task(task)}>View task</a>
            </li>
          ))}
          {why.omitted > 0 && <li class="muted">and {plural(why.omitted, "more task")}</li>}
        </ul>
      )}
      {why.failed && (
        <details>
          <summary>More about the service</summary>
          {lines}
        </details>
      )}
    </div>
  );
}
