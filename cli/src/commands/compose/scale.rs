//! `orca compose scale`.

use clap::Args;
use compose::create::{self, CreateOptions};

use super::create::parse_scale;
use super::interrupt::unless_interrupted;
use super::project::ProjectArgs;
use crate::client::{Client, DaemonTarget};
use crate::error::Result;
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
    let options =
        CreateOptions { services: &services, no_deps: args.no_deps, scale: &args.scale, ..CreateOptions::default() };
    let stack =
        compose::up::stack(&loaded, &options, host.dry_run, async || Client::connect_or_start(host).await).await?;

    let mut client = Client::connect_or_start(host).await?;
    let session = reporter::session(&client);
    if host.dry_run {
        return Ok(create::dry_run(&session, &loaded, stack, &options).await?);
    }

    let deployment = create::create(&mut client, &loaded, stack, &options).await?;
    unless_interrupted(deployment.create_and_start(&session, false)).await
}
