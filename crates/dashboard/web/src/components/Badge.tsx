import { CircleCheck, CircleMinus, CircleX, Info, LoaderCircle, type LucideIcon, TriangleAlert } from "lucide-preact";
import type { ComponentChildren } from "preact";
import type { Health } from "../api/generated";
import { capitalize, safeText } from "./format";
import "./Badge.css";

export type Tone = "neutral" | "ok" | "info" | "warn" | "danger";

const ICONS: Record<Tone, LucideIcon> = {
  neutral: CircleMinus,
  ok: CircleCheck,
  info: Info,
  warn: TriangleAlert,
  danger: CircleX,
};

export const HEALTH_TONES: Record<Health, Tone> = {
  stopped: "neutral",
  complete: "neutral",
  healthy: "ok",
  starting: "info",
  maintenance: "warn",
  degraded: "warn",
  failing: "danger",
};

/** Each tone has its own shape, so that colour is never the only signal. */
export function ToneIcon({ tone, size = 16 }: { tone: Tone; size?: number }) {
  const Icon = ICONS[tone];
  return <Icon class="tone-icon" data-tone={tone} size={size} />;
}

export function Spinner({ size = 14 }: { size?: number }) {
  return <LoaderCircle class="spin" size={size} />;
}

interface BadgeProps {
  tone?: Tone;
  title?: string;
  children: ComponentChildren;
}

export function Badge({ tone = "neutral", title, children }: BadgeProps) {
  return (
    <span class="badge" data-tone={tone} title={title && safeText(title)}>
      {children}
    </span>
  );
}

/** A badge with an icon. `busy` marks a state that ends by itself. */
export function Status({ tone = "neutral", busy, title, children }: BadgeProps & { busy?: boolean }) {
  return (
    <Badge tone={tone} title={title}>
      {busy ? <Spinner size={12} /> : <ToneIcon tone={tone} size={12} />}
      {children}
    </Badge>
  );
}

export function HealthBadge({ health, label = health, title }: { health: Health; label?: string; title?: string }) {
  const text = capitalize(safeText(label));
  if (health === "complete")
    return (
      <Badge>
        <CircleCheck size={12} />
        {text}
      </Badge>
    );
  return (
    <Status tone={HEALTH_TONES[health]} busy={health === "starting"} title={title}>
      {text}
    </Status>
  );
}
