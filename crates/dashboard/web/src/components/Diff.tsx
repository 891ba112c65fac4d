import { safeText } from "./format";
import "./Diff.css";

export interface DiffChange {
  key: string;
  before?: string | null;
  after?: string | null;
  /** Whether the values are withheld, because they may be secret. */
  hidden?: boolean;
}

export function Diff({ changes }: { changes: readonly DiffChange[] }) {
  if (changes.length === 0) return <p class="muted">No changes.</p>;
  return (
    <ul class="diff mono">
      {changes.map(({ key, before, after, hidden }) => (
        <li key={key}>
          <span class="diff-key">{safeText(key)}</span>
          <div>
            {typeof before === "string" && <del data-tone="danger">{safeText(before)}</del>}
            {typeof after === "string" && <ins data-tone="ok">{safeText(after)}</ins>}
            {hidden && <span class="sr-only">Value hidden</span>}
          </div>
        </li>
      ))}
    </ul>
  );
}
