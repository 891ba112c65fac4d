//! `orca swarm unlock|unlock-key`.

use api::control::UnlockKeyChange;
use api::swarm::GetSwarmRequest;

use super::read_key;
use crate::client::{Client, DaemonTarget};
use crate::error::{Error, Result};
use crate::output::format;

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

/// Arguments of `orca swarm unlock-key`.
#[derive(Debug, clap::Args)]
pub struct KeyArgs {
    /// Only display the key
    #[arg(short, long)]
    quiet: bool,
    /// Rotate unlock key; managers that are stopped during the rotation still need the previous key
    #[arg(long)]
    rotate: bool,
}

/// Prints the unlock key, after rotating it if requested.
pub async fn unlock_key(host: &DaemonTarget, args: KeyArgs) -> Result<()> {
    let mut client = Client::connect(host).await?;
    let change = if args.rotate { UnlockKeyChange::Rotate } else { UnlockKeyChange::Keep };
    let key = client::swarm::change_key(&mut client, change).await?;
    if key.is_empty() {
        let message = "no unlock key is set: enable autolock with `orca swarm update --autolock`".into();
        return Err(Error::Daemon { message, code: None, missing: false });
    }

    if args.quiet {
        return format::write(&format!("{key}\n"));
    }

    let rotated = if args.rotate { "Successfully rotated manager unlock key.\n\n" } else { "" };
    format::write(&format!("{rotated}{}", instructions(&key)))
}

/// Returns Docker's instructions for using and storing the unlock key.
pub fn instructions(key: &str) -> String {
    format!(
        "To unlock a swarm manager after it restarts, run the `orca swarm unlock`\ncommand and provide the following key:\n\n    {key}\n\n\
         Remember to store this key in a password manager, since without it you\nwill not be able to restart the manager.\n"
    )
}
