//! `orca diff`: lists the changes to a container's filesystem relative to its image.

use api::files::{ChangeKind, ListChangesRequest};
use clap::Args;

use crate::client::{Client, DaemonTarget, locate};
use crate::error::Result;
use crate::output::format;
use crate::output::table::printable;

/// Arguments of `orca diff`.
#[derive(Debug, Args)]
pub struct DiffArgs {
    /// Container name or ID
    container: String,
}

/// Prints one line per change, marked A (added), C (changed) or D (deleted).
pub async fn diff(host: &DaemonTarget, args: DiffArgs) -> Result<()> {
    let (mut client, container) = locate::find(&Client::connect(host).await?, &args.container).await?;
    let request = ListChangesRequest { container };
    let mut stream = client.files.list_changes(request).await?.into_inner();
    while let Some(reply) = stream.message().await? {
        let mut lines = String::new();
        for change in reply.changes {
            let letter = match change.kind() {
                ChangeKind::Modified => 'C',
                ChangeKind::Added => 'A',
                ChangeKind::Deleted => 'D',
            };
            lines.push_str(&format!("{letter} {}\n", printable(&String::from_utf8_lossy(&change.path))));
        }
        format::write(&lines)?;
    }
    Ok(())
}
