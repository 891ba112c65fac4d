import { SearchX } from "lucide-preact";
import { useView } from "../../api";
import type { Topology } from "../../api/generated";
import {
  Button,
  EmptyState,
  matcher,
  Page,
  plural,
  SearchInput,
  Segmented,
  useQueryParam,
  View,
} from "../../components";
import { HealthKey, ServiceLegend } from "./Legend";
import { Motion } from "./Motion";
import { NodeCard } from "./NodeCard";
import { TaskTooltip } from "./TaskTooltip";
import { expandTasks, hasProblem } from "./tasks";
import "./topology.css";

/** With more tasks than this, the default is one small square per task. */
const MAX_DETAILED_TASKS = 120;
/** With more tasks than this, measuring their positions on each update would slow the page down. */
const MAX_ANIMATED_TASKS = 500;

/** With more nodes than this, some are off the screen, so the nodes with problems come first. */
const MAX_NODES_BY_NAME = 12;

const DENSITIES = [
  { value: "detailed", label: "Detailed" },
  { value: "compact", label: "Compact" },
];

function countTasks({ nodes, unassigned }: Topology): number {
  return nodes.reduce((sum, { tasks }) => sum + tasks.length, unassigned.length);
}

export function TopologyPage() {
  const result = useView({ view: "topology" });
  const { data } = result;
  const count = data ? countTasks(data) : 0;
  const [search, setSearch] = useQueryParam("q");
  const [density, setDensity] = useQueryParam("density", count > MAX_DETAILED_TASKS ? "compact" : "detailed");
  return (
    <Page
      title="Topology"
      description={
        data
          ? `${plural(data.nodes.length, "node")} · ${plural(data.services.length, "service")} · ${plural(count, "task")}`
          : "Nodes and their tasks."
      }
      actions={
        <>
          <SearchInput label="Filter nodes and services" value={search} onChange={setSearch} />
          <Segmented label="Density" value={density} options={DENSITIES} onChange={setDensity} />
        </>
      }
    >
      <View result={result} what="topology" rows={8}>
        {(topology) => <ClusterMap topology={topology} compact={density === "compact"} />}
      </View>
    </Page>
  );
}

function urgency({ node, tasks }: Topology["nodes"][number]): number {
  if (hasProblem(node)) return 2;
  return tasks.some(([, , , health]) => hasProblem({ health })) ? 1 : 0;
}

/** Returns the nodes that match with all their tasks, and the other nodes with the tasks that match. */
function groupTasks({ nodes, services, unassigned }: Topology, search: string) {
  const matches = matcher(search);
  const ordered = nodes.length > MAX_NODES_BY_NAME ? nodes.toSorted((a, b) => urgency(b) - urgency(a)) : nodes;
  return [...ordered, { node: null, tasks: unassigned }].flatMap(({ node, tasks }) => {
    const found = expandTasks(tasks, services).filter((task) =>
      matches(`${node?.name ?? ""} ${task.name} ${task.state}`),
    );
    return found.length > 0 || (node && matches(node.name)) ? [{ node, tasks: found }] : [];
  });
}

function ClusterMap({ topology, compact }: { topology: Topology; compact: boolean }) {
  const [search, setSearch] = useQueryParam("q");
  const [requested, select] = useQueryParam("service");
  const groups = groupTasks(topology, search);
  if (groups.length === 0) {
    return (
      <EmptyState
        icon={SearchX}
        title="No matching nodes or services"
        action={<Button onClick={() => setSearch("")}>Clear filter</Button>}
      />
    );
  }

  const shown = new Set(groups.flatMap(({ tasks }) => tasks.map((task) => task.service)));
  const services = topology.services.filter(({ name }) => !search || shown.has(name));
  const selected = services.find(({ name }) => name === requested);
  const appearance = { compact, highlighted: selected?.name };
  const unassigned = groups.find(({ node }) => !node);
  return (
    <>
      {services.length > 0 && <ServiceLegend services={services} selected={selected} onSelect={select} />}
      <Motion
        key={`${compact} ${search}`}
        class={compact ? "column topology topology-compact" : "column topology"}
        enabled={countTasks(topology) <= MAX_ANIMATED_TASKS}
      >
        <div class="topology-nodes">
          {groups.map(
            ({ node, tasks }) => node && <NodeCard key={node.id} node={node} tasks={tasks} {...appearance} />,
          )}
        </div>
        {/* Unassigned tasks come and go during a rollout. A row of their own keeps the nodes in place. */}
        {unassigned && <NodeCard {...unassigned} {...appearance} />}
      </Motion>
      <HealthKey />
      {compact && <TaskTooltip tasks={groups.flatMap(({ tasks }) => tasks)} />}
    </>
  );
}
