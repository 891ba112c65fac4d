import type { Line } from "./buffer";

/** Identifies a line in a URL. All lines of one write share a time, so it adds a hash of the source and the text. */
export function markOf({ time, container, text }: Line): string {
  let hash = 0;
  for (const character of `${container?.key} ${text}`) hash = (Math.imul(hash, 31) + character.charCodeAt(0)) >>> 0;
  return `${time}_${hash.toString(36)}`;
}

/** Finds the line that `markOf` has identified. */
export function findMarked(lines: Line[], mark: string | undefined): Line | undefined {
  return mark ? lines.find((line) => mark.startsWith(line.time) && markOf(line) === mark) : undefined;
}
