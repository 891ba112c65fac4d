//! Selects the containers that a command operates on, and applies an action to them.

use api::node::Container;
use clap::Args;
use client::projects::containers;
use compose::DryRunStep;

use super::project::ProjectArgs;
use crate::client::{Client, DaemonTarget};
use crate::error::{Error, Result};
use crate::output::{dry_run, progress};

/// Arguments of commands that take only a list of services.
#[derive(Debug, Args)]
pub struct ServiceNames {
    /// Service names (default: all)
    pub services: Vec<String>,
}

/// Selects one container of a service.
#[derive(Debug, Args)]
pub struct ContainerSelector {
    /// Number of the replica, for a service that has several
    #[arg(long, default_value_t = 0, hide_default_value = true, value_name = "NUMBER")]
    pub index: u32,
}

/// Returns the containers of the named services, sorted by name.
///
/// # Errors
/// Fails if a named service has no containers and is not in the Compose file.
pub async fn containers_of_services(
    client: &mut Client,
    project: &ProjectArgs,
    only: &[String],
    all: bool,
) -> Result<Vec<Container>> {
    let found = containers::list(client, &project.name()?, only, all).await?;
    let is_missing = |name: &&String| !found.iter().any(|container| containers::service(container) == name.as_str());
    project.require_services(only.iter().filter(is_missing))?;
    Ok(found)
}

/// Returns the first of [`containers_of_service`].
///
/// # Errors
/// Fails if no container matches.
pub async fn container_of_service(
    client: &mut Client,
    project: &ProjectArgs,
    name: &str,
    index: u32,
    all: bool,
) -> Result<Container> {
    Ok(containers_of_service(client, project, name, index, all).await?.swap_remove(0))
}

/// Returns a service's containers sorted by index, with one-off containers last. A non-zero `index` selects only that
/// container.
///
/// # Errors
/// Fails if no container matches.
pub async fn containers_of_service(
    client: &mut Client,
    project: &ProjectArgs,
    name: &str,
    index: u32,
    all: bool,
) -> Result<Vec<Container>> {
    let mut found = containers_of_services(client, project, &[name.to_owned()], all).await?;
    found.retain(|container| {
        !containers::is_step(container) && (index == 0 || containers::replica_index(container) == index)
    });
    found.sort_by_key(|container| (containers::is_one_off(container), containers::replica_index(container)));

    if found.is_empty() {
        let what = match (index, all) {
            (0, true) => "has no container".to_owned(),
            (0, false) => "is not running".to_owned(),
            _ => format!("is not running container #{index}"),
        };
        return Err(Error::Precondition(format!("service {name:?} {what}")));
    }
    Ok(found)
}

/// Calls `action` with the ID of each container. Prints the status text `done` (such as `Paused`) after each success,
/// and the error after each failure. A dry run only prints the steps.
pub async fn for_each_container<F>(
    host: &DaemonTarget,
    client: &mut Client,
    containers: Vec<Container>,
    done: &'static str,
    mut action: F,
) -> Result<()>
where
    F: AsyncFnMut(&mut Client, String) -> Result<()>,
{
    if host.dry_run {
        dry_run::print(containers.into_iter().map(|container| DryRunStep::new("Container", container.name, done)));
        return Ok(());
    }

    let mut failures = 0;
    for container in containers {
        match action(client, container.id).await {
            Ok(()) => progress::done("Container", &container.name, done),
            Err(error) => {
                failures += 1;
                eprintln!("orca: {}: {error}", container.name);
            }
        }
    }
    if failures == 0 { Ok(()) } else { Err(Error::Exit(1)) }
}
