//! The `orca rm` command.

use std::collections::BTreeSet;

use clap::Args;
use client::containers::{self, compose_owned};
use futures::stream::{self, StreamExt};

use super::batch::{MAX_CONCURRENT, inspect, report_results};
use crate::client::{Client, DaemonTarget};
use crate::error::{Error, Result};

/// Arguments of `orca rm`.
#[derive(Debug, Args)]
pub struct RemoveArgs {
    /// Kill a running container first
    #[arg(short, long)]
    force: bool,
    /// Remove the specified link, given as CONTAINER/ALIAS
    #[arg(short, long)]
    link: bool,
    /// Also remove the container's anonymous volumes
    #[arg(short, long)]
    volumes: bool,
    /// Container names or IDs
    #[arg(required = true)]
    containers: Vec<String>,
}

/// Removes the named containers. Prints the name of each removed container and reports each failure.
pub async fn remove(host: &DaemonTarget, args: RemoveArgs) -> Result<()> {
    let mut client = Client::connect(host).await?;
    if args.link {
        let client = &client;
        let removals = stream::iter(&args.containers).map(|link| async move {
            (link, containers::remove_link(client, link.clone()).await.map_err(Error::from))
        });
        return report_results(Some("remove"), removals.buffered(MAX_CONCURRENT)).await;
    }

    let mut found = Vec::new();
    let mut failures = 0;
    let mut failed = |name: &str, error: Error| {
        failures += 1;
        eprintln!("orca: cannot remove {name}: {error}");
    };
    for name in &args.containers {
        if name.trim_matches('/').is_empty() {
            failed(&format!("{name:?}"), Error::Usage("container name cannot be empty".into()));
            continue;
        }

        match inspect(&mut client, name).await {
            Ok(container) => found.push((name, container)),
            // As in Docker, `rm --force` succeeds if the container does not exist.
            Err(Error::Daemon { message, missing: true, .. }) if args.force => eprintln!("orca: {message}"),
            Err(error) => failed(name, error),
        }
    }

    let containers = found.iter().map(|(_, container)| container).collect();
    let removed_ids = compose_owned::remove(&mut client, containers, args.force, args.volumes).await;
    let removed_ids = removed_ids.unwrap_or_else(|error| {
        failed("containers of Compose projects", error.into());
        BTreeSet::new()
    });
    let client = &client;
    let removed_ids = &removed_ids;
    let args = &args;
    let removals = stream::iter(found).map(|(name, container)| async move {
        if removed_ids.contains(&container.id) {
            return (name, Ok(()));
        }
        (name, containers::remove(client, container.id, args.force, args.volumes).await.map_err(Error::from))
    });
    let removed = report_results(None, removals.buffered(MAX_CONCURRENT)).await;
    if failures == 0 { removed } else { Err(Error::Exit(1)) }
}
