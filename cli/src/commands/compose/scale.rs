//! `orca compose scale`.

use clap::Args;
use compose::create::RecreateOptions;

use super::create::{CreateFlags, parse_scale};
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
    let flags = CreateFlags::for_scale(args.scale);
    let stack = flags.stack(host, &loaded, &services, args.no_deps).await?;
    let mut client = Client::connect_or_start(host).await?;
    let recreate = RecreateOptions { services: &services, ..RecreateOptions::default() };
    if host.dry_run {
        return flags.dry_run(&mut client, &loaded, stack, true, &recreate).await;
    }
    let deployment = flags.create(&mut client, &loaded, stack, true, &recreate).await?;
    unless_interrupted(deployment.create_and_start(&reporter::session(&client), false)).await
}
