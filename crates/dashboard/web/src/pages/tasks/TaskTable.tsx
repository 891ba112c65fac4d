import { Box } from "lucide-preact";
import type { TaskRow } from "../../api/generated";
import {
  Badge,
  type Column,
  capitalize,
  EmptyState,
  HealthBadge,
  Name,
  Prose,
  paths,
  Table,
  Time,
} from "../../components";
import { urgency } from "../services/cells";

function TaskName(task: TaskRow) {
  return (
    <span class="row">
      <Name value={task.name} href={paths.task(task.id)} />
      {task.run !== null && <Badge>Run {task.run}</Badge>}
      {task.live && task.canary && <Badge tone="info">Canary</Badge>}
      {task.ended && <Badge>Ended</Badge>}
    </span>
  );
}

function details({ message, exitCode }: TaskRow) {
  return message ? <Prose text={message} /> : exitCode !== null && `Exit code ${exitCode}`;
}

const COLUMNS: Column<TaskRow>[] = [
  { id: "name", header: "Task", cell: (task) => <TaskName {...task} />, sort: (task) => task.name },
  {
    id: "state",
    header: "State",
    cell: (task) => <HealthBadge health={task.health} label={capitalize(task.state)} />,
    sort: urgency,
  },
  {
    id: "node",
    header: "Node",
    cell: ({ node, nodeId }) => nodeId && <Name value={node ?? nodeId} href={paths.node(nodeId)} />,
    sort: (task) => task.node,
  },
  { id: "image", header: "Image", cell: (task) => <Name value={task.image} mono />, secondary: true },
  {
    id: "restarts",
    header: "Restarts",
    cell: (task) => task.restarts,
    sort: (task) => task.restarts,
    secondary: true,
  },
  { id: "created", header: "Created", cell: (task) => <Time value={task.createdAt} />, sort: (task) => task.createdAt },
];

const DETAILS: Column<TaskRow> = { id: "details", header: "Details", cell: details, wrap: true };

const SEARCH = {
  search: (task: TaskRow) => [task.name, task.id, task.node, task.image, task.message].join(" "),
  filters: [
    { id: "state", label: "State", value: (task: TaskRow) => task.state },
    { id: "node", label: "Node", value: (task: TaskRow) => task.node ?? "(none)" },
  ],
};

interface TaskTableProps {
  tasks: TaskRow[];
  searchable?: boolean;
  /** Hides the node's column and filter. */
  singleNode?: boolean;
}

export function TaskTable({ tasks, searchable, singleNode }: TaskTableProps) {
  const isShown = ({ id }: { id: string }) => !singleNode || id !== "node";
  return (
    <Table
      label="Tasks"
      rows={tasks}
      rowKey={(task) => task.id}
      columns={(tasks.some(details) ? [...COLUMNS, DETAILS] : COLUMNS).filter(isShown)}
      empty={
        <EmptyState icon={Box} title="No tasks">
          No task is running or waiting to run.
        </EmptyState>
      }
      {...(searchable && { ...SEARCH, filters: SEARCH.filters.filter(isShown) })}
    />
  );
}
