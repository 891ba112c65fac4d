import { Bell } from "lucide-preact";
import { useView } from "../../api";
import type { AlertRow, AlertTargetRow, SilenceRow } from "../../api/generated";
import {
  Badge,
  Card,
  type Column,
  EmptyState,
  Name,
  Page,
  Prose,
  Status,
  safeText,
  Table,
  Time,
  View,
} from "../../components";
import { NAME } from "../resources/cells";

const ALERT: Column<AlertRow>[] = [
  {
    id: "alert",
    header: "Alert",
    cell: ({ title, text }) => (
      <details>
        <summary>
          <strong>{safeText(title)}</strong>
        </summary>
        <p class="table-note">
          <Prose text={text} />
        </p>
      </details>
    ),
    wrap: true,
  },
  { id: "since", header: "Started", cell: ({ since }) => <Time value={since} /> },
];

const FIRING: Column<AlertRow>[] = [
  ...ALERT,
  {
    id: "severity",
    header: "Severity",
    cell: ({ critical, silenced }) => (
      <>
        <Status tone={critical ? "danger" : "warn"}>{critical ? "Critical" : "Warning"}</Status>{" "}
        {silenced && <Badge>Silenced</Badge>}
      </>
    ),
    sort: ({ critical }) => (critical ? 0 : 1),
  },
];

const RESOLVED: Column<AlertRow>[] = [
  ...ALERT,
  { id: "resolved", header: "Resolved", cell: ({ resolved }) => <Time value={resolved} /> },
];

const TARGETS: Column<AlertTargetRow>[] = [
  NAME,
  { id: "kind", header: "Type", cell: ({ kind }) => kind },
  {
    id: "error",
    header: "Delivery error",
    cell: ({ error }) =>
      error && (
        <>
          <Status tone="danger">Failing</Status> <Prose text={error} />
        </>
      ),
    wrap: true,
  },
];

const SILENCES: Column<SilenceRow>[] = [
  { id: "id", header: "ID", cell: ({ id }) => id },
  { id: "filter", header: "Matches", cell: ({ filter }) => safeText(filter), wrap: true },
  { id: "until", header: "Ends", cell: ({ until }) => <Time value={until} /> },
  { id: "actor", header: "Created by", cell: ({ actor }) => <Name value={actor} />, secondary: true },
  { id: "comment", header: "Comment", cell: ({ comment }) => safeText(comment), wrap: true },
];

const alertKey = ({ key, since }: AlertRow) => `${key}/${since}`;

export function AlertsPage() {
  const result = useView({ view: "alerts" });
  return (
    <Page title="Alerts" description="The problems that Orca has reported, and where it sends them.">
      <View result={result} what="alerts">
        {({ alerts, targets, silences }) => (
          <>
            <Card
              title="Firing"
              description="Each text is from the time of the alert. The overview shows the current state."
              flush
            >
              <Table
                label="Firing alerts"
                rows={alerts.filter(({ resolved }) => !resolved)}
                rowKey={alertKey}
                columns={FIRING}
                defaultSort="severity"
                empty={
                  targets.length > 0 ? undefined : (
                    <EmptyState icon={Bell} title="Alerts are off" command="orca alert target create NAME URL">
                      Add a target to turn them on.
                    </EmptyState>
                  )
                }
              />
            </Card>
            <Card title="Recently resolved" flush>
              <Table
                id="resolved"
                label="Resolved alerts"
                rows={alerts.filter(({ resolved }) => resolved)}
                rowKey={alertKey}
                columns={RESOLVED}
              />
            </Card>
            <Card title="Targets" flush>
              <Table id="targets" label="Alert targets" rows={targets} rowKey={({ name }) => name} columns={TARGETS} />
            </Card>
            <Card title="Silences" flush>
              <Table
                id="silences"
                label="Current silences"
                rows={silences}
                rowKey={({ id }) => id}
                columns={SILENCES}
              />
            </Card>
          </>
        )}
      </View>
    </Page>
  );
}
