//! `orca compose scale`.

use clap::Args;
use compose::{WaitCondition, wait};

use super::interrupt::unless_interrupted;
use super::project::ProjectArgs;
use crate::client::{Client, DaemonTarget};
use crate::error::Result;
use crate::opts::ValueError;
use crate::output::reporter;

/// Arguments of `orca compose scale`.
#[derive(Debug, Args)]
pub struct ScaleArgs {
    /// Don't start the services that the named services depend on
    #[arg(long)]
    no_deps: bool,
    /// Number of containers for each service
    #[arg(required = true, value_name = "SERVICE=NUMBER", value_parser = parse_scale)]
    scale: Vec<(String, u32)>,
}

/// Sets the number of containers for each of the given services.
pub async fn scale(host: &DaemonTarget, project: &ProjectArgs, args: ScaleArgs) -> Result<()> {
    let services: Vec<String> = args.scale.iter().map(|(service, _)| service.clone()).collect();
    let loaded = project.load(&services)?;
    let stack = loaded.stack(&services, args.no_deps, &args.scale)?;
    let session = reporter::session(&*Client::connect_or_start(host).await?);
    if host.dry_run {
        return Ok(compose::scale::dry_run(&session, stack, &services).await?);
    }
    let name = stack.name.clone();
    let keys: Vec<String> = stack.services.iter().map(|service| service.key().to_owned()).collect();
    let since = compose::scale::submit(&session, stack, &services).await?;
    unless_interrupted(wait::until(&session, &name, &keys, WaitCondition::Started, since)).await
}

/// Parses `SERVICE=NUMBER`.
pub fn parse_scale(text: &str) -> Result<(String, u32), ValueError> {
    let (service, number) = text.split_once('=').ok_or("expected SERVICE=NUMBER")?;
    let number = number.parse().map_err(|_| format!("invalid number of containers {number:?}"))?;
    Ok((service.to_owned(), number))
}
