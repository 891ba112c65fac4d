import { Compass } from "lucide-preact";
import { Route, Router } from "preact-iso";
import { EmptyState, LinkButton, Page } from "../components";
import { AlertsPage } from "../pages/alerts/AlertsPage";
import { AuditPage } from "../pages/audit/AuditPage";
import { ContainerPage } from "../pages/containers/ContainerPage";
import { ContainersPage } from "../pages/containers/ContainersPage";
import { LogsPage } from "../pages/logs/LogsPage";
import { NodePage } from "../pages/nodes/NodePage";
import { NodesPage } from "../pages/nodes/NodesPage";
import { OverviewPage } from "../pages/overview/OverviewPage";
import { BackupsPage } from "../pages/resources/BackupsPage";
import { ImagesPage } from "../pages/resources/ImagesPage";
import { NetworksPage } from "../pages/resources/NetworksPage";
import { SecretsPage } from "../pages/resources/SecretsPage";
import { VolumesPage } from "../pages/resources/VolumesPage";
import { RoutesPage } from "../pages/routes/RoutesPage";
import { ServicePage } from "../pages/services/ServicePage";
import { ServicesPage } from "../pages/services/ServicesPage";
import { StackPage } from "../pages/stacks/StackPage";
import { StacksPage } from "../pages/stacks/StacksPage";
import { TaskPage } from "../pages/tasks/TaskPage";
import { TopologyPage } from "../pages/topology/TopologyPage";

export function Routes() {
  return (
    <Router>
      <Route path="/" component={OverviewPage} />
      <Route path="/topology" component={TopologyPage} />
      <Route path="/containers" component={ContainersPage} />
      <Route path="/containers/:node/:id/:tab?" component={ContainerPage} />
      <Route path="/logs" component={LogsPage} />
      <Route path="/stacks" component={StacksPage} />
      <Route path="/stacks/:name/:tab?" component={StackPage} />
      <Route path="/services" component={ServicesPage} />
      <Route path="/services/:name/:tab?" component={ServicePage} />
      <Route path="/tasks/:id/:tab?" component={TaskPage} />
      <Route path="/routes" component={RoutesPage} />
      <Route path="/nodes" component={NodesPage} />
      <Route path="/nodes/:id" component={NodePage} />
      <Route path="/volumes" component={VolumesPage} />
      <Route path="/backups" component={BackupsPage} />
      <Route path="/alerts" component={AlertsPage} />
      <Route path="/networks" component={NetworksPage} />
      <Route path="/images" component={ImagesPage} />
      <Route path="/secrets" component={SecretsPage} />
      <Route path="/audit" component={AuditPage} />
      <Route default component={NotFoundPage} />
    </Router>
  );
}

function NotFoundPage() {
  return (
    <Page title="Page not found">
      <EmptyState
        icon={Compass}
        title="There is no page at this address"
        action={<LinkButton href="/">Go to the overview</LinkButton>}
      >
        Check the link, or press <kbd>/</kbd> to search.
      </EmptyState>
    </Page>
  );
}
