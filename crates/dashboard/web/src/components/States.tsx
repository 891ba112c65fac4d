import { Inbox, type LucideIcon, RotateCw, TriangleAlert } from "lucide-preact";
import type { ComponentChildren } from "preact";
import { type Tone, ToneIcon } from "./Badge";
import { Button } from "./Button";
import { Command } from "./Code";
import { capitalize, safeText } from "./format";
import { Prose } from "./Text";
import "./States.css";

const prose = (content: ComponentChildren) => (typeof content === "string" ? <Prose text={content} /> : content);

interface EmptyStateProps {
  title: string;
  icon?: LucideIcon;
  tone?: Tone;
  /** The command to run next. */
  command?: string;
  action?: ComponentChildren;
  children?: ComponentChildren;
}

export function EmptyState({
  title,
  icon: Icon = Inbox,
  tone = "neutral",
  command,
  action,
  children,
}: EmptyStateProps) {
  return (
    <div class="empty-state" role={tone === "danger" ? "alert" : undefined}>
      <div class="empty-state-icon" data-tone={tone}>
        <Icon size={20} />
      </div>
      <h2>{safeText(title)}</h2>
      {children && <div class="empty-state-text muted">{prose(children)}</div>}
      {command && <Command text={command} />}
      {action && <div class="row">{action}</div>}
    </div>
  );
}

export function ErrorState({ title, message, onRetry }: { title: string; message: string; onRetry?: () => void }) {
  const retry = onRetry && (
    <Button icon={RotateCw} onClick={onRetry}>
      Try again
    </Button>
  );
  return (
    <EmptyState icon={TriangleAlert} tone="danger" title={title} action={retry}>
      {capitalize(message)}
    </EmptyState>
  );
}

export function Loading({ label = "Loading", rows = 4 }: { label?: string; rows?: number }) {
  return (
    <div class="loading" role="status" aria-busy="true">
      <span class="sr-only">{label}</span>
      {Array.from({ length: rows }, (_, row) => (
        <div key={row} />
      ))}
    </div>
  );
}

interface CalloutProps {
  tone?: Tone;
  title?: string;
  action?: ComponentChildren;
  children?: ComponentChildren;
}

export function Callout({ tone = "info", title, action, children }: CalloutProps) {
  return (
    <div class="callout" data-tone={tone} role={tone === "danger" ? "alert" : undefined}>
      <ToneIcon tone={tone} />
      <div class="callout-text">
        {title && <strong>{safeText(title)}</strong>}
        {children && <div>{prose(children)}</div>}
      </div>
      {action}
    </div>
  );
}
