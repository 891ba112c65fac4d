//! `orca manifest create`.

use clap::Args;

use super::list::ManifestList;
use super::{entry, store};
use crate::client::DaemonTarget;
use crate::error::{Error, Result};
use crate::output::format;
use crate::registry::remote::{InsecureArgs, parse, parse_with_credentials};

/// Arguments of `orca manifest create`.
#[derive(Debug, Args)]
pub struct CreateArgs {
    /// Add to the list if it already exists
    #[arg(short, long)]
    amend: bool,
    #[command(flatten)]
    trust: InsecureArgs,
    /// Name of the manifest list
    list: String,
    /// Image manifests to add, as registry references
    #[arg(required = true)]
    manifests: Vec<String>,
}

pub async fn create(host: &DaemonTarget, args: CreateArgs) -> Result<()> {
    let name = parse(&args.list)?;
    let mut list = match (store::read(&name)?, args.amend) {
        (None, _) => ManifestList::new(name.to_string()),
        (Some(list), true) => list,
        (Some(_), false) => {
            return Err(Error::Usage("refusing to amend an existing manifest list with no --amend flag".into()));
        }
    };

    for manifest in &args.manifests {
        let location = parse_with_credentials(manifest)?;
        let registries = super::connect(host, &args.trust, &[&location.reference]).await?;
        list.add(entry(&registries, &location).await?);
    }

    store::write(&name, &list)?;
    format::write(&format!("Created manifest list {name}\n"))
}
