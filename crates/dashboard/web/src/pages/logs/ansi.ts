// Interprets SGR parameters (ECMA-48, section 8.3.117). The server has removed all other escape sequences.
//
// A log cannot hide its text: concealing and inverting are ignored, and logs.css limits the lightness of colours.

import type { Entry } from "../../api/generated";

export interface Style {
  color?: string;
  background?: string;
  bold?: boolean;
  dim?: boolean;
  italic?: boolean;
  underline?: boolean;
}

export interface Segment {
  start: number;
  text: string;
  style: Style;
  marked: boolean;
}

const COLORS = ["#777", "#e5484d", "#30a46c", "#d9a400", "#3e7bfa", "#c054d6", "#12a5b8", "#aaa"];

const ATTRIBUTES: Record<number, Style> = {
  1: { bold: true },
  2: { dim: true },
  3: { italic: true },
  4: { underline: true },
  22: { bold: false, dim: false },
  23: { italic: false },
  24: { underline: false },
  39: { color: undefined },
  49: { background: undefined },
};

const rgb = (channels: number[]) => (channels.length === 3 ? `rgb(${channels.join(" ")})` : undefined);

/** Returns a colour of xterm's palette: 16 named colours, a cube of 216, and 24 greys. */
function indexed(index: number) {
  if (index < 16) return COLORS[index % 8];
  if (index >= 232) return rgb(Array(3).fill(8 + 10 * (index - 232)));
  return rgb([36, 6, 1].map((unit) => Math.floor((index - 16) / unit) % 6).map((level) => level && 55 + 40 * level));
}

function apply(previous: Style, sgr: string): Style {
  let style = { ...previous };
  const parameters = sgr.split(";");
  while (parameters.length > 0) {
    const [code = 0, ...inline] = (parameters.shift() ?? "").split(":").map(Number);
    const group = code - (code % 10);
    const target = group === 30 || group === 90 ? "color" : "background";
    if (code === 0) style = {};
    else if (code === 38 || code === 48 || code === 58) {
      const values = inline.length > 0 ? inline : parameters.splice(0, parameters[0] === "5" ? 2 : 4).map(Number);
      // 58 sets the colour of the underline.
      if (code !== 58) style[target] = values[0] === 5 ? indexed(values[1] ?? 0) : rgb(values.slice(1).slice(-3));
    } else if ([30, 40, 90, 100].includes(group) && code % 10 < 8) style[target] = COLORS[code % 10];
    else Object.assign(style, ATTRIBUTES[code]);
  }
  return style;
}

/** Splits the first `limit` characters of a line wherever its style or its highlighting changes. */
export function segments({ text, styles = [], marks = [] }: Entry, limit: number): Segment[] {
  const end = Math.min(text.length, limit);
  const cuts = new Set([0, ...styles.map(([offset]) => offset), ...marks.flat()]);
  const starts = [...cuts].filter((offset) => offset < end).sort((a, b) => a - b);
  let style: Style = {};
  return starts.map((start, index) => {
    for (const [offset, sgr] of styles) if (offset === start) style = apply(style, sgr);
    const marked = marks.some(([from, to]) => from <= start && start < to);
    return { start, text: text.slice(start, starts[index + 1] ?? end), style, marked };
  });
}
