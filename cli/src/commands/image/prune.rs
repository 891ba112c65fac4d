//! The `orca image prune` command.

use clap::Args;

use crate::client::{Client, DaemonTarget};
use crate::error::Result;
use crate::output::{format, prompt};
use crate::{clock, docker_config};

/// Arguments of `orca image prune`.
#[derive(Debug, Args)]
pub struct PruneArgs {
    /// Also remove unused images that have a tag
    #[arg(short, long)]
    all: bool,
    /// Provide filter values: until=TIME, label=KEY[=VALUE], label!=KEY[=VALUE]
    #[arg(long, value_name = "FILTER")]
    filter: Vec<String>,
    /// Skip the confirmation
    #[arg(short, long)]
    force: bool,
}

/// Removes unused images.
pub async fn prune(host: &DaemonTarget, args: PruneArgs) -> Result<()> {
    let filters = docker_config::prune_filters(&args.filter, true)?;
    let resolved = clock::resolve_until(&filters)?;
    let which =
        if args.all { "all images without at least one container associated to them" } else { "all dangling images" };
    if !args.force {
        prompt::confirm_pruning("image", &format!("{which}."), &filters)?;
    }
    let mut client = Client::connect(host).await?;
    let reclaimed = prune_now(&mut client, args.all, resolved).await?;
    format::print_reclaimed(reclaimed)
}

/// Removes unused images without prompting and prints them. Returns the number of bytes reclaimed.
pub async fn prune_now(client: &mut Client, all: bool, filters: Vec<String>) -> Result<u64> {
    let reply = client::images::prune(client, all, filters).await?;
    let untagged = reply.untagged.iter().map(|name| format!("untagged: {name}"));
    let lines: Vec<String> = untagged.chain(reply.deleted.iter().map(|id| format!("deleted: {id}"))).collect();
    format::write(&format::deleted("Images", &lines))?;
    Ok(reply.reclaimed)
}
