import { Layers } from "lucide-preact";
import { useView } from "../../api";
import type { StackRow } from "../../api/generated";
import {
  type Column,
  capitalize,
  EmptyState,
  HealthBadge,
  Name,
  Page,
  paths,
  Table,
  Time,
  View,
} from "../../components";
import { Endpoints, Replicas, urgency } from "../services/cells";
import { CommitId, Previews } from "./Previews";

const COLUMNS: Column<StackRow>[] = [
  {
    id: "name",
    header: "Name",
    cell: ({ name }) => <Name value={name} href={paths.stack(name)} />,
    sort: (row) => row.name,
  },
  {
    id: "status",
    header: "Status",
    cell: (row) => <HealthBadge health={row.health} label={capitalize(row.status)} />,
    sort: urgency,
  },
  { id: "kind", header: "Type", cell: (row) => capitalize(row.kind), sort: (row) => row.kind },
  { id: "commit", header: "Commit", cell: (row) => <CommitId commit={row.commit} />, secondary: true },
  { id: "services", header: "Services", cell: (row) => row.serviceCount, sort: (row) => row.serviceCount },
  { id: "replicas", header: "Replicas", cell: (row) => <Replicas {...row} />, sort: (row) => row.running },
  {
    id: "endpoints",
    header: "Endpoints",
    cell: (row) => row.endpointCount > 0 && <Endpoints {...row} />,
    secondary: true,
  },
  {
    id: "updated",
    header: "Updated",
    cell: (row) => <Time value={row.updatedAt} />,
    sort: (row) => row.updatedAt,
    secondary: true,
  },
];

export function StacksPage() {
  const result = useView({ view: "stacks" });
  const empty = (
    <EmptyState icon={Layers} title="No stacks or projects yet" command="orca stack deploy -c compose.yml myapp">
      Deploy a Compose file to the cluster, or run it on one node with <code>orca up</code>.
    </EmptyState>
  );
  return (
    <Page title="Stacks" description="Stacks run across the cluster. Compose projects run on one node.">
      <View result={result} what="stacks">
        {(stacks) => (
          <>
            <Table
              label="Stacks"
              rows={stacks.filter((row) => !row.preview)}
              rowKey={(row) => row.name}
              columns={COLUMNS}
              defaultSort="name"
              search={(row) => [row.name, ...row.endpoints].join(" ")}
              filters={[{ id: "kind", label: "Type", value: (row) => row.kind }]}
              empty={empty}
            />
            {[...new Set(stacks.flatMap((row) => row.preview?.parent ?? []))].map((parent) => (
              <Previews key={parent} parent={parent} stacks={stacks} />
            ))}
          </>
        )}
      </View>
    </Page>
  );
}
