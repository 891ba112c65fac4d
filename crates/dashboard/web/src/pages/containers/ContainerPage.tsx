import { SquareTerminal } from "lucide-preact";
import { useRef } from "preact/hooks";
import { isAdmin, useSession, useView } from "../../api";
import type { ContainerDetail } from "../../api/generated";
import { EmptyState, HealthBadge, Page, paths, Status, Tabs, View } from "../../components";
import { LogView } from "../logs/LogView";
import { Shell } from "../shell/Shell";
import { ContainerOverview } from "./ContainerOverview";

const CRUMBS = [{ label: "Containers", href: "/containers" }];

export function ContainerPage({ node, id, tab }: { node: string; id: string; tab?: string }) {
  const result = useView({ view: "container", node, id });
  const tabs = [
    { id: "", label: "Overview" },
    { id: "logs", label: "Logs" },
  ];
  if (isAdmin(useSession())) tabs.push({ id: "shell", label: "Shell" });
  const fill = tab === "logs" || tab === "shell";
  return (
    <View result={result} what="container" page={{ title: "Container", crumbs: CRUMBS }}>
      {(container) => (
        <Page
          title={container.name}
          crumbs={CRUMBS}
          status={
            result.error ? (
              <Status tone="neutral">Unknown</Status>
            ) : (
              <HealthBadge health={container.health} label={container.status} />
            )
          }
          tabs={<Tabs base={paths.container(node, id)} tabs={tabs} />}
          fill={fill}
        >
          {tab === "logs" && <LogView source={{ kind: "container", id: container.id, node: container.node.id }} />}
          {tab === "shell" && <ContainerShell key={container.id} container={container} />}
          {!fill && <ContainerOverview container={container} />}
        </Page>
      )}
    </View>
  );
}

function ContainerShell({ container: { id, node, state } }: { container: ContainerDetail }) {
  // The terminal stays after the container stops, so that its output can still be read.
  const opened = useRef(false);
  opened.current ||= state === "running";
  if (opened.current) return <Shell node={node.id} container={id} />;
  return (
    <EmptyState icon={SquareTerminal} title="The container is not running">
      A shell needs a running container.
    </EmptyState>
  );
}
