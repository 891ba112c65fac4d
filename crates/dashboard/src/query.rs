//! The views that a browser can subscribe to.

use std::time::Duration;

use serde::Deserialize;

use crate::app::App;
use crate::feed::{self, Feed};
use crate::views::{
    alerts, audit, backups, containers, failure, grants, images, log_sources, networks, nodes, overview, per_node,
    protection, releases, routes, secrets, services, stacks, tasks, topology, volumes, why,
};
use crate::{actions, metrics};

/// The poll interval of lists that rarely change.
const INVENTORY: Duration = Duration::from_secs(5);

/// A view and its parameters, such as `{"view": "service", "name": "web"}`.
#[derive(Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS), ts(optional_fields = nullable))]
#[serde(tag = "view", rename_all = "camelCase", rename_all_fields = "camelCase")]
pub enum Query {
    // The cluster.
    Status,
    InSwarm,
    Overview,
    Topology,
    Why { kind: why::Subject, id: String },
    Failure { service: String },
    // Stacks, services and tasks.
    Stacks,
    Stack { name: String },
    Grants { stack: String },
    Releases { stack: String },
    ReleaseDiff(releases::Comparison),
    Services,
    Service { name: String },
    ServiceTasks { name: String },
    ServiceSpec { name: String, reveal: bool },
    Task { id: String },
    Routes { service: Option<String>, stack: Option<String> },
    // Containers.
    Containers { node: Option<String> },
    Container { node: String, id: String },
    LogSources,
    // Actions and charts.
    ServiceActions { name: String },
    MoveTargets,
    Usage { source: metrics::Source, range: metrics::Range },
    Traffic { source: metrics::Source, range: metrics::Range },
    // Nodes and other resources.
    Nodes,
    Node { id: String },
    NodeTargets,
    Volumes,
    VolumeSizes,
    LocalVolumes { node: String },
    Networks,
    LocalNetworks { node: String },
    Images { node: String },
    Secrets,
    Backups,
    Protection { stack: Option<String> },
    Alerts,
    Audit { automatic: bool },
    NodeAudit { node: Option<String> },
}

impl Query {
    /// Returns the feed of this view.
    pub fn open(self, app: &App) -> Feed {
        match self {
            // The cluster.
            Self::Status => feed::derived(app, |snapshot| Ok(snapshot.status.clone())),
            Self::InSwarm => feed::derived(app, |snapshot| Ok(snapshot.require()?.is_swarm)),
            Self::Overview => feed::derived(app, |snapshot| Ok(overview::overview(snapshot.require()?))),
            Self::Topology => feed::derived(app, |snapshot| Ok(topology::topology(snapshot.require()?))),
            Self::Why { kind, id } => feed::streamed(why::watch(app.clone(), kind, id)),
            Self::Failure { service } => feed::polled(app, INVENTORY, move |app| failure::report(app, service.clone())),
            // Stacks, services and tasks.
            Self::Stacks => feed::derived(app, stacks::list),
            Self::Stack { name } => feed::derived(app, move |snapshot| stacks::detail(snapshot, &name)),
            Self::Grants { stack } => feed::polled(app, INVENTORY, move |app| grants::list(app, stack.clone())),
            Self::Releases { stack } => {
                feed::polled(app, releases::LIST_INTERVAL, move |app| releases::list(app, stack.clone()))
            }
            Self::ReleaseDiff(pair) => {
                feed::polled(app, releases::DIFF_INTERVAL, move |app| releases::diff(app, pair.clone()))
            }
            Self::Services => feed::derived(app, services::list),
            Self::Service { name } => feed::derived(app, move |snapshot| services::detail(snapshot, &name)),
            Self::ServiceTasks { name } => feed::derived(app, move |snapshot| services::tasks(snapshot, &name)),
            Self::ServiceSpec { name, reveal } => {
                feed::derived(app, move |snapshot| services::settings(snapshot, &name, reveal))
            }
            Self::Task { id } => feed::derived(app, move |snapshot| tasks::detail(snapshot, &id)),
            Self::Routes { service, stack } => feed::streamed(routes::watch(app.clone(), service, stack)),
            // Containers.
            Self::Containers { node } => {
                feed::polled(app, containers::INTERVAL, move |app| containers::list(app, node.clone()))
            }
            Self::Container { node, id } => {
                feed::polled(app, containers::INTERVAL, move |app| containers::detail(app, node.clone(), id.clone()))
            }
            Self::LogSources => feed::derived(app, |snapshot| Ok(log_sources::list(snapshot))),
            // Actions and charts.
            Self::ServiceActions { name } => feed::derived(app, move |snapshot| actions::offered(snapshot, &name)),
            Self::MoveTargets => feed::derived(app, actions::targets),
            Self::Usage { source, range } => metrics::watch::<metrics::Usage>(app, source, range),
            Self::Traffic { source, range } => metrics::watch::<metrics::Requests>(app, source, range),
            // Nodes and other resources.
            Self::Nodes => feed::derived(app, nodes::list),
            Self::Node { id } => feed::derived(app, move |snapshot| nodes::detail(snapshot, &id)),
            Self::NodeTargets => feed::derived(app, |snapshot| Ok(per_node::targets(snapshot))),
            Self::Volumes => feed::polled(app, Duration::from_secs(1), volumes::cluster),
            Self::VolumeSizes => feed::polled(app, Duration::from_secs(60), volumes::sizes),
            Self::LocalVolumes { node } => feed::polled(app, INVENTORY, move |app| volumes::local(app, node.clone())),
            Self::Networks => feed::derived(app, networks::cluster),
            Self::LocalNetworks { node } => feed::polled(app, INVENTORY, move |app| networks::local(app, node.clone())),
            Self::Images { node } => feed::polled(app, INVENTORY, move |app| images::list(app, node.clone())),
            Self::Secrets => feed::polled(app, INVENTORY, secrets::list),
            Self::Backups => feed::derived(app, backups::list),
            Self::Protection { stack } => {
                feed::derived(app, move |snapshot| protection::report(snapshot, stack.as_deref()))
            }
            Self::Alerts => feed::polled(app, INVENTORY, alerts::list),
            Self::Audit { automatic } => feed::derived(app, move |snapshot| audit::cluster(snapshot, automatic)),
            Self::NodeAudit { node } => feed::streamed(audit::nodes(app.clone(), node)),
        }
    }
}
