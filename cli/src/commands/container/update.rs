//! The `orca update` command.

use api::node::UpdateContainerRequest;
use clap::Args;
use docker_types::parse;
use docker_types::types::RestartPolicy;
use model::Limits;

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
    /// Restart policy to apply when a container exits: no, always, unless-stopped, on-failure[:max]
    #[arg(long, value_name = "POLICY", value_parser = flags::restart)]
    restart: Option<RestartPolicy>,
    /// Container names or IDs
    #[arg(required = true)]
    containers: Vec<String>,
}

/// Updates the resource limits and restart policy of containers. A value of 0 removes a limit.
pub async fn update(host: &DaemonTarget, args: UpdateArgs) -> Result<()> {
    let limits = args.limits.changes();
    let memory_reservation = args.limits.memory_reservation;
    let restart =
        args.restart.as_ref().filter(|policy| !policy.name.is_empty()).map(parse::restart_policy).transpose()?;
    if limits == Limits::default() && memory_reservation.is_none() && args.restart.is_none() {
        return Err(Error::Unsupported {
            what: "an update without changes".into(),
            instead: "you must provide one or more flags when using this command".into(),
        });
    }

    for_each_container(host, &args.containers, "update", 1, async |client, container| {
        let request = UpdateContainerRequest {
            container: container.id,
            limits: Some(limits.clone().into()),
            memory_reservation,
            restart: restart.clone().map(Into::into),
        };
        let reply = client.node.update_container(request).await?.into_inner();
        reply.warnings.iter().for_each(|warning| crate::output::options::warn(warning));
        Ok(())
    })
    .await
}
