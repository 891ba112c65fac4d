//! `orca network rm`.

use api::control::RemoveNetworkRequest;
use api::network::RemoveRequest;
use api::types::LocalNetwork;

use crate::client::{Client, DaemonTarget};
use crate::error::{Error, Result};
use crate::output::format;

/// Arguments of `orca network rm`.
#[derive(Debug, clap::Args)]
pub struct RemoveArgs {
    /// Do not error if the network does not exist
    #[arg(short, long)]
    force: bool,
    /// Networks to remove
    #[arg(required = true)]
    networks: Vec<String>,
}

/// Removes networks and prints their names. A network that a running container uses cannot be removed.
pub async fn remove(host: &DaemonTarget, args: RemoveArgs) -> Result<()> {
    let mut client = Client::connect(host).await?;
    let mut failures = 0;
    for network in args.networks {
        match remove_one(&mut client, &network, args.force).await {
            Ok(true) => format::write(&format!("{network}\n"))?,
            Ok(false) => {}
            Err(error) => {
                failures += 1;
                eprintln!("orca: {error}");
            }
        }
    }
    if failures == 0 { Ok(()) } else { Err(Error::Exit(1)) }
}

/// Removes a local or cluster network. Returns whether it existed.
async fn remove_one(client: &mut Client, network: &str, force: bool) -> Result<bool> {
    let found = super::find_one(client, network).await.ok().filter(|network| network.stack.is_some());
    let Some(LocalNetwork { id, .. }) = found.and_then(|network| network.network) else {
        // Not a cluster network. The node removes it, or reports that it does not exist.
        let request = RemoveRequest { network: network.to_owned(), force };
        return Ok(!client.networks.remove_network(request).await?.into_inner().name.is_empty());
    };
    client.control.remove_network(RemoveNetworkRequest { network: id, wait: true }).await?;
    Ok(true)
}
