import { Box, Cpu, HardDrive, MemoryStick } from "lucide-preact";
import { useInSwarm, useView } from "../../api";
import type { NodeDetail, TaskRow } from "../../api/generated";
import {
  Card,
  Checkbox,
  capitalize,
  compareText,
  Explanation,
  Facts,
  formatBytes,
  formatCpus,
  Grid,
  Labels,
  LinkButton,
  Meter,
  Name,
  Page,
  Stat,
  Stats,
  Time,
  useQueryParam,
  View,
} from "../../components";
import { NodeActions } from "../actions";
import { UsageCharts } from "../charts";
import { TaskTable } from "../tasks/TaskTable";
import { NodeRole, NodeStatus } from "./NodeStatus";

const CRUMBS = [{ label: "Nodes", href: "/nodes" }];
const NODE_PAGES = ["containers", "images", "volumes", "networks"];

export function NodePage({ id }: { id: string }) {
  const result = useView({ view: "node", id });
  return (
    <View result={result} what="node" page={{ title: "Node", crumbs: CRUMBS }}>
      {(detail) => <Content {...detail} />}
    </View>
  );
}

function Content(detail: NodeDetail) {
  const { node } = detail;
  return (
    <Page
      title={node.name}
      crumbs={CRUMBS}
      status={<NodeStatus node={node} />}
      actions={<NodeActions node={node.id} name={node.name} availability={node.availability} />}
    >
      <Card
        title="Status"
        actions={NODE_PAGES.map((page) => (
          <LinkButton key={page} small href={`/${page}?node=${node.id}`}>
            {capitalize(page)}
          </LinkButton>
        ))}
      >
        <Explanation kind="node" id={node.id} />
      </Card>
      <Capacity {...detail} />
      <UsageCharts source={{ kind: "node", id: node.id }} />
      <Tasks tasks={detail.tasks} />
      <Grid>
        <Details {...detail} />
        <Placement {...detail} />
      </Grid>
    </Page>
  );
}

function Capacity({ node: { id, tasks, cpu, memory }, volumes }: NodeDetail) {
  // The managers track volumes only in a swarm.
  const inSwarm = useInSwarm();
  return (
    <Stats>
      <Stat icon={Box} label="Tasks" value={tasks} hint="Starting, running or stopping" />
      {inSwarm && (
        <Stat
          icon={HardDrive}
          label="Volumes"
          value={volumes}
          hint="Named, and stored on this node"
          href={`/volumes?node=${id}`}
        />
      )}
      <Stat icon={Cpu} label="CPU reserved" value={formatCpus(cpu.reserved)} hint={`of ${formatCpus(cpu.total)}`}>
        <Meter label="CPU reserved" value={cpu.reserved} max={cpu.total} />
      </Stat>
      <Stat
        icon={MemoryStick}
        label="Memory reserved"
        value={formatBytes(memory.reserved)}
        hint={`of ${formatBytes(memory.total)}`}
      >
        <Meter label="Memory reserved" value={memory.reserved} max={memory.total} />
      </Stat>
    </Stats>
  );
}

function Tasks({ tasks }: { tasks: TaskRow[] }) {
  const [ended, setEnded] = useQueryParam("ended");
  const shown = tasks.filter((task) => ended || !task.ended).sort((a, b) => compareText(a.name, b.name));
  return (
    <Card
      title="Tasks"
      flush
      actions={
        <Checkbox
          label="Show ended tasks"
          checked={ended !== ""}
          onChange={(checked) => setEnded(checked ? "1" : "")}
        />
      }
    >
      <TaskTable tasks={shown} searchable singleNode />
    </Card>
  );
}

function Details({ node, platform, joinedAt }: NodeDetail) {
  return (
    <Card title="Details">
      <Facts
        items={[
          ["ID", <Name key="id" value={node.id} mono />],
          ["Role", <NodeRole key="role" node={node} />],
          ["Address", node.address],
          ["Platform", platform],
          ["Version", node.version],
          ["Joined", <Time key="joined" value={joinedAt} />],
        ]}
      />
    </Card>
  );
}

function Placement({ node, engineLabels, generic }: NodeDetail) {
  const resources = Object.fromEntries(Object.entries(generic).map(([kind, count]) => [kind, String(count)]));
  return (
    <Card title="Placement">
      <Facts
        items={[
          ["Availability", capitalize(node.availability)],
          ["Node labels", <Labels key="node" labels={node.labels} />],
          ["Engine labels", <Labels key="engine" labels={engineLabels} />],
          ["Generic resources", <Labels key="generic" labels={resources} />],
        ]}
      />
    </Card>
  );
}
