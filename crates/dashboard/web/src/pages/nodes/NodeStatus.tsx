import type { NodeSummary } from "../../api/generated";
import { Badge, capitalize, HealthBadge, Status } from "../../components";

/** The most urgent fact about a node. */
export function NodeBadge({ node: { health, status, conditions } }: { node: NodeSummary }) {
  return <HealthBadge health={health} label={status} title={conditions.find(({ name }) => name === status)?.message} />;
}

/** All facts about a node, the most urgent first. */
export function NodeStatus({ node }: { node: NodeSummary }) {
  const { status, restriction, conditions } = node;
  return (
    <span class="row">
      <NodeBadge node={node} />
      {restriction && restriction !== status && <Badge>{capitalize(restriction)}</Badge>}
      {conditions
        .filter(({ name }) => name !== status)
        .map(({ name, message }) => (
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
