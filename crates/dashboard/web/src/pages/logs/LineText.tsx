import type { Entry } from "../../api/generated";
import { segments } from "./ansi";

/** The text of a line, with its colours and the matches of the search. */
export function LineText({ line, limit = Infinity }: { line: Entry; limit?: number }) {
  return (
    <span class="log-text">
      {segments(line, limit).map(({ start, text, style, marked }) => {
        if (marked) return <mark key={start}>{text}</mark>;
        const classes = Object.entries(style).flatMap(([name, value]) => (value ? [`ansi-${name}`] : []));
        if (classes.length === 0) return text;
        return (
          <span
            key={start}
            class={classes.join(" ")}
            style={{ "--ansi-color": style.color, "--ansi-background": style.background }}
          >
            {text}
          </span>
        );
      })}
      {(line.text.length > limit || line.truncated) && <span class="muted"> …</span>}
    </span>
  );
}
