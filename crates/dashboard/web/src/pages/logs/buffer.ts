import type { Batch, Entry, Label } from "../../api/generated";

/** The estimated memory above which the oldest lines are discarded. */
const MAX_BYTES = 24 << 20;

export interface Line extends Entry {
  id: number;
  /** Absent for the notice that stands in for dropped lines. */
  container?: Label;
}

const size = (line: Entry) =>
  200 + 2 * line.text.length + 100 * ((line.styles?.length ?? 0) + (line.marks?.length ?? 0));
const byTime = (a: Entry, b: Entry) => (a.time < b.time ? -1 : a.time > b.time ? 1 : 0);

/** The received lines of all containers, ordered by time. */
export class LogBuffer {
  lines: Line[] = [];
  /** The time up to which lines are not in the buffer, or "" if it starts at the beginning. */
  older = "";
  /** The time after which lines are not in the buffer, or "" if it reaches the end. */
  newer = "";
  /** The number of lines that have ever been added. */
  received = 0;
  /** The number of lines that the server has dropped. */
  dropped = 0;
  /** The length of the longest name of a removed task. */
  longestTask = 0;
  private bytes = 0;

  /** Adds a batch. `isHistory` says that existing lines were still being read. */
  add(batch: Batch, isHistory: boolean) {
    const added: Line[] = batch.chunks.flatMap(({ container, lines }) =>
      lines.map((entry) => ({
        ...entry,
        container: entry.task ? { ...container, name: entry.task } : container,
        id: this.received++,
      })),
    );
    for (const { task } of added) this.longestTask = Math.max(this.longestTask, task?.length ?? 0);
    const first = added.sort(byTime)[0];
    if (first && batch.dropped > 0) {
      this.dropped += batch.dropped;
      added.unshift({ id: this.received++, time: first.time, text: `Lines skipped here: ${batch.dropped}` });
    }
    if (first) {
      const newer = this.lines.splice(this.lines.findLastIndex((line) => line.time <= first.time) + 1);
      // The sort is stable, so the lines of one write keep their order.
      for (const line of newer.concat(added).sort(byTime)) this.lines.push(line);
      for (const line of added) this.bytes += size(line);
    }
    if (batch.older && batch.older > this.older) this.older = batch.older;
    if (batch.newer && (!this.newer || batch.newer < this.newer)) this.newer = batch.newer;
    // The history of a quiet container reaches further. Showing it would make the others look silent.
    if (this.newer) this.trimNewer();
    this.trim(isHistory || batch.older ? this.older : "");
  }

  private trimNewer() {
    const kept = this.lines.findLastIndex((line) => line.time <= this.newer) + 1;
    for (const line of this.lines.splice(kept)) this.bytes -= size(line);
  }

  private trim(until: string) {
    let count = 0;
    for (const line of this.lines) {
      if (this.bytes <= MAX_BYTES && line.time > until) break;
      if (line.time > this.older) this.older = line.time;
      this.bytes -= size(line);
      count++;
    }
    this.lines.splice(0, count);
  }
}
