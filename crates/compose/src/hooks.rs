//! Callbacks for the steps of creating a project that the caller must perform.

use std::collections::BTreeSet;

use crate::error::{Error, Result};

/// Callbacks for the steps that need the user's credentials, build contexts or terminal.
pub trait Hooks {
    /// The caller's error type. Workflows that take hooks return this type.
    type Error: From<Error>;

    /// Pulls and builds the images of the services with these keys, according to each service's pull policy.
    fn ensure_images(&mut self, keys: &BTreeSet<&str>) -> impl Future<Output = Result<(), Self::Error>>;

    /// Returns the images that [`ensure_images`](Self::ensure_images) would pull and build.
    fn pending_images(&mut self, keys: &BTreeSet<&str>) -> impl Future<Output = Result<PendingImages, Self::Error>>;

    /// Returns the ID of a local image, or `None` if the node does not have it.
    fn image_id(&mut self, image: &str) -> impl Future<Output = Result<Option<String>, Self::Error>>;

    /// Returns the cleaned paths that a local image declares as volumes, or none if the node does not have it.
    fn image_volumes(&mut self, image: &str) -> impl Future<Output = Result<Vec<String>, Self::Error>>;

    /// Asks the user a yes-or-no question. Returns `false` if there is no user to ask.
    fn confirm(&mut self, question: &str) -> Result<bool, Self::Error>;
}

/// The names of the images that must be pulled or built before containers can be created.
#[derive(Debug)]
pub struct PendingImages {
    pub to_pull: BTreeSet<String>,
    pub to_build: BTreeSet<String>,
}
