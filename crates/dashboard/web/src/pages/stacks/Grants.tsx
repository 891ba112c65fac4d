import { useView } from "../../api";
import type { GrantRow } from "../../api/generated";
import { type Column, EmptyState, safeText, Table, View } from "../../components";

const COLUMNS: Column<GrantRow>[] = [
  { id: "kind", header: "Quota or grant", cell: (row) => row.kind },
  { id: "allowed", header: "Allowed", cell: (row) => safeText(row.allowed), wrap: true },
  { id: "used", header: "Used", cell: (row) => row.used },
];

export function Grants({ stack }: { stack: string }) {
  const result = useView({ view: "grants", stack });
  return (
    <>
      <p class="muted">
        These limits apply to deployers. An admin changes them with <code>stack grant</code>.
      </p>
      <View result={result} what="grants">
        {(rows) => (
          <Table
            label="Grants"
            rows={rows}
            rowKey={(row) => `${row.kind} ${row.allowed}`}
            columns={COLUMNS}
            empty={<EmptyState title="You can see only the grants of your own stacks" />}
          />
        )}
      </View>
    </>
  );
}
