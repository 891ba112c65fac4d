import { FileText, KeyRound } from "lucide-preact";
import { useView } from "../../api";
import type { SecretRow } from "../../api/generated";
import { Badge, type Column, capitalize, EmptyState, Page, Table, View } from "../../components";
import { CREATED, NAME, STACK, serviceItem, Users } from "./cells";

const COLUMNS: Column<SecretRow>[] = [
  NAME,
  {
    id: "kind",
    header: "Type",
    cell: ({ kind }) => (
      <Badge>
        {kind === "secret" ? <KeyRound size={12} /> : <FileText size={12} />}
        {capitalize(kind)}
      </Badge>
    ),
    sort: ({ kind }) => kind,
  },
  STACK,
  {
    id: "users",
    header: "Used by",
    cell: ({ services }) => <Users items={services.map(serviceItem)} />,
    sort: ({ services }) => services.length,
  },
  CREATED,
];

export function SecretsPage() {
  const secrets = useView({ view: "secrets" });
  return (
    <Page title="Secrets and configs" description="Names only. The dashboard never shows their content.">
      <View result={secrets} what="secrets">
        {(rows) => (
          <Table
            label="Secrets and configs"
            rows={rows}
            rowKey={({ kind, name }) => `${kind}/${name}`}
            columns={COLUMNS}
            defaultSort="name"
            search={({ name, services }) => [name, ...services].join(" ")}
            filters={[
              { id: "kind", label: "Type", value: ({ kind }) => kind },
              { id: "stack", label: "Stack", value: ({ stack }) => stack },
            ]}
            empty={
              <EmptyState
                icon={KeyRound}
                title="No secrets or configs"
                command="orca secret create db_password ./password.txt"
              >
                Tasks read secrets and configs as files.
              </EmptyState>
            }
          />
        )}
      </View>
    </Page>
  );
}
