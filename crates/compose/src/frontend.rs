//! The interface through which project loading reaches the user and their Docker configuration.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use compose_spec::Project;

use crate::error::Result;
use crate::reporter::Reporter;

/// A program that loads projects on behalf of a user.
pub trait Frontend: Reporter + std::fmt::Debug {
    /// Returns Docker's configuration directory, which may contain plugins.
    fn config_dir(&self) -> Option<PathBuf>;

    /// Returns the user's credentials for the registry of `reference`.
    fn credentials(&self, reference: &oci::Reference) -> Result<Option<registry::Credentials>>;

    /// Fails if the project has remote files and the user does not confirm what it uses.
    fn confirm_project(&self, project: &Project, inputs: &Inputs) -> Result<()>;

    /// Fails if `from` is remote and the user does not let it load a path that contains `variables`.
    fn confirm_reference(&self, from: &Path, variables: &BTreeSet<String>) -> Result<()>;
}

/// The variables and files that the loader read for a project.
#[derive(Debug)]
pub struct Inputs {
    /// The names of the variables that the Compose files refer to.
    pub variables: BTreeSet<String>,
    /// The files that the Compose files refer to.
    pub files: BTreeSet<PathBuf>,
}
