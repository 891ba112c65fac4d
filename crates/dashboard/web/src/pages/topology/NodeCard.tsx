import { CircleDashed, Crown, Server } from "lucide-preact";
import { Component } from "preact";
import type { NodeSummary, Reserved } from "../../api/generated";
import { capitalize, formatPercent, Meter, Name, paths, plural, safeText } from "../../components";
import { NodeBadge } from "../nodes/NodeStatus";
import { TaskList, type TaskListProps } from "./TaskList";

interface NodeCardProps extends TaskListProps {
  /** Null for the tasks that have no node. */
  node: NodeSummary | null;
}

export class NodeCard extends Component<NodeCardProps> {
  // Each update replaces the whole view, but usually changes few nodes. Comparing is much cheaper than rendering.
  shouldComponentUpdate(next: NodeCardProps) {
    return JSON.stringify(next) !== JSON.stringify(this.props);
  }

  render({ node, ...list }: NodeCardProps) {
    const count = plural(list.tasks.length, "task");
    return (
      <section
        class="card topology-node"
        data-state={node?.state ?? "unassigned"}
        aria-label={node ? safeText(node.name) : "Unassigned"}
      >
        {node ? (
          <NodeHeader node={node} count={count} />
        ) : (
          <header>
            <CircleDashed size={16} class="muted" />
            <h2>Unassigned</h2>
            <p class="muted small">{count} waiting for a node</p>
          </header>
        )}
        {list.tasks.length > 0 ? <TaskList {...list} /> : <p class="topology-idle muted">No tasks</p>}
        {node?.state === "ready" && !list.compact && (
          <footer>
            <Reservation label="CPU" amount={node.cpu} />
            <Reservation label="Memory" amount={node.memory} />
          </footer>
        )}
      </section>
    );
  }
}

function NodeHeader({ node, count }: { node: NodeSummary; count: string }) {
  const isLeader = node.manager === "leader";
  const Icon = isLeader ? Crown : Server;
  return (
    <header>
      <Icon size={16} class="muted" />
      <h2>
        <Name value={node.name} href={paths.node(node.id)} />
      </h2>
      <NodeBadge node={node} />
      <p class="muted small">{`${isLeader ? "Leader" : capitalize(node.role)} · ${count}`}</p>
    </header>
  );
}

function Reservation({ label, amount: { reserved, total } }: { label: string; amount: Reserved }) {
  return (
    <Meter
      label={`Reserved ${label}`}
      value={reserved}
      max={total}
      text={`${label} ${formatPercent(reserved / total)} reserved`}
    />
  );
}
