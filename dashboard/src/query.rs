//! The views that a browser can subscribe to.

use serde::Deserialize;

use crate::app::App;
use crate::feed::{self, Feed};

/// A view and its parameters, such as `{"view": "service", "name": "web"}`.
#[derive(Deserialize)]
#[serde(tag = "view", rename_all = "camelCase", rename_all_fields = "camelCase")]
pub enum Query {
    // The cluster.
    Status,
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
            // Stacks, services and tasks.

            // Containers.

            // Actions and charts.

            // Nodes and other resources.
        }
    }
}
