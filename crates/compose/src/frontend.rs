//! The interface through which project loading reaches the user and their Docker configuration.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use compose_spec::Project;

use crate::error::Result;
use crate::report::reporter::Reporter;

/// A program that loads projects on behalf of a user.
pub trait Frontend: Reporter + std::fmt::Debug {
    /// Returns Docker's configuration directory, which may contain plugins.
    fn config_dir(&self) -> Option<PathBuf>;

    /// Returns the user's credentials for the registry of `reference`.
    fn credentials(&self, reference: &oci::Reference) -> Result<Option<registry::Credentials>>;

    /// Fails if the user does not confirm what a project with remote files uses.
    fn confirm_project(&self, project: &Project, access: &RemoteAccess) -> Result<()>;

    /// Fails if the user does not let the remote file `from` load a path that contains `variables`.
    fn confirm_reference(&self, from: &Path, variables: &BTreeSet<String>) -> Result<()>;

    /// Fails if the user does not let a project with remote files decrypt `file` with their keys.
    fn confirm_decryption(&self, file: &Path) -> Result<()>;
}

/// What a project with remote files gets access to. All text is untrusted.
#[derive(Debug)]
pub struct RemoteAccess {
    /// The addresses of the remote files.
    pub sources: Vec<String>,
    /// The name of each variable that the project reads, and where its value comes from.
    pub variables: Vec<(String, &'static str)>,
    /// A description of each privilege and local file.
    pub privileges: Vec<String>,
}
