//! Determines the project and the services that a command on existing containers operates on.

use api::node::Container;
use client::projects::{ProjectState, containers};
use compose::{ServiceGraph, Session};

use super::project::{LoadedProject, ProjectArgs};
use crate::error::{Error, Result};

/// A project, and the services that the user has named.
///
/// As in Compose, a command applies only to the services that the Compose files enable, so it leaves alone the services
/// of other files and of inactive profiles. With `-p` and no `-f`, it applies to all containers of the project.
#[derive(Debug)]
pub struct Target {
    pub name: String,
    /// The named services. Empty means all.
    pub named: Vec<String>,
    /// The Compose files, reduced to the named services and their dependencies.
    pub file: Option<LoadedProject>,
}

impl Target {
    /// Loads the Compose files, unless the project is selected only by its name.
    ///
    /// # Errors
    /// Fails if the files are invalid or do not define a named service.
    pub fn new(project: &ProjectArgs, named: &[String]) -> Result<Self> {
        let (name, file) = project.name_and_file(named)?;
        let named = file.as_ref().map_or_else(|| named.to_vec(), |file| file.project.expand(named));
        Ok(Self { name, named, file })
    }

    /// Like [`new`](Self::new), but keeps all enabled services, so that the dependents of the named ones are known.
    pub fn with_dependents(project: &ProjectArgs, named: &[String]) -> Result<Self> {
        let selected = Self::new(project, named)?;
        let (Some(file), false) = (&selected.file, named.is_empty()) else { return Ok(selected) };
        // Naming a service has activated its profiles.
        let (_, file) = project.with_profiles(&file.project.profiles).name_and_file(&[])?;
        Ok(Self { file, ..selected })
    }

    /// Returns whether the Compose files enable a service. Without files, every service is enabled.
    pub fn enables(&self, service: &str) -> bool {
        self.file.as_ref().is_none_or(|file| file.project.service(service).is_some())
    }

    /// Returns whether a service is named, or is enabled while none is named.
    pub fn selects(&self, service: &str) -> bool {
        self.enables(service) && (self.named.is_empty() || self.named.iter().any(|key| key == service))
    }

    /// Returns the enabled services and their dependencies.
    pub fn graph(&self, view: &ProjectState) -> ServiceGraph {
        self.file
            .as_ref()
            .map_or_else(|| ServiceGraph::deployed(view), |file| ServiceGraph::declared(&file.project, view))
    }

    /// Fails if a named service is neither in the Compose files nor in `graph`.
    pub fn require_named(&self, graph: &ServiceGraph) -> Result<()> {
        let declares = |name: &str| self.file.as_ref().is_some_and(|file| file.project.service(name).is_some());
        match self.named.iter().find(|name| !graph.contains(name) && !declares(name)) {
            Some(name) => Err(Error::Compose(format!("no such service: {name}"))),
            None => Ok(()),
        }
    }

    /// Returns the containers of the named services, or else of the enabled services, sorted by name. Omits one-off
    /// containers, and includes stopped containers only if `all` is set.
    pub async fn replicas(&self, session: &Session, all: bool) -> Result<Vec<Container>> {
        let mut found = containers::list(session.connection(), &self.name, &self.named, all).await?;
        found.retain(|container| self.enables(containers::service(container)) && !containers::is_one_off(container));
        Ok(found)
    }
}
