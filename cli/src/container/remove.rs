//! The `orca rm` command.

use std::collections::BTreeSet;

use api::node::{Container, ListContainersRequest, RemoveContainerRequest};
use clap::Args;
use futures::stream::{self, StreamExt};

use super::lifecycle::{AT_ONCE, inspect, tell};
use super::projects;
use crate::client::{Client, Host};
use crate::error::{Error, Result};
use crate::output::human::is_up;
use crate::service;

/// Arguments of `orca rm`.
#[derive(Debug, Args)]
pub struct RemoveArgs {
    /// Force the removal of a running container (uses SIGKILL)
    #[arg(short, long)]
    force: bool,
    /// Remove anonymous volumes associated with the container
    #[arg(short, long)]
    volumes: bool,
    /// Container names or IDs
    #[arg(required = true)]
    containers: Vec<String>,
}

/// Removes the named containers. Prints the name of each removed container and reports each failure.
pub async fn remove(host: &Host, args: RemoveArgs) -> Result<()> {
    let mut client = Client::connect(host).await?;
    let (mut found, mut failures) = (Vec::new(), 0);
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
    let gone = with_services(&mut client, found.iter().map(|(_, container)| container), &args).await;
    let gone = gone.unwrap_or_else(|error| {
        failed("containers of Compose projects", error);
        BTreeSet::new()
    });
    let (client, gone, args) = (&client, &gone, &args);
    let removals = stream::iter(found).map(|(name, container)| async move {
        let is_gone = gone.contains(&container.id);
        (name, if is_gone { Ok(()) } else { by_itself(&mut client.clone(), container, args).await })
    });
    let removed = tell("remove", removals.buffered(AT_ONCE)).await;
    if failures == 0 { removed } else { Err(Error::Exit(1)) }
}

/// Removes each Compose service whose containers are all in `named`, together with those containers. Returns the IDs of
/// the removed containers.
async fn with_services<'a>(
    client: &mut Client,
    named: impl Iterator<Item = &'a Container>,
    args: &RemoveArgs,
) -> Result<BTreeSet<String>> {
    let may_go = |container: &&Container| projects::refuse(container).is_some() && (args.force || !is_up(container));
    let ids: BTreeSet<&str> = named.filter(may_go).map(|container| container.id.as_str()).collect();
    if ids.is_empty() {
        return Ok(BTreeSet::new());
    }
    let request = ListContainersRequest { all: true, ..ListContainersRequest::default() };
    let containers = client.node.list_containers(request).await?.into_inner().containers;
    let services = service::all(client, None).await?;
    let whole = projects::whole(&services, &containers, |container| ids.contains(container.id.as_str()));
    projects::remove(client, &whole, args.volumes).await?;
    Ok(whole.into_iter().flat_map(|(_, containers)| containers).map(|container| container.id.clone()).collect())
}

async fn by_itself(client: &mut Client, container: Container, args: &RemoveArgs) -> Result<()> {
    // Without `--force`, let the node reject a running container with its own error.
    if let Some(refusal) = projects::refuse(&container).filter(|_| args.force || !is_up(&container)) {
        return Err(refusal);
    }
    let remove = RemoveContainerRequest { container: container.id, force: args.force, volumes: args.volumes };
    client.node.remove_container(remove).await?;
    Ok(())
}
