//! `orca compose start`.

use std::time::Duration;

use clap::Args;
use compose::{StateWatch, lifecycle, wait};

use super::project::ProjectArgs;
use crate::client::{Client, DaemonTarget};
use crate::error::{Error, Result};
use crate::output::reporter;

/// Arguments of `orca compose start`.
#[derive(Debug, Args)]
pub struct StartArgs {
    /// Wait for services to be running and healthy
    #[arg(long)]
    wait: bool,
    /// Maximum time to wait, in seconds
    #[arg(long, value_name = "SECONDS")]
    wait_timeout: Option<u64>,
    /// Services to start (default: all)
    services: Vec<String>,
}

/// Starts stopped or exited services, along with their dependencies.
pub async fn start(host: &DaemonTarget, project: &ProjectArgs, args: StartArgs) -> Result<()> {
    let name = project.name()?;
    let session = reporter::session(&*Client::connect(host).await?);
    let view = StateWatch::open(&session, &name).await?.next().await?;
    project.require_services(lifecycle::undeployed(&view, &args.services))?;
    let subject = lifecycle::undeployed(&view, &args.services).next().map(|service| format!("service {service:?}"));
    if let Some(subject) = subject.or_else(|| view.services.is_empty().then(|| format!("project {name:?}"))) {
        return Err(Error::NotConverged(format!("{subject} has no container to start")));
    }
    let mut keys = lifecycle::selected_keys(&view, &args.services);
    let file = project.has_file()?.then(|| project.load_all_profiles()).transpose()?;
    lifecycle::add_dependencies(&view, file.as_ref().map(|file| &file.project), &mut keys);
    if host.dry_run {
        return Ok(lifecycle::dry_run_start(&session, &view, &keys).await?);
    }
    let started = lifecycle::start(&session, &name, &keys, view.version, args.wait);
    Ok(wait::with_timeout(args.wait_timeout.map(Duration::from_secs), started).await?)
}
