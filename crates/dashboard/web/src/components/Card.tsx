import type { LucideIcon } from "lucide-preact";
import type { ComponentChildren } from "preact";
import { useId } from "preact/hooks";
import { type Tone, ToneIcon } from "./Badge";
import { displayValue } from "./Text";
import "./Card.css";

interface CardProps {
  title?: ComponentChildren;
  description?: ComponentChildren;
  actions?: ComponentChildren;
  /** Lets the content, such as a table, reach the edges. */
  flush?: boolean;
  children?: ComponentChildren;
}

export function Card({ title, description, actions, flush, children }: CardProps) {
  const id = useId();
  return (
    <section class="card" aria-labelledby={title ? id : undefined}>
      {(title || actions) && (
        <header class="card-header">
          <div>
            {title && <h2 id={id}>{displayValue(title)}</h2>}
            {description && <p class="muted">{displayValue(description)}</p>}
          </div>
          {actions && <div class="row">{actions}</div>}
        </header>
      )}
      <div class={flush ? "card-flush" : "card-body"}>{children}</div>
    </section>
  );
}

/** As many columns of at least `min` pixels as fit. */
export function Grid({ min = 340, children }: { min?: number; children: ComponentChildren }) {
  return (
    <div class="grid" style={{ "--min": `${min}px` }}>
      {children}
    </div>
  );
}

export function Stats({ children }: { children: ComponentChildren }) {
  return <div class="stats">{children}</div>;
}

interface StatProps {
  label: string;
  value: ComponentChildren;
  hint?: ComponentChildren;
  tone?: Tone;
  href?: string;
  icon?: LucideIcon;
  children?: ComponentChildren;
}

export function Stat({ label, value, hint, tone, href, icon: Icon, children }: StatProps) {
  const Tag = href ? "a" : "div";
  return (
    <Tag class="card stat" href={href}>
      <div class="stat-label">
        {Icon && <Icon size={14} />}
        {label}
      </div>
      <div class="stat-value">
        <span>{displayValue(value)}</span>
        {tone && tone !== "neutral" && <ToneIcon tone={tone} />}
      </div>
      {children}
      {hint && <div class="muted small">{displayValue(hint)}</div>}
    </Tag>
  );
}

interface MeterProps {
  /** The name for screen readers. */
  label: string;
  value: number;
  max: number;
  text?: string;
  /** By default, a meter warns as it fills up. */
  tone?: Tone;
}

function fullnessTone(fraction: number): Tone {
  if (fraction >= 0.95) return "danger";
  return fraction >= 0.8 ? "warn" : "info";
}

export function Meter({ label, value, max, text, tone }: MeterProps) {
  const fraction = max > 0 ? Math.min(Math.max(value / max, 0), 1) : 0;
  return (
    <div class="meter" data-tone={tone ?? fullnessTone(fraction)}>
      {/* biome-ignore lint/a11y/useSemanticElements: <meter> cannot be styled alike in all browsers */}
      <div
        class="meter-track"
        role="meter"
        aria-label={label}
        aria-valuenow={Math.round(fraction * 100)}
        aria-valuetext={text}
      >
        {fraction > 0 && <div style={{ width: `${fraction * 100}%` }} />}
      </div>
      {text && <span class="muted small">{text}</span>}
    </div>
  );
}
