//! `orca buildx inspect`.

use builder::frontend::BUILDKIT_VERSION;

use super::builders::NameArgs;
use crate::client::{Client, DaemonTarget};
use crate::error::Result;
use crate::output::format;

/// Describes a builder. Starts the daemon as a build would, and fails if it is unreachable.
pub async fn inspect(host: &DaemonTarget, args: NameArgs) -> Result<()> {
    let name = args.resolve(host)?;
    Client::connect_or_start(host).await?;

    format::write(&format!(
        "Name:   {name}\nDriver: orca\n\nNodes:\n\
         Name:             {name}\n\
         Endpoint:         {}\n\
         Status:           running\n\
         BuildKit version: {BUILDKIT_VERSION}\n\
         Platforms:        {}\n",
        host.address,
        oci::manifest::Platform::host()
    ))
}
