//! The `orca update` command.

use api::node::UpdateContainerRequest;
use clap::Args;
use docker_types::container::container_update;
use docker_types::types::RestartPolicy;

use super::batch::for_each_container;
use super::limits::LimitArgs;
use crate::client::DaemonTarget;
use crate::error::{Error, Result};
use crate::opts::flags;

/// Arguments of `orca update`.
#[derive(Debug, Args)]
pub struct UpdateArgs {
    #[command(flatten)]
    limits: LimitArgs,
    /// When to restart the container after it exits: no, always, unless-stopped, on-failure[:max]
    #[arg(long, value_name = "POLICY", value_parser = flags::restart)]
    restart: Option<RestartPolicy>,
    /// Container names or IDs
    #[arg(required = true)]
    containers: Vec<String>,
}

/// Updates the resource limits and restart policy of containers. A value of 0 removes a limit.
pub async fn update(host: &DaemonTarget, args: UpdateArgs) -> Result<()> {
    if args.limits == LimitArgs::default() && args.restart.is_none() {
        return Err(Error::Unsupported {
            what: "an update without changes".into(),
            instead: "you must provide one or more flags when using this command".into(),
        });
    }

    let restart = args.restart.unwrap_or_default();
    // The converter warns only about settings for which `update` has no flag.
    let mut change = container_update(String::new(), args.limits.resources(), &restart, &mut Vec::new())?;
    args.limits.remove_zero_limits(&mut change);

    for_each_container(host, &args.containers, "update", 1, async |client, container| {
        let request = UpdateContainerRequest { container: container.id, ..change.clone() };
        let warnings = client::containers::update(client, request).await?;
        warnings.iter().for_each(|warning| crate::output::options::warn(warning));
        Ok(())
    })
    .await
}
