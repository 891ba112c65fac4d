import type { NodeSummary } from "../../api/generated";
import { Badge, capitalize, Status } from "../../components";

const TONES = { ready: "ok", down: "danger", unknown: "warn" } as const;

export function NodeStatus({ node }: { node: NodeSummary }) {
  return (
    <span class="row">
      <Status tone={TONES[node.state]}>{capitalize(node.state)}</Status>
      {node.availability !== "active" && (
        <Badge tone="warn">{node.availability === "drain" ? "Drained" : "Paused"}</Badge>
      )}
      {node.conditions.map(({ name, message }) => (
        <Status key={name} tone="warn" title={message}>
          {name}
        </Status>
      ))}
    </span>
  );
}

export function NodeRole({ node }: { node: NodeSummary }) {
  return (
    <span class="row">
      {capitalize(node.role)}
      {node.manager === "leader" && <Badge tone="info">Leader</Badge>}
      {node.manager === "unreachable" && <Badge tone="danger">Unreachable</Badge>}
    </span>
  );
}
