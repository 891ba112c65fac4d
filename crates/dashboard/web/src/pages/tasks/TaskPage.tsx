import { ScrollText, SquareTerminal } from "lucide-preact";
import { useRef } from "preact/hooks";
import { isAdmin, useSession, useView } from "../../api";
import type { TaskDetail } from "../../api/generated";
import {
  Callout,
  Card,
  capitalize,
  EmptyState,
  Explanation,
  Facts,
  HealthBadge,
  Id,
  LinkButton,
  Name,
  Page,
  paths,
  Tabs,
  Time,
  View,
} from "../../components";
import { UsageCharts } from "../charts";
import { LogView } from "../logs/LogView";
import { Addresses } from "../services/cells";
import { serviceCrumbs } from "../services/ServicePage";
import { Shell } from "../shell/Shell";
import { MemberTable } from "./MemberTable";
import { TaskTable } from "./TaskTable";

export function TaskPage({ id, tab }: { id: string; tab?: string }) {
  const result = useView({ view: "task", id });
  const tabs = [
    { id: "", label: "Overview" },
    { id: "logs", label: "Logs" },
  ];
  if (isAdmin(useSession())) tabs.push({ id: "shell", label: "Shell" });
  return (
    <View result={result} what="task" page={{ title: "Task", crumbs: serviceCrumbs(null) }}>
      {(task) => (
        <Page
          title={task.name}
          crumbs={[...serviceCrumbs(task.stack), { label: task.service, href: paths.service(task.service) }]}
          status={<HealthBadge health={task.health} label={capitalize(task.state)} />}
          tabs={<Tabs base={paths.task(id)} tabs={tabs} />}
          fill={tab === "logs" || tab === "shell"}
        >
          <Replacement task={task} tab={tab} />
          <Content key={task.id} task={task} tab={tab} />
        </Page>
      )}
    </View>
  );
}

interface TabProps {
  task: TaskDetail;
  tab: string | undefined;
}

function Replacement({ task, tab }: TabProps) {
  const current = task.history.find((other) => other.live && other.run === task.run);
  if (task.live || !current) return null;
  const link = (
    <LinkButton small href={paths.task(current.id, tab)}>
      Open the current task
    </LinkButton>
  );
  return (
    <Callout tone="info" action={link}>
      This task has been replaced.
    </Callout>
  );
}

function Content({ task, tab }: TabProps) {
  switch (tab) {
    case "logs":
      return <TaskLogs task={task} />;
    case "shell":
      return <TaskShell task={task} />;
    default:
      return <Overview task={task} />;
  }
}

function TaskLogs({ task }: { task: TaskDetail }) {
  if (task.container) return <LogView source={{ kind: "task", id: task.id }} />;
  return (
    <EmptyState icon={ScrollText} title="No logs">
      This task has no container.
    </EmptyState>
  );
}

function TaskShell({ task }: { task: TaskDetail }) {
  // The terminal stays after the container stops, so that its output can still be read.
  const opened = useRef(false);
  opened.current ||= task.running;
  if (opened.current && task.nodeId && task.container) return <Shell node={task.nodeId} container={task.container} />;
  return (
    <EmptyState icon={SquareTerminal} title="The task is not running">
      A shell needs a running container.
    </EmptyState>
  );
}

function Overview({ task }: { task: TaskDetail }) {
  return (
    <>
      {task.health !== "healthy" && (
        <Card title="Why it is in this state">
          <Explanation kind="task" id={task.id} />
        </Card>
      )}
      <Details task={task} />
      {task.members.length > 0 && (
        <Card title="Sidecars and init steps" flush>
          <MemberTable members={task.members} node={task.nodeId} />
        </Card>
      )}
      {task.container && <UsageCharts source={{ kind: "task", id: task.id }} />}
      {task.history.length > 0 && (
        <Card title="Other tasks of this replica" flush>
          <TaskTable tasks={task.history} />
        </Card>
      )}
    </>
  );
}

function Details({ task }: { task: TaskDetail }) {
  const { nodeId, container, exitCode } = task;
  return (
    <Card title="Details">
      <Facts
        wide
        items={[
          ["Node", nodeId ? <Name value={task.node ?? nodeId} href={paths.node(nodeId)} /> : "Not assigned"],
          ["Image", <Name value={task.image} mono />],
          ["Desired state", capitalize(task.desired)],
          task.running && ["Health check", capitalize(task.healthCheck)],
          task.addresses.length > 0 && ["Addresses", <Addresses addresses={task.addresses} />],
          exitCode !== null && ["Exit code", `${exitCode}${task.oomKilled ? " (out of memory)" : ""}`],
          ["Restarts", String(task.restarts)],
          ["Created", <Time value={task.createdAt} />],
          task.startedAt !== null && ["Started", <Time value={task.startedAt} />],
          task.finishedAt !== null && ["Last exit", <Time value={task.finishedAt} />],
          ["Task ID", <Id value={task.id} />],
          ["Container", nodeId && container && <Id value={container} href={paths.container(nodeId, container)} />],
        ]}
      />
    </Card>
  );
}
