import { Box, Boxes, Crown, Rocket, Server } from "lucide-preact";
import { useView } from "../../api";
import type { Count, Overview, Reserved } from "../../api/generated";
import {
  Callout,
  Card,
  EmptyState,
  formatBytes,
  formatCount,
  formatCpus,
  formatPercent,
  LinkButton,
  Meter,
  Page,
  plural,
  Stat,
  Stats,
  View,
} from "../../components";
import { RecentServiceTable } from "../services/ServiceTable";
import { Events } from "./Events";
import { Problems } from "./Problems";
import "./overview.css";

export function OverviewPage() {
  const result = useView({ view: "overview" });
  return (
    <Page title="Overview" description="Problems, capacity and recent changes.">
      <View result={result} what="overview" rows={8}>
        {(overview) => (
          <>
            <Totals overview={overview} />
            <div class="overview">
              <Problems problems={overview.problems} omitted={overview.omittedProblems} />
              <div class="column overview-side">
                <Card title="Capacity">
                  <Reservation label="CPU" amount={overview.cpu} format={formatCpus} />
                  <Reservation label="Memory" amount={overview.memory} format={formatBytes} />
                </Card>
                {overview.withoutBackup > 0 && (
                  <Callout>
                    <a href="/backups">{plural(overview.withoutBackup, "volume")} without a backup</a>
                  </Callout>
                )}
                <Events events={overview.events} />
              </div>
              {overview.services.total === 0 ? <FirstSteps swarm={overview.swarm} /> : <Services />}
            </div>
          </>
        )}
      </View>
    </Page>
  );
}

function ratio({ ok, total }: Count) {
  return {
    value: (
      <>
        {formatCount(ok)} <span class="overview-total">/ {formatCount(total)}</span>
      </>
    ),
    tone: ok < total ? ("warn" as const) : undefined,
  };
}

function shortfall({ ok, total }: Count, state: string): string {
  if (total === 0) return "None";
  return ok < total ? `${formatCount(total - ok)} not ${state}` : `All ${state}`;
}

function Totals({ overview }: { overview: Overview }) {
  const { swarm, leader, nodes, managers, services, tasks, stacks } = overview;
  return (
    <Stats>
      <Stat
        label="Services"
        icon={Boxes}
        href="/services"
        hint={shortfall(services, "healthy") + (stacks > 0 ? ` · ${plural(stacks, "stack")}` : "")}
        {...ratio(services)}
      />
      <Stat label="Tasks" icon={Box} href="/topology" hint={shortfall(tasks, "running")} {...ratio(tasks)} />
      <Stat
        label="Nodes"
        icon={Server}
        href="/nodes"
        hint={swarm ? shortfall(nodes, "ready") : "Not in a swarm"}
        {...ratio(nodes)}
      />
      {swarm && (
        <Stat
          label="Managers"
          icon={Crown}
          href="/nodes"
          hint={leader ? `Leader: ${leader}` : "No leader"}
          {...(leader ? ratio(managers) : { value: "Unknown", tone: "warn" as const })}
        />
      )}
    </Stats>
  );
}

function Reservation({
  label,
  amount,
  format,
}: {
  label: string;
  amount: Reserved;
  format: (value: number) => string;
}) {
  const { reserved, total } = amount;
  return (
    <div class="overview-reservation">
      <div class="row">
        <strong class="spacer">{label}</strong>
        {formatPercent(reserved / total)}
      </div>
      <Meter
        label={`Reserved ${label}`}
        value={reserved}
        max={total}
        text={`${format(reserved)} of ${format(total)} reserved`}
      />
    </div>
  );
}

function Services() {
  const result = useView({ view: "services" });
  return (
    <Card title="Services" flush>
      <View result={result} what="services">
        {(services) => <RecentServiceTable services={services} />}
      </View>
    </Card>
  );
}

function FirstSteps({ swarm }: { swarm: boolean }) {
  return (
    <Card>
      <EmptyState
        icon={Rocket}
        tone="info"
        title="No services yet"
        command={swarm ? "orca stack deploy -c compose.yml myapp" : "orca up -d"}
        action={<LinkButton href="/containers">View containers</LinkButton>}
      >
        Deploy a Compose file, and its services appear here as they start.
      </EmptyState>
    </Card>
  );
}
