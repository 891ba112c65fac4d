//! `orca system stop`.

use crate::client::{Client, DaemonTarget};
use crate::error::{Error, Result};

/// Stops this node's containers and its daemon, as a shutdown of the host does.
pub async fn stop(host: &DaemonTarget) -> Result<()> {
    let mut client = Client::connect(host).await?;
    let failures = client::system::stop(&mut client).await?;
    if !failures.is_empty() {
        return Err(Error::Multiple(format!("the node did not stop cleanly:\n{}", failures.join("\n"))));
    }

    eprintln!("The node has stopped. Services and containers with a restart policy return when the daemon starts.");
    Ok(())
}
