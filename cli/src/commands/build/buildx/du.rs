//! `orca buildx du`.

use api::image::BuildCacheEntry;
use clap::Args;

use crate::client::{Client, DaemonTarget};
use crate::commands::build::cache::{entries, from_unix_seconds, kind, table};
use crate::error::Result;
use crate::output::{format, human};

/// Arguments of `orca buildx du`.
#[derive(Debug, Args)]
pub struct UsageArgs {
    /// Show the details of each cache record
    #[arg(long)]
    verbose: bool,
}

/// Prints the disk usage of the build cache.
pub async fn usage(host: &DaemonTarget, args: UsageArgs) -> Result<()> {
    let mut client = Client::connect(host).await?;
    let entries = entries(&mut client).await?;
    let total: u64 = entries.iter().map(|entry| entry.size).sum();
    let mut text = match args.verbose {
        false => table(&entries).render(),
        true => entries.iter().map(format_verbose).collect(),
    };
    text.push_str(&format!("Reclaimable:\t{0}\nTotal:\t\t{0}\n", human::total_size(total)));
    format::write(&text)
}

fn format_verbose(entry: &BuildCacheEntry) -> String {
    let BuildCacheEntry { id, description, size, created_at, used_at, mount } = entry;
    let kind = kind(entry);
    format!(
        "ID:\t\t{id}\nCreated at:\t{}\nMutable:\t{mount}\nReclaimable:\ttrue\nShared:\t\tfalse\nSize:\t\t{}\nDescription:\t{description}\nLast used:\t{}\nType:\t\t{kind}\n\n",
        from_unix_seconds(*created_at).to_rfc3339(),
        human::size(*size),
        from_unix_seconds(*used_at).to_rfc3339()
    )
}
