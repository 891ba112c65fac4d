//! `orca swarm unlock`.

use api::swarm::GetSwarmRequest;

use super::read_key;
use crate::client::{Client, DaemonTarget};
use crate::error::{Error, Result};

/// Prompts for the unlock key and unlocks the manager on this node.
pub async fn unlock(host: &DaemonTarget) -> Result<()> {
    let mut client = Client::connect(host).await?;
    // Check this first, to avoid prompting for a key that is not needed.
    if !client.swarm.get_swarm(GetSwarmRequest {}).await?.into_inner().locked {
        let message = "swarm is not locked".into();
        return Err(Error::Daemon { message, code: None, missing: false });
    }
    let key = read_key::read(None, "the unlock key", "Please enter unlock key: ")?;
    Ok(client::swarm::unlock(&mut client, &key.to_string()).await?)
}
