import { useView } from "../../api";
import type { Route } from "../../api/generated";
import {
  Callout,
  Card,
  type Column,
  HealthBadge,
  Name,
  Prose,
  paths,
  safeText,
  Table,
  Time,
  View,
} from "../../components";
import { EndMaintenance } from "../actions";
import { urgency } from "../services/cells";

const MAX_PROBLEMS = 5;
const SOURCES = { acme: "ACME", local: "Local CA", secrets: "From secrets" };

function RouteLink({ url }: Route) {
  // A wildcard host is not an address that a browser can open.
  if (!/^https?:\/\/[^*]/.test(url)) return <Name value={url} />;
  return (
    <a href={url.replace(/\/=$/, "")} target="_blank" rel="noreferrer">
      <Name value={url} />
    </a>
  );
}

function RouteStatus({ health, status, service }: Route) {
  return (
    <span class="row">
      <HealthBadge health={health} label={status} />
      {health === "maintenance" && <EndMaintenance service={service} />}
    </span>
  );
}

function CertificateState({ certificate }: Route) {
  if (!certificate) return <span class="muted">No TLS</span>;
  const { health, state, source, issuer, nextAttempt } = certificate;
  return (
    <span class="row">
      <HealthBadge health={health} label={state} />
      <span class="muted" title={safeText(issuer)}>
        {SOURCES[source]}
        {nextAttempt && (
          <>
            , next attempt <Time value={nextAttempt} />
          </>
        )}
      </span>
    </span>
  );
}

const expiry = (route: Route) => route.certificate?.expiresAt ?? null;

export const ROUTE_COLUMNS: Column<Route>[] = [
  {
    id: "url",
    header: "URL",
    cell: (route) => <RouteLink {...route} />,
    sort: (route) => route.url.replace(/^\w+:/, ""),
  },
  {
    id: "service",
    header: "Service",
    cell: ({ service }) => <Name value={service} href={paths.service(service)} swatch={service} />,
    sort: (route) => route.service,
  },
  {
    id: "target",
    header: "Target",
    cell: (route) => (route.redirect ? <Name value={`Redirect to ${route.redirect}`} /> : `Port ${route.target}`),
  },
  { id: "status", header: "Status", cell: (route) => <RouteStatus {...route} />, sort: urgency },
  { id: "certificate", header: "Certificate", cell: (route) => <CertificateState {...route} /> },
  {
    id: "expires",
    header: "Expires",
    cell: (route) => route.certificate && <Time value={expiry(route)} />,
    sort: expiry,
  },
];

export function RouteProblems({ problems }: { problems: string[] }) {
  if (problems.length === 0) return null;
  return (
    <Callout tone="warn" title="Some routes need attention">
      {problems.slice(0, MAX_PROBLEMS).map((problem) => (
        <p key={problem}>
          <Prose text={problem} />
        </p>
      ))}
      {problems.length > MAX_PROBLEMS && (
        <p>
          <Prose text={`Run \`orca route ls\` to see ${problems.length - MAX_PROBLEMS} more.`} />
        </p>
      )}
    </Callout>
  );
}

/** The routes of one service or stack. */
export function RoutesCard(scope: { service: string } | { stack: string }) {
  const result = useView({ view: "routes", ...scope });
  const columns = ROUTE_COLUMNS.filter((column) => column.id !== "service" || "stack" in scope);
  return (
    <View result={result} what="routes">
      {({ routes, problems }) => (
        <>
          <RouteProblems problems={problems} />
          <Card title="HTTP routes" flush>
            <Table
              id="routes"
              label="Routes"
              rows={routes}
              rowKey={(route) => route.url}
              columns={columns}
              pageSize={10}
            />
          </Card>
        </>
      )}
    </View>
  );
}
