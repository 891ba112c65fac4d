//! `orca system prune`.

use clap::Args;
use client::containers::PruneFilter;

use crate::client::{Client, DaemonTarget};
use crate::commands::{build, container, image, network, volume};
use crate::error::{Error, Result};
use crate::output::{format, prompt};
use crate::{clock, docker_config};

/// Arguments of `orca system prune`.
#[derive(Debug, Args)]
pub struct PruneArgs {
    /// Also remove unused images that have a tag
    #[arg(short, long)]
    all: bool,
    /// Also remove anonymous volumes
    #[arg(long)]
    volumes: bool,
    /// Provide filter values: until=TIME, label=KEY[=VALUE], label!=KEY[=VALUE]
    #[arg(long, value_name = "FILTER")]
    filter: Vec<String>,
    /// Skip the confirmation
    #[arg(short, long)]
    force: bool,
}

/// Removes unused data. Containers are removed first, because a network, volume or image cannot be pruned while a
/// container uses it.
pub async fn prune(host: &DaemonTarget, args: PruneArgs) -> Result<()> {
    // Validate all filters before removing anything.
    let is_age = |filter: &String| filter.starts_with("until=");
    if args.volumes && args.filter.iter().any(is_age) {
        let reason = "the until filter is not supported with --volumes: volumes are not pruned by age".into();
        return Err(Error::Flag { flag: "--filter", value: "until".into(), reason });
    }

    let given = docker_config::prune_filters(&args.filter, !args.volumes)?;
    let filters = clock::resolve_until(&given)?;
    // The daemon parses the filters for images and the build cache with the same code, so this validates them too.
    let containers = PruneFilter::parse(&filters)?;
    let networks = network::prune_request(&filters)?;
    let volumes = args.volumes.then(|| volume::prune_request(false, &filters)).transpose()?;
    if !args.force {
        prompt::confirm_pruning("system", &warning(&args), &given)?;
    }

    let mut client = Client::connect(host).await?;
    let mut reclaimed = container::prune::run(&mut client, &containers).await?;
    network::prune_now(&mut client, networks).await?;
    if let Some(request) = volumes {
        reclaimed += volume::prune_now(&mut client, request).await?;
    }

    // The build cache has no labels, so skip it if there is a label filter.
    if args.filter.iter().all(is_age) {
        let ages = filters.iter().filter(|filter| is_age(filter)).cloned().collect();
        reclaimed += build::prune_cache(&mut client, ages).await?;
    }

    reclaimed += image::prune_now(&mut client, args.all, filters).await?;
    format::print_reclaimed(reclaimed)
}

/// Returns the list of objects to be removed for the confirmation prompt, in Docker's wording.
fn warning(args: &PruneArgs) -> String {
    let mut lines = vec!["all stopped containers", "all networks not used by at least one container"];
    if args.volumes {
        lines.push("all anonymous volumes not used by at least one container");
    }
    lines.push(match args.all {
        true => "all images without at least one container associated to them",
        false => "all dangling images",
    });
    lines.push(if args.all { "all build cache" } else { "unused build cache" });
    lines.iter().fold(String::new(), |text, line| format!("{text}\n  - {line}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn warning_lists_objects_to_remove() {
        let args = |all, volumes| PruneArgs { all, volumes, filter: Vec::new(), force: false };
        let default = warning(&args(false, false));
        assert!(default.starts_with("\n  - all stopped containers\n  - all networks"), "{default}");
        assert!(default.ends_with("  - all dangling images\n  - unused build cache"), "{default}");
        assert!(!default.contains("volumes"), "{default}");
        let all = warning(&args(true, true));
        assert!(all.contains("  - all anonymous volumes"), "{all}");
        assert!(all.contains("  - all images without"), "{all}");
        assert!(all.ends_with("  - all build cache"), "{all}");
    }
}
