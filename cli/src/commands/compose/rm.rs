//! `orca compose rm`: removes the stopped containers of services.

use api::node::Container;
use clap::Args;
use client::projects::{containers, removal};
use compose::DryRunStep;
use compose::foreign::{Action, ForeignReplicas};
use compose::lifecycle::Lifecycle;

use super::project::ProjectArgs;
use super::target::Target;
use crate::client::{Client, DaemonTarget};
use crate::error::Result;
use crate::output::{dry_run, format, progress, prompt, reporter};

/// Arguments of `orca compose rm`.
#[derive(Debug, Args)]
pub struct RemoveArgs {
    /// Skip the confirmation
    #[arg(short, long)]
    force: bool,
    /// Stop running containers first
    #[arg(short, long)]
    stop: bool,
    /// Also remove the containers' anonymous volumes
    #[arg(short, long)]
    volumes: bool,
    /// Services to remove (default: all)
    services: Vec<String>,
}

/// Removes the stopped containers of services. A later `up` creates new ones.
pub async fn remove(host: &DaemonTarget, project: &ProjectArgs, args: RemoveArgs) -> Result<()> {
    let target = Target::new(project, &args.services)?;
    let session = reporter::session(&*Client::connect(host).await?);
    if args.stop {
        compose::rm::stop(&session, target.selection(), host.dry_run).await?;
    }

    let replicas = compose::rm::removable(&session, target.selection(), host.dry_run && args.stop).await?;
    let stopped: Vec<&Container> = replicas.iter().collect();
    let names: Vec<&str> = stopped.iter().map(|container| container.name.as_str()).collect();
    if names.is_empty() {
        eprintln!("No stopped containers");
        return Ok(());
    }

    let anonymous =
        if args.volumes { removal::anonymous_volumes(session.connection(), &stopped).await? } else { Vec::new() };
    if host.dry_run {
        dry_run::print(names.into_iter().map(|name| DryRunStep::new("Container", name, "Removed")));
        dry_run::print(anonymous.into_iter().map(|volume| DryRunStep::new("Volume", volume, "Removed")));
        return Ok(());
    }

    let question = format!("Going to remove {}", names.join(", "));
    if args.force {
        format::write(&(question + "\n"))?;
    } else if !prompt::confirm(&question)? {
        return Ok(());
    }

    let (foreign, stopped): (Vec<&Container>, Vec<_>) = stopped.into_iter().partition(|it| containers::is_foreign(it));
    ForeignReplicas::select(foreign, |_| true)
        .apply(Lifecycle::new(&session, &target.name), Action::Remove, false)
        .await?;
    stopped.iter().for_each(|it| progress::working("Container", &it.name, "Removing"));
    session.remove_replicas(&target.name, &stopped).await?;
    stopped.iter().for_each(|it| progress::done("Container", &it.name, "Removed"));
    Ok(removal::remove_anonymous(session.connection(), anonymous).await?)
}
