import { useView } from "../../api";
import type { Port, ServiceDetail, TaskRow } from "../../api/generated";
import { Card, type Column, Name, Table } from "../../components";

function reach({ ingress, loopback }: Port): string {
  const nodes = ingress ? "Every node" : "Nodes that run a task";
  return loopback ? `${nodes}, only locally` : nodes;
}

export function PortsCard({ service }: { service: ServiceDetail }) {
  const running = service.tasks.filter((task) => ["running", "unhealthy"].includes(task.state));
  const chosen = (port: Port) =>
    running.length === 0
      ? "Chosen when a task starts"
      : running.map((task) => <ChosenPort key={task.id} task={task} port={port} />);
  const columns: Column<Port>[] = [
    { id: "published", header: "Published port", cell: (port) => port.published ?? chosen(port) },
    { id: "target", header: "Container port", cell: (port) => `${port.target}/${port.protocol}` },
    { id: "address", header: "Address", cell: (port) => port.hostIp ?? "All addresses" },
    { id: "mode", header: "Reachable on", cell: reach },
  ];
  return (
    <Card title="Ports" flush>
      <Table
        id="ports"
        label="Published ports"
        rows={service.ports}
        rowKey={(port) => JSON.stringify(port)}
        columns={columns}
        pageSize={10}
      />
    </Card>
  );
}

/** Asks the task's node which port it chose, because the managers do not know. */
function ChosenPort({ task, port }: { task: TaskRow; port: Port }) {
  const { nodeId: node, container: id } = task;
  const { data } = useView(node && id ? { view: "container", node, id } : null);
  const [prefix, suffix] = [`${port.hostIp ?? "*"}:`, `->${port.target}/${port.protocol}`];
  const numbers = data?.ports
    .filter((binding) => binding.startsWith(prefix) && binding.endsWith(suffix))
    .map((binding) => binding.slice(prefix.length, -suffix.length));
  return (
    <div class="row">
      {numbers?.join(", ") || "Chosen by the node"}
      <span class="muted">
        <Name value={task.name} />
      </span>
    </div>
  );
}
