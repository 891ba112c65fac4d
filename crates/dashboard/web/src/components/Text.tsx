import type { ComponentChildren } from "preact";
import { safeText, shortId } from "./format";
import { serviceHue } from "./theme";
import "./Text.css";

const MAX_NAME_LENGTH = 512;

/** Prepares a value for a cell or a list: text is made safe, and a missing value becomes a dash. */
export function displayValue(value: ComponentChildren): ComponentChildren {
  if (value === null || value === undefined || value === false || value === "") return <span class="muted">–</span>;
  return typeof value === "string" ? safeText(value) : value;
}

export function Swatch({ service }: { service: string }) {
  return <span class="swatch" style={{ "--hue": String(serviceHue(service)) }} />;
}

interface NameProps {
  value: string;
  href?: string;
  mono?: boolean;
  /** The service whose colour precedes the name. `true` means that the name is the service. */
  swatch?: string | boolean;
}

/** An untrusted name on one line. */
export function Name({ value, href, mono, swatch }: NameProps) {
  const text = safeText(value.length > MAX_NAME_LENGTH ? `${value.slice(0, MAX_NAME_LENGTH)}…` : value);
  const Tag = href ? "a" : "span";
  return (
    <Tag class={mono ? "name mono" : "name"} href={href} title={text.length > 20 ? text : undefined}>
      {swatch && <Swatch service={swatch === true ? value : swatch} />}
      {text}
    </Tag>
  );
}

export function Id({ value, href }: { value: string; href?: string }) {
  return (
    <span title={safeText(value)}>
      <Name value={shortId(value)} href={href} mono />
    </span>
  );
}

/** A message from the server, in which backticks enclose commands. */
export function Prose({ text }: { text: string }) {
  const parts = safeText(text).split(/`([^`\n]+)`/);
  return <span class="prose">{parts.map((part, index) => (index % 2 ? <code key={index}>{part}</code> : part))}</span>;
}

export function Labels({ labels }: { labels: Record<string, string> }) {
  const entries = Object.entries(labels);
  if (entries.length === 0) return <span class="muted">None</span>;
  return (
    <ul class="labels">
      {entries.map(([key, value]) => (
        <li key={key} class="mono">
          <span class="muted">{safeText(value ? `${key}=` : key)}</span>
          {safeText(value)}
        </li>
      ))}
    </ul>
  );
}

export type Fact = readonly [term: string, value: ComponentChildren];

interface FactsProps {
  items: readonly (Fact | false | null | undefined | "" | 0)[];
  /** Spreads the items over several columns, for a card that spans the page. */
  wide?: boolean;
}

/** A description list. Items that are false or empty are left out. */
export function Facts({ items, wide }: FactsProps) {
  return (
    <dl class={wide ? "facts facts-wide" : "facts"}>
      {items
        .filter((item) => !!item)
        .map(([term, value]) => (
          <div key={term}>
            <dt>{safeText(term)}</dt>
            <dd>{displayValue(value)}</dd>
          </div>
        ))}
    </dl>
  );
}
