import { isAdmin, useSession, useView } from "../../api";
import type { EventRow, NodeAudit } from "../../api/generated";
import { Callout, Checkbox, Page, Prose, plural, Select, safeText, useQueryParam, View } from "../../components";
import { useNodeOptions } from "../nodes/NodeSelect";
import { AuditTable, type Entry } from "./AuditTable";

const LOGS = [
  { value: "", label: "All logs" },
  { value: "cluster", label: "Cluster log" },
];
const LISTED_NODES = 5;

/** Returns the entries of one log, newest first. Their keys stay the same when older entries are dropped. */
function toEntries(events: EventRow[], node?: Entry["node"]): Entry[] {
  let sameTime = 0;
  const entries = events.map((event, index) => {
    sameTime = event.at === events[index - 1]?.at ? sameTime + 1 : 0;
    return { ...event, node, key: `${node?.id}/${event.version}/${event.at}/${sameTime}` };
  });
  return entries.reverse();
}

export function AuditPage() {
  const admin = isAdmin(useSession());
  const [selected, setLog] = useQueryParam("log");
  const [automatic, setAutomatic] = useQueryParam("automatic");
  const options = [...LOGS, ...useNodeOptions()];
  const log = admin ? selected : "cluster";
  const withCluster = log === "" || log === "cluster";
  const cluster = useView(withCluster ? { view: "audit", automatic: automatic !== "" } : null);
  const nodes = useView(log === "cluster" ? null : { view: "nodeAudit", node: log || null });
  const entries = toEntries(cluster.data ?? []).concat(
    nodes.data?.logs.flatMap((node) => toEntries(node.events, node)) ?? [],
  );
  // A worker has no cluster log, but it has its own.
  const clusterError = log === "" && !cluster.data && cluster.error;
  const actions = (
    <>
      {withCluster && (
        <Checkbox
          label="Show automatic changes"
          checked={automatic !== ""}
          onChange={(checked) => setAutomatic(checked ? "1" : "")}
        />
      )}
      {admin && <Select label="Log" value={log} options={options} onChange={setLog} />}
    </>
  );
  return (
    <Page
      title="Audit log"
      actions={actions}
      description={
        admin
          ? "Who changed what, and which requests were denied."
          : "Who changed the cluster. Only admins see local changes and denied requests."
      }
    >
      {clusterError && (
        <Callout tone="warn" title="The cluster's log is unavailable">
          <Prose text={clusterError.message} />
        </Callout>
      )}
      {nodes.data && <Gaps {...nodes.data} />}
      <View<unknown> result={withCluster && !clusterError ? cluster : nodes} what="audit log">
        {() => <AuditTable entries={entries} />}
      </View>
    </Page>
  );
}

/** Says which entries the table lacks. */
function Gaps({ logs, missing }: NodeAudit) {
  const truncated = logs.filter((log) => log.truncated).length;
  return (
    <>
      {missing.length > 0 && (
        <Callout tone="warn" title={`Cannot read the log of ${plural(missing.length, "node")}`}>
          {missing.slice(0, LISTED_NODES).map(({ node, reason }) => (
            <div key={node}>{safeText(`${node}: ${reason}`)}</div>
          ))}
        </Callout>
      )}
      {truncated > 0 && (
        <Callout tone="info">
          Older entries of {plural(truncated, "node")} are not shown. Run <code>orca system audit</code> for all
          entries.
        </Callout>
      )}
    </>
  );
}
