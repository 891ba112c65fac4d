//! `orca buildx inspect`.

use clap::Args;

use crate::client::{Client, DaemonTarget};
use crate::error::{Error, Result};
use crate::output::format;

/// Arguments of `orca buildx inspect`.
#[derive(Debug, Args)]
pub struct InspectArgs {
    /// Builder name (only "default" exists)
    name: Option<String>,
}

/// Describes the default builder. Fails for any other name, or if the daemon is unreachable.
pub async fn inspect(host: &DaemonTarget, args: InspectArgs) -> Result<()> {
    if let Some(name) = args.name.filter(|name| name != "default") {
        return Err(Error::NotFound { kind: "builder", name });
    }
    let platform = oci::manifest::Platform::host();
    Client::connect(host).await?;
    format::write(&format!(
        "Name:   default\nDriver: orca\n\nNodes:\nName:      default\nEndpoint:  {}\nStatus:    running\nPlatforms: {platform}\n",
        host.address
    ))
}
