//! `action: rebuild`: rebuilds images and recreates containers when watched files change.

use std::collections::BTreeSet;

use compose::project::LoadedProject;

use crate::client::Client;
use crate::commands::compose::{build, create};
use crate::error::Result;

/// Options for rebuilds triggered by file changes.
#[derive(Debug, Clone, Copy)]
pub struct RebuildOptions {
    /// Whether to suppress build output.
    pub quiet: bool,
    /// Whether to remove the project's dangling images after a rebuild.
    pub prune: bool,
}

/// Builds the images of these services and recreates their containers.
pub async fn rebuild(
    client: &mut Client,
    loaded: &LoadedProject,
    services: &BTreeSet<String>,
    options: RebuildOptions,
) -> Result<()> {
    build::build_services(client, loaded, services, options.quiet).await?;
    let services: Vec<String> = services.iter().cloned().collect();
    create::start(client, loaded, &services, create::CreateFlags::for_rebuild(options.quiet)).await?;
    if options.prune {
        let filters = vec![format!("label=com.docker.compose.project={}", loaded.name())];
        client::images::prune(client, false, filters).await?;
    }
    Ok(())
}
