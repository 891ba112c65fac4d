import { useView } from "../../api";
import type { ServiceDetail } from "../../api/generated";
import { capitalize, HealthBadge, Page, paths, Tabs, View } from "../../components";
import { ServiceActions } from "../actions";
import { LogView } from "../logs/LogView";
import { TaskTable } from "../tasks/TaskTable";
import { ServiceOverview } from "./ServiceOverview";
import { SpecTab } from "./SpecTab";

/** The breadcrumbs that lead to a service. */
export function serviceCrumbs(stack: string | null) {
  if (stack === null) return [{ label: "Services", href: "/services" }];
  return [
    { label: "Stacks", href: "/stacks" },
    { label: stack, href: paths.stack(stack) },
  ];
}

export function ServicePage({ name, tab }: { name: string; tab?: string }) {
  const result = useView({ view: "service", name });
  return (
    <View result={result} what="service" page={{ title: name, crumbs: serviceCrumbs(null) }}>
      {(service) => (
        <Page
          title={service.name}
          crumbs={serviceCrumbs(service.stack)}
          status={<HealthBadge health={service.health} label={capitalize(service.status)} />}
          actions={<ServiceActions service={service.name} />}
          fill={tab === "logs"}
          tabs={
            <Tabs
              base={paths.service(name)}
              tabs={[
                { id: "", label: "Overview" },
                { id: "tasks", label: "Tasks", count: service.taskCount },
                { id: "logs", label: "Logs" },
                { id: "spec", label: "Spec" },
              ]}
            />
          }
        >
          <Content key={service.id} service={service} tab={tab} />
        </Page>
      )}
    </View>
  );
}

function Content({ service, tab }: { service: ServiceDetail; tab: string | undefined }) {
  switch (tab) {
    case "tasks":
      return <AllTasks name={service.name} />;
    case "logs":
      return <LogView source={{ kind: "service", id: service.name }} />;
    case "spec":
      return <SpecTab name={service.name} stack={service.stack} />;
    default:
      return <ServiceOverview service={service} />;
  }
}

function AllTasks({ name }: { name: string }) {
  const result = useView({ view: "serviceTasks", name });
  return (
    <View result={result} what="tasks">
      {(tasks) => <TaskTable tasks={tasks} searchable />}
    </View>
  );
}
