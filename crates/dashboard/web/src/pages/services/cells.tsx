// Small parts that the pages of stacks, services and tasks share.

import type { Address, Health } from "../../api/generated";
import { Badge, Name } from "../../components";
import "./services.css";

const BY_URGENCY: Health[] = ["failing", "degraded", "maintenance", "starting", "healthy", "complete", "stopped"];

/** A sort key that puts problems first. */
export function urgency({ health }: { health: Health }): number {
  return BY_URGENCY.indexOf(health);
}

export function isUnhealthy({ health }: { health: Health }): boolean {
  return health === "failing" || health === "degraded";
}

export function Replicas({ running, desired, completed }: { running: number; desired: number; completed: number }) {
  if (desired === 0 && completed > 0) return <span class="muted">{completed} completed</span>;
  const share = desired === 0 ? 0 : Math.min(running / desired, 1);
  return (
    <span class="replicas">
      <span class="replicas-bar">
        <span style={{ width: `${share * 100}%` }} />
      </span>
      {running}/{desired}
    </span>
  );
}

export function Endpoints({ endpoints, endpointCount }: { endpoints: string[]; endpointCount: number }) {
  return (
    <span class="row endpoints">
      {endpoints.map((endpoint) => (
        <Badge key={endpoint}>
          <Name value={endpoint} />
        </Badge>
      ))}
      {endpointCount > endpoints.length && <span class="muted small">+{endpointCount - endpoints.length}</span>}
    </span>
  );
}

export function Addresses({ addresses }: { addresses: Address[] }) {
  return (
    <>
      {addresses.map(({ network, address }) => (
        <div key={address} class="row">
          <span class="mono">{address}</span>
          {network && (
            <span class="muted">
              <Name value={network} />
            </span>
          )}
        </div>
      ))}
    </>
  );
}
