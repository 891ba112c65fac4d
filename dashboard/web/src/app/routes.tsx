import { Compass } from "lucide-preact";
import { Route, Router } from "preact-iso";
import { EmptyState, LinkButton, Page } from "../components";
import { OverviewPage } from "../pages/overview/OverviewPage";
import { TopologyPage } from "../pages/topology/TopologyPage";

export function Routes() {
  return (
    <Router>
      <Route path="/" component={OverviewPage} />
      <Route path="/topology" component={TopologyPage} />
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
