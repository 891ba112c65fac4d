//! The `orca secret rm` and `orca config rm` commands.

use api::control::{RemoveConfigRequest, RemoveSecretRequest};

use super::{Kind, SecretOrConfig, combine_errors, find, list_all};
use crate::client::{Client, DaemonTarget};
use crate::error::Result;
use crate::output::format;

/// Arguments of `orca secret rm` and `orca config rm`.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// Names or IDs
    #[arg(required = true)]
    names: Vec<String>,
}

/// Removes secrets or configs that no service uses, and prints their names as they were given.
pub async fn remove(host: &DaemonTarget, kind: Kind, args: Args) -> Result<()> {
    let mut client = Client::connect(host).await?;
    let all = list_all(&mut client, kind).await?;
    let mut failed = Vec::new();
    for name in &args.names {
        let removed = match find(kind, &all, name) {
            Ok(content) => remove_one(&mut client, kind, content).await,
            Err(error) => Err(error),
        };
        match removed {
            Ok(()) => format::write(&format!("{name}\n"))?,
            Err(error) => failed.push(error.to_string()),
        }
    }
    combine_errors(failed)
}

async fn remove_one(client: &mut Client, kind: Kind, content: &SecretOrConfig) -> Result<()> {
    let id = content.id.clone();
    let expected_version = content.meta.version;
    match kind {
        Kind::Secret => {
            client.control.remove_secret(RemoveSecretRequest { secret: id, expected_version }).await.map(drop)?
        }
        Kind::Config => {
            client.control.remove_config(RemoveConfigRequest { config: id, expected_version }).await.map(drop)?
        }
    }
    Ok(())
}
