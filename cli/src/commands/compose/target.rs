//! Determines the project and the services that a command on existing containers operates on.

use compose::project::LoadedProject;
use compose::provider::SelectedProviders;
use compose::{Selection, ServiceGraph};

use super::project::ProjectArgs;
use crate::error::{Error, Result};

/// A project, and the services that the user has named.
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

    /// Returns the selection that the workflows take.
    pub fn selection(&self) -> Selection<'_> {
        Selection { name: &self.name, named: &self.named, file: self.file.as_ref().map(|file| &file.project) }
    }

    /// Returns the selected provider services. Without a Compose file, no providers are known.
    pub fn providers(&self) -> Result<SelectedProviders<'_>> {
        let Some(file) = &self.file else { return Ok(SelectedProviders::default()) };
        Ok(file.select_providers(&self.named)?)
    }

    /// Fails if a named service is neither in the Compose files nor in `graph`.
    pub fn require_named(&self, graph: &ServiceGraph) -> Result<()> {
        let declares = |name: &str| self.file.as_ref().is_some_and(|file| file.project.service(name).is_some());
        match self.named.iter().find(|name| !graph.contains(name) && !declares(name)) {
            Some(name) => Err(Error::Compose(format!("no such service: {name}"))),
            None => Ok(()),
        }
    }
}
