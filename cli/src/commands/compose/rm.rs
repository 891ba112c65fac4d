//! `orca compose rm`: removes stopped services and their containers.

use api::control::RemoveStackRequest;
use api::control::plan_request::Change;
use clap::Args;
use compose::{DryRunStep, containers, down, lifecycle};
use docker_api::convert::summary;

use super::project::ProjectArgs;
use super::select;
use crate::client::{Client, DaemonTarget};
use crate::error::Result;
use crate::output::{dry_run, format, reporter, terminal};

/// Arguments of `orca compose rm`.
#[derive(Debug, Args)]
pub struct RemoveArgs {
    /// Don't ask to confirm removal
    #[arg(short, long)]
    force: bool,
    /// Stop the containers, if required, before removing
    #[arg(short, long)]
    stop: bool,
    /// Remove any anonymous volumes attached to the containers
    #[arg(short, long)]
    volumes: bool,
    /// Services to remove (default: all)
    services: Vec<String>,
}

/// Removes services that have no running container. A later `up` recreates them.
pub async fn remove(host: &DaemonTarget, project: &ProjectArgs, args: RemoveArgs) -> Result<()> {
    let name = project.name()?;
    let mut client = Client::connect(host).await?;
    let session = reporter::session(&client);
    if args.stop {
        lifecycle::stop_services(&session, &name, &args.services, host.dry_run).await?;
    }
    let mut containers = select::containers_of_services(&mut client, project, &args.services, true).await?;
    containers.retain(|container| container.task.is_some());
    let mut keys: Vec<String> = containers.iter().map(|container| containers::service(container).to_owned()).collect();
    keys.sort_unstable();
    keys.dedup();
    let would_run = |container| summary::is_up(container) && !(host.dry_run && args.stop);
    keys.retain(|key| {
        !containers.iter().any(|container| containers::service(container) == key && would_run(container))
    });
    if keys.is_empty() {
        eprintln!("No stopped containers");
        return Ok(());
    }
    if host.dry_run {
        let anonymous = match args.volumes {
            true => down::anonymous_volumes(&session, &name, &keys).await?,
            false => Vec::new(),
        };
        let request = RemoveStackRequest { stack: name, services: keys };
        let steps = compose::dry_run::steps(&session, Change::RemoveStack(request)).await?;
        // Omit the stop steps: without `--stop` the containers are already stopped, and with it those steps were
        // printed above.
        dry_run::print(steps.into_iter().filter(|step| !step.is_stop()));
        dry_run::print(anonymous.into_iter().map(|volume| DryRunStep::new("Volume", volume, "Removed")));
        return Ok(());
    }
    let to_remove = containers.iter().filter(|container| !containers::is_step(container));
    let to_remove = to_remove.filter(|container| keys.iter().any(|key| key == containers::service(container)));
    let names: Vec<&str> = to_remove.map(|container| container.name.as_str()).collect();
    let question = format!("Going to remove {}", names.join(", "));
    if args.force {
        format::write(&(question + "\n"))?;
    } else if !terminal::confirm(&question)? {
        return Ok(());
    }
    let anonymous = match args.volumes {
        true => down::anonymous_volumes(&session, &name, &keys).await?,
        false => Vec::new(),
    };
    down::remove_services(&session, &name, &keys).await?;
    Ok(down::remove_anonymous(&session, anonymous).await?)
}
