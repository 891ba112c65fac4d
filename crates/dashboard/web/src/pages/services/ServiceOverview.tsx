import type { ServiceDetail } from "../../api/generated";
import { Callout, Card, capitalize, Explanation, Facts, Id, LinkButton, Name, paths, Time } from "../../components";
import { TrafficCharts, UsageCharts } from "../charts";
import { RoutesCard } from "../routes/RouteTable";
import { TaskTable } from "../tasks/TaskTable";
import { CanaryCard } from "./CanaryCard";
import { Addresses, isUnhealthy, Replicas } from "./cells";
import { PortsCard } from "./PortsCard";
import { RolloutCard, RolloutResult } from "./RolloutCard";
import { ScheduleCards } from "./ScheduleCards";

export function ServiceOverview({ service }: { service: ServiceDetail }) {
  const { name, rollout, canary, schedule } = service;
  const source = { kind: "service", id: name } as const;
  return (
    <>
      {service.maintenance && (
        <Callout tone="warn" title="In maintenance">
          {service.maintenance}
        </Callout>
      )}
      {isUnhealthy(service) && (
        <Card title="Why it needs attention">
          <Explanation kind="service" id={service.id} />
        </Card>
      )}
      {canary && canary.phase !== "promoted" && <CanaryCard canary={canary} />}
      {rollout && !rollout.state.endsWith("completed") && !canary?.trial && <RolloutCard rollout={rollout} />}
      {schedule && <ScheduleCards schedule={schedule} />}
      <Details service={service} />
      {(!schedule || service.desired > 0) && (
        <Card
          title="Current tasks"
          description={
            service.desired > service.tasks.length && `Showing ${service.tasks.length} of ${service.desired}`
          }
          flush
          actions={
            <LinkButton small href={paths.service(name, "tasks")}>
              All tasks
            </LinkButton>
          }
        >
          <TaskTable tasks={service.tasks} />
        </Card>
      )}
      <UsageCharts source={source} />
      {service.hasRoutes && <TrafficCharts source={source} />}
      {service.hasRoutes && <RoutesCard service={name} />}
      {service.ports.length > 0 && <PortsCard service={service} />}
      {canary?.phase === "promoted" && <CanaryCard canary={canary} />}
    </>
  );
}

function Details({ service }: { service: ServiceDetail }) {
  const { rollout, virtualIps } = service;
  const digests = service.imageReferences.flatMap((reference) => reference.split("@sha256:")[1] ?? []);
  return (
    <Card title="Details">
      <Facts
        wide
        items={[
          (service.desired + service.completed > 0 || !service.mode.endsWith("job")) && [
            "Replicas",
            <Replicas {...service} />,
          ],
          ["Mode", capitalize(service.mode.replace("-", " "))],
          ["Image", <Name value={service.image} mono />],
          digests.length > 0 && [
            "Digest",
            <span class="row">
              {digests.map((digest) => (
                <Id key={digest} value={digest} />
              ))}
            </span>,
          ],
          virtualIps.length > 0 && ["Virtual IPs", <Addresses addresses={virtualIps} />],
          ["ID", <Id value={service.id} />],
          ["Created", <Time value={service.createdAt} />],
          rollout !== null && ["Last rollout", <RolloutResult rollout={rollout} />],
        ]}
      />
    </Card>
  );
}
