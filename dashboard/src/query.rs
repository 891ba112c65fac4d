//! The views that a browser can subscribe to.

use serde::Deserialize;

use crate::app::App;
use crate::feed::{self, Feed};
use crate::views::{overview, topology, why};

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

    // Actions and charts.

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

            // Actions and charts.

            // Nodes and other resources.
        }
    }
}
