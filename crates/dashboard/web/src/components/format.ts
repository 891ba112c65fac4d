const whole = new Intl.NumberFormat("en", { maximumFractionDigits: 0 });
const oneDecimal = new Intl.NumberFormat("en", { maximumFractionDigits: 1 });
const threeDecimals = new Intl.NumberFormat("en", { maximumFractionDigits: 3 });
const dateTime = new Intl.DateTimeFormat(undefined, { dateStyle: "medium", timeStyle: "long" });

/** Orders text so that `web.2` comes before `web.10`. */
export const compareText = new Intl.Collator("en", { numeric: true }).compare;

export const formatCount = (count: number) => whole.format(count);

/** Formats a fraction, where 1 is 100%. */
export function formatPercent(fraction: number): string {
  return Number.isFinite(fraction) ? `${(fraction < 0.1 ? oneDecimal : whole).format(fraction * 100)}%` : "–";
}

export const formatCpus = (cores: number) => `${threeDecimals.format(cores)} ${cores === 1 ? "CPU" : "CPUs"}`;

const BYTE_UNITS = ["B", "KiB", "MiB", "GiB", "TiB", "PiB"];

export function formatBytes(bytes: number): string {
  const power = Math.min(Math.floor(Math.log2(Math.max(bytes, 1)) / 10), BYTE_UNITS.length - 1);
  const value = bytes / 1024 ** power;
  return `${(value < 100 ? oneDecimal : whole).format(value)} ${BYTE_UNITS[power]}`;
}

/** Formats milliseconds with the largest `units` units, such as `2h 5m`. */
export function formatDuration(ms: number, units = 2): string {
  if (ms < 1000) return ms > 0 ? `${Math.round(ms)}ms` : "0s";
  const parts = [
    { count: Math.floor(ms / 86_400_000), unit: "d" },
    { count: Math.floor(ms / 3_600_000) % 24, unit: "h" },
    { count: Math.floor(ms / 60_000) % 60, unit: "m" },
    { count: Math.floor(ms / 1000) % 60, unit: "s" },
  ];
  const first = parts.findIndex(({ count }) => count > 0);
  return parts
    .slice(first, first + units)
    .filter(({ count }) => count > 0)
    .map(({ count, unit }) => count + unit)
    .join(" ");
}

export function formatRelative(ms: number, now: number): string {
  const distance = Math.abs(now - ms);
  if (distance < 5000) return "just now";
  return ms < now ? `${formatDuration(distance, 1)} ago` : `in ${formatDuration(distance)}`;
}

export function formatDateTime(ms: number): string {
  return Number.isNaN(new Date(ms).getTime()) ? "–" : dateTime.format(ms);
}

/** Returns the count with its noun, such as `3 tasks`. */
export function plural(count: number, one: string, many = `${one}s`): string {
  return `${formatCount(count)} ${count === 1 ? one : many}`;
}

export const capitalize = (text: string) => text.charAt(0).toUpperCase() + text.slice(1);

export const shortId = (id: string) => id.replace(/^sha256:/, "").slice(0, 12);

/** Removes the default registry and the digest from an image reference. */
export const shortImage = (image: string) => image.replace(/^docker\.io\/(library\/)?/, "").replace(/@sha256:\w+$/, "");

// Control characters other than tab and newline, and characters that are invisible or reorder the text around them.
const UNSAFE = /(?![\t\n])[\p{Cc}\p{Bidi_Control}\u200b\u2028\u2029\u2060\ufeff]/gu;

/** Replaces characters that could disguise untrusted text with visible escapes, such as `\x1b` and `\u202e`. */
export function safeText(text: string): string {
  return text.replace(UNSAFE, (character) => {
    const code = character.charCodeAt(0).toString(16);
    return code.length <= 2 ? `\\x${code.padStart(2, "0")}` : `\\u${code.padStart(4, "0")}`;
  });
}

/** Returns a test for whether a text contains every word of the query, ignoring case. */
export function matcher(query: string): (text: string) => boolean {
  const words = query.toLowerCase().split(/\s+/).filter(Boolean);
  return (text) => words.every((word) => text.toLowerCase().includes(word));
}
