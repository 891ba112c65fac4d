import { ArrowRight } from "lucide-preact";
import { useState } from "preact/hooks";
import { useView } from "../../api";
import type { DiffAction, ObjectDiff } from "../../api/generated";
import {
  Badge,
  Card,
  capitalize,
  Diff,
  Name,
  Select,
  type Tone,
  useQueryParam,
  useSetQuery,
  View,
} from "../../components";
import { Reveal } from "../services/Reveal";

const TONES: Record<DiffAction, Tone> = { added: "ok", changed: "info", removed: "danger" };

/** Reads a release number from the URL. */
function useRelease(name: string, fallback: number | undefined): number {
  const [text] = useQueryParam(name);
  return /^\d{1,15}$/.test(text) ? Number(text) : (fallback ?? 0);
}

/** Compares two of the releases `numbers`, which are sorted newest first. */
export function Comparison({ stack, numbers }: { stack: string; numbers: number[] }) {
  const from = useRelease("from", numbers[1]);
  const to = useRelease("to", numbers[0]);
  const [reveal, setReveal] = useState(false);
  const result = useView({ view: "releaseDiff", stack, from, to, reveal });
  const options = [...new Set([...numbers, from, to])].map((it) => ({ value: String(it), label: `Release ${it}` }));
  // Both numbers go into the URL, so that a link shows the same comparison after the next release.
  const selected = { from: String(from), to: String(to) };
  const setQuery = useSetQuery();
  return (
    <Card title="Compare releases">
      <div class="column">
        <div class="toolbar">
          <Select
            label="From release"
            value={selected.from}
            options={options}
            onChange={(from) => setQuery({ ...selected, from })}
          />
          <ArrowRight size={16} aria-hidden="true" />
          <Select
            label="To release"
            value={selected.to}
            options={options}
            onChange={(to) => setQuery({ ...selected, to })}
          />
          <span class="spacer" />
          <Reveal stack={stack} revealed={reveal} onChange={setReveal} />
        </div>
        <View result={result} what="release">
          {(objects) =>
            objects.length === 0 ? (
              <p class="muted">No differences to show.</p>
            ) : (
              objects.map((object) => <ObjectChanges key={`${object.kind} ${object.name}`} {...object} />)
            )
          }
        </View>
      </div>
    </Card>
  );
}

function ObjectChanges({ kind, name, action, changes }: ObjectDiff) {
  return (
    <>
      <h3 class="row">
        <Name value={name} />{" "}
        <Badge tone={TONES[action]}>
          {capitalize(kind)} {action}
        </Badge>
      </h3>
      {changes.length > 0 && <Diff changes={changes} />}
    </>
  );
}
