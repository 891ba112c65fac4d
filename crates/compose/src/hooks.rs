//! Callbacks for the steps of creating a project that the caller must perform.

use std::collections::BTreeSet;

use crate::error::{Error, Result};
use crate::project::LoadedProject;
use crate::pull::ImageOptions;
use crate::session::Session;

/// Callbacks for the steps that need the user's credentials, build contexts or terminal.
pub trait Hooks {
    /// The caller's error type. Workflows that take hooks return this type.
    type Error: From<Error> + std::fmt::Display;

    /// Returns a session on the daemon that the other callbacks use.
    fn session(&self) -> Session;

    /// Pulls the images that [`pull::plan`](crate::pull::plan) selects for the services with these keys.
    fn pull_images(
        &self,
        loaded: &LoadedProject,
        keys: &BTreeSet<&str>,
        options: ImageOptions,
    ) -> impl Future<Output = Result<(), Self::Error>>;

    /// Builds the images of the services with these keys.
    fn build_images(
        &mut self,
        loaded: &LoadedProject,
        keys: &BTreeSet<String>,
        quiet: bool,
    ) -> impl Future<Output = Result<(), Self::Error>>;

    /// Asks the user a yes-or-no question. Returns `false` if there is no user to ask.
    fn confirm(&mut self, question: &str) -> Result<bool, Self::Error>;
}
