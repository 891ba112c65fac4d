//! Selects the services and containers that a command on an existing project operates on.

use api::node::Container;
use client::projects::{ProjectState, containers};
use compose_spec::Project;

use super::graph::ServiceGraph;
use crate::error::Result;
use crate::session::Session;

/// Some or all of the services of a project.
///
/// As in Compose, a command applies only to the services that the Compose files enable, so it leaves alone the services
/// of other files and of inactive profiles. With `-p` and no `-f`, it applies to all containers of the project.
#[derive(Debug, Clone, Copy)]
pub struct Selection<'a> {
    /// The name of the project.
    pub name: &'a str,
    /// The named services. Empty means all.
    pub named: &'a [String],
    /// The Compose files, unless the project is selected only by its name.
    pub file: Option<&'a Project>,
}

impl Selection<'_> {
    /// Returns whether the Compose files enable a service. Without files, every service is enabled.
    pub fn enables(&self, service: &str) -> bool {
        self.file.is_none_or(|file| file.service(service).is_some())
    }

    /// Returns whether a service is named, or is enabled while none is named.
    pub fn selects(&self, service: &str) -> bool {
        self.enables(service) && (self.named.is_empty() || self.named.iter().any(|key| key == service))
    }

    /// Returns the enabled services and their dependencies.
    pub fn graph(&self, view: &ProjectState) -> ServiceGraph {
        self.file.map_or_else(|| ServiceGraph::deployed(view), |file| ServiceGraph::declared(file, view))
    }

    /// Returns the containers of the named services, or else of the enabled services, sorted by name. Omits one-off
    /// containers, and includes stopped containers only if `all` is set.
    pub async fn replicas(&self, session: &Session, all: bool) -> Result<Vec<Container>> {
        let mut found = containers::list(session.connection(), self.name, self.named, all).await?;
        found.retain(|container| self.enables(containers::service(container)) && !containers::is_one_off(container));
        Ok(found)
    }
}
