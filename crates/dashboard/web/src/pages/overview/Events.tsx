import { History } from "lucide-preact";
import type { EventRow } from "../../api/generated";
import { Card, capitalize, EmptyState, Name, paths, safeText, Time } from "../../components";

const MAX_EVENTS = 8;

function linkOf({ kind, action, id, name }: EventRow): string | undefined {
  if (action === "remove") return undefined;
  if (kind === "service") return paths.service(name);
  if (kind === "stack") return paths.stack(name);
  if (kind === "backup") return "/backups";
  if (kind === "alert") return "/alerts";
  return kind === "node" ? paths.node(id) : undefined;
}

export function Events({ events }: { events: EventRow[] }) {
  return (
    <Card title="Recent events" actions={<a href="/audit">View all</a>}>
      {events.length === 0 ? (
        <EmptyState icon={History} title="No events yet" />
      ) : (
        <ol class="overview-events">
          {events.slice(0, MAX_EVENTS).map((event) => (
            <EventItem key={`${event.version} ${event.kind} ${event.id} ${event.action}`} event={event} />
          ))}
        </ol>
      )}
    </Card>
  );
}

function EventItem({ event }: { event: EventRow }) {
  const action = event.action.replace(/^(create|update|remove|silence|unsilence)$/, "$1d").replace(/^fail$/, "failed");
  const change = `${capitalize(event.kind)} ${action}${event.actor && ` by ${event.actor}`}`;
  const text = safeText(event.detail ? `${change} · ${event.detail}` : change);
  return (
    <li>
      <Name value={event.name || event.kind} href={linkOf(event)} />
      <span class="muted small">
        <Time value={event.at} />
      </span>
      <p class="muted small" title={text}>
        {text}
      </p>
    </li>
  );
}
