//! `orca system audit`: shows who changed what in the cluster, and which requests were denied.

use docker_types::filters::Filters;
use model::Timestamp;
use serde_json::json;
use template::Value;

use super::audit_sources::{NodeEvent, read_node, read_nodes};
use crate::client::{Client, DaemonTarget};
use crate::clock;
use crate::error::{Error, Result};
use crate::output::format::{self, Format, Listing};

/// Arguments of `orca system audit`.
#[derive(Debug, clap::Args)]
pub struct AuditArgs {
    /// Show entries since a timestamp or relative time, such as 10m, 2026-01-02T15:04:05Z or Unix seconds
    #[arg(long, value_name = "TIME")]
    since: Option<String>,
    /// Filter output: by=, action= (such as deny), kind= (such as service, container or user), name=, node=
    #[arg(short, long, value_name = "KEY=VALUE")]
    filter: Vec<String>,
    /// Format output using 'table', 'json', a Go template, or 'table TEMPLATE' to add headers
    #[arg(long, default_value = "table", value_parser = format::parse)]
    format: Format,
}

const LISTING: Listing<'_> = Listing {
    kind: "*formatter.auditContext",
    columns: "{{.Time}}\t{{.Node}}\t{{.By}}\t{{.Action}}\t{{.Kind}}\t{{.Name}}\t{{.Changes}}",
    headers: &[],
};

/// Lists the changes made by users and the denied requests that are still in the audit logs, oldest first.
pub async fn audit(host: &DaemonTarget, args: AuditArgs) -> Result<()> {
    let filters = Filters::parse(&args.filter, &["by", "action", "kind", "name", "node"])?;
    let since = clock::parse_flag("--since", args.since.as_deref(), clock::now())?;

    let mut client = Client::connect(host).await?;
    let events = all_events(&mut client, Timestamp(since.unwrap_or(0))).await?;
    let matches = |(node, event): &&NodeEvent| {
        !event.actor.is_empty()
            && filters.any("by", |by| event.actor == by || event.actor.split('@').next() == Some(by))
            && filters.any("action", |action| event.action == action)
            && filters.any("node", |name| node == name)
            && filters.any("kind", |kind| event.kind == kind)
            && filters.matches("name", &event.name)
    };

    let rows: Vec<Value> = events.iter().filter(matches).map(row).collect();
    LISTING.print(&args.format, &rows)
}

/// Merges the cluster's events with those of its nodes. Without the managers, returns only this node's events.
async fn all_events(client: &mut Client, since: Timestamp) -> Result<Vec<NodeEvent>> {
    let mut events = match client.control.audit_events(since.0, 0).await.map_err(Error::from) {
        Ok(cluster) => {
            let nodes = read_nodes(client, since).await.unwrap_or_else(|error| {
                eprintln!("WARNING: the nodes' local changes and denials are missing: {error}");
                Vec::new()
            });
            cluster.into_iter().map(|event| (String::new(), event)).chain(nodes).collect()
        }
        Err(error) => {
            let local = read_node(client.clone(), "(local)", since).await?;
            eprintln!("WARNING: showing only this node's local changes and denials: {error}");
            local
        }
    };
    if let Some(mut projects) = client.project_manager().await? {
        let local = projects.control.audit_events(since.0, 0).await?;
        events.extend(local.into_iter().map(|event| ("(local)".into(), event)));
    }

    events.sort_by_key(|(_, event)| event.at);
    Ok(events)
}

fn row((node, event): &NodeEvent) -> Value {
    let row = json!({
        "Time": Timestamp(event.at).to_rfc3339(),
        "Node": node,
        "By": event.actor,
        "Action": event.action,
        "Kind": event.kind,
        "Name": event.name,
        "ID": event.id,
        "Changes": explain::audit_changes(event),
    });
    Value::row(&row, Default::default())
}
