//! The `orca rm` command.

use std::collections::BTreeSet;

use api::node::{Container, RemoveContainerRequest, RemoveLinkRequest};
use clap::Args;
use client::containers::compose_owned;
use futures::stream::{self, StreamExt};

use super::batch::{MAX_CONCURRENT, inspect, report_results};
use crate::client::{Client, DaemonTarget};
use crate::error::{Error, Result};

/// Arguments of `orca rm`.
#[derive(Debug, Args)]
pub struct RemoveArgs {
    /// Force the removal of a running container (uses SIGKILL)
    #[arg(short, long)]
    force: bool,
    /// Remove the specified link, given as CONTAINER/ALIAS
    #[arg(short, long)]
    link: bool,
    /// Remove anonymous volumes associated with the container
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
        let removals = stream::iter(&args.containers).map(|link| {
            let mut node = client.node.clone();
            async move {
                (link, node.remove_link(RemoveLinkRequest { link: link.clone() }).await.map(drop).map_err(Error::from))
            }
        });
        return report_results("remove", removals.buffered(MAX_CONCURRENT)).await;
    }

    let mut found = Vec::new();
    let mut failures = 0;
    let mut failed = |name: &str, error: Error| {
        failures += 1;
        eprintln!("orca: cannot remove {name}: {error}");
    };
    for name in &args.containers {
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
        let is_removed = removed_ids.contains(&container.id);
        (name, if is_removed { Ok(()) } else { remove_one(&mut client.clone(), container, args).await })
    });
    let removed = report_results("remove", removals.buffered(MAX_CONCURRENT)).await;
    if failures == 0 { removed } else { Err(Error::Exit(1)) }
}

async fn remove_one(client: &mut Client, container: Container, args: &RemoveArgs) -> Result<()> {
    let remove = RemoveContainerRequest { container: container.id, force: args.force, volumes: args.volumes };
    client.node.remove_container(remove).await?;
    Ok(())
}
