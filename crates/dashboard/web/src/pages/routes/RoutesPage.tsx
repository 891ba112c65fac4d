import { Globe } from "lucide-preact";
import { useView } from "../../api";
import { Card, EmptyState, Facts, Page, Table, View } from "../../components";
import { TrafficCharts } from "../charts";
import { ROUTE_COLUMNS, RouteProblems } from "./RouteTable";

export function RoutesPage() {
  const result = useView({ view: "routes" });
  const empty = (
    <EmptyState icon={Globe} title="No routes yet">
      Add <code>x-orca-routes</code> to a service to publish it under a host name, with HTTPS.
    </EmptyState>
  );
  return (
    <Page title="Routes" description="The host names and paths that the HTTP proxy serves.">
      <View result={result} what="routes">
        {({ routes, problems, balancer }) => (
          <>
            <RouteProblems problems={problems} />
            <Table
              label="Routes"
              rows={routes}
              rowKey={(route) => route.url}
              columns={ROUTE_COLUMNS}
              defaultSort="url"
              search={(route) => `${route.url} ${route.service}`}
              filters={[
                { id: "certificate", label: "Certificate", value: (route) => route.certificate?.state ?? "no TLS" },
              ]}
              empty={empty}
            />
            {balancer.length > 0 && (
              <Card title="Load balancer">
                <Facts wide items={balancer} />
              </Card>
            )}
            {routes.length > 0 && <TrafficCharts source={{ kind: "cluster" }} />}
          </>
        )}
      </View>
    </Page>
  );
}
