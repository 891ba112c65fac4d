//! The views that a browser can subscribe to.

use futures::StreamExt;
use serde::Deserialize;

use crate::app::App;
use crate::feed::{self, Feed};
use crate::views::{containers, log_sources, overview, topology, why};
use crate::{actions, metrics};

/// A view and its parameters, such as `{"view": "service", "name": "web"}`.
#[derive(Deserialize)]
#[serde(tag = "view", rename_all = "camelCase", rename_all_fields = "camelCase")]
pub enum Query {
    // The cluster.
    Status,
    Overview,
    Topology,
    Why { kind: why::Subject, id: String },
    // Stacks, services and tasks.

    // Containers.
    Containers { node: Option<String> },
    Container { node: String, id: String },
    LogSources,
    // Actions and charts.
    ServiceActions { name: String },
    MoveTargets,
    Usage { source: metrics::Source },
    Traffic { source: metrics::Source },
    // Nodes and other resources.
}

impl Query {
    /// Returns the feed of this view.
    pub fn open(self, app: &App) -> Feed {
        match self {
            // The cluster.
            Self::Status => feed::derived(app, |snapshot| Ok(snapshot.status.clone())),
            Self::Overview => feed::derived(app, |snapshot| Ok(overview::overview(snapshot.require()?))),
            Self::Topology => feed::derived(app, |snapshot| Ok(topology::topology(snapshot.require()?))),
            Self::Why { kind, id } => feed::streamed(why::watch(app.clone(), kind, id)),
            // Stacks, services and tasks.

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
            Self::Usage { source } => {
                feed::streamed(app.metrics.updates().map(move |it| Ok(metrics::usage(&it, &source))))
            }
            Self::Traffic { source } => {
                feed::streamed(app.metrics.updates().map(move |it| Ok(metrics::traffic(&it, &source))))
            } // Nodes and other resources.
        }
    }
}
