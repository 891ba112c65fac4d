import { useView } from "../../api";
import type { StackDetail } from "../../api/generated";
import {
  Callout,
  Card,
  capitalize,
  Explanation,
  HealthBadge,
  Name,
  Page,
  paths,
  plural,
  safeText,
  Tabs,
  Time,
  View,
} from "../../components";
import { EndMaintenance } from "../actions";
import { TrafficCharts, UsageCharts } from "../charts";
import { LogView } from "../logs/LogView";
import { Protection } from "../resources/Protection";
import { RoutesCard } from "../routes/RouteTable";
import { isUnhealthy, urgency } from "../services/cells";
import { StackServiceTable } from "../services/ServiceTable";
import { Grants } from "./Grants";
import { PreviewLink, Previews } from "./Previews";
import { Releases } from "./Releases";

const CRUMBS = [{ label: "Stacks", href: "/stacks" }];
const PROJECT_TABS = [
  { id: "", label: "Overview" },
  { id: "logs", label: "Logs" },
];
const STACK_TABS = [...PROJECT_TABS, { id: "releases", label: "Releases" }, { id: "grants", label: "Grants" }];
const MAX_EXPLANATIONS = 3;

export function StackPage({ name, tab }: { name: string; tab?: string }) {
  const result = useView({ view: "stack", name });
  return (
    <View result={result} what="stack" page={{ title: name, crumbs: CRUMBS }}>
      {(stack) => (
        <Page
          title={stack.name}
          crumbs={CRUMBS}
          description={describe(stack)}
          status={<HealthBadge health={stack.health} label={capitalize(stack.status)} />}
          tabs={<Tabs base={paths.stack(name)} tabs={stack.kind === "stack" ? STACK_TABS : PROJECT_TABS} />}
          fill={tab === "logs"}
        >
          <Content key={stack.name} stack={stack} tab={tab} />
        </Page>
      )}
    </View>
  );
}

function describe({ kind, serviceCount, running, desired, commit }: StackDetail): string {
  const replicas = `${running} of ${plural(desired, "replica")} running`;
  const parts = [kind === "stack" ? "Stack" : "Compose project", plural(serviceCount, "service"), replicas];
  return [...parts, ...(commit ? [`commit ${safeText(commit.short)}`] : [])].join(" · ");
}

function Content({ stack, tab }: { stack: StackDetail; tab: string | undefined }) {
  switch (tab) {
    case "logs":
      return <LogView source={{ kind: "stack", id: stack.name }} />;
    case "releases":
      return <Releases stack={stack.name} />;
    case "grants":
      return <Grants stack={stack.name} />;
    default:
      return <Overview stack={stack} />;
  }
}

function Overview({ stack }: { stack: StackDetail }) {
  const source = { kind: "stack", id: stack.name } as const;
  const unhealthy = stack.services.filter(isUnhealthy).sort((a, b) => urgency(a) - urgency(b));
  const stacks = useView({ view: "stacks" });
  const { preview } = stack;
  return (
    <>
      {preview && (
        <Callout tone="info" title="This stack is a preview">
          It belongs to <Name value={preview.parent} href={paths.stack(preview.parent)} />, serves{" "}
          <PreviewLink url={preview.url} />, and expires <Time value={preview.expiresAt} />.
        </Callout>
      )}
      {stack.services.map(
        ({ id, name, maintenance }) =>
          maintenance && (
            <Callout
              key={id}
              tone="warn"
              title={`${name} is in maintenance`}
              action={<EndMaintenance service={name} />}
            >
              {maintenance}
            </Callout>
          ),
      )}
      <StackServiceTable services={stack.services} />
      <Previews parent={stack.name} stacks={stacks.data ?? []} />
      {unhealthy.slice(0, MAX_EXPLANATIONS).map(({ id, name }) => (
        <Card key={id} title={`Why ${name} needs attention`}>
          <Explanation kind="service" id={id} />
        </Card>
      ))}
      <Protection stack={stack.name} />
      <UsageCharts source={source} />
      {stack.hasRoutes && <TrafficCharts source={source} />}
      {stack.hasRoutes && <RoutesCard stack={stack.name} />}
    </>
  );
}
