//! `orca stack rollback`.

use api::control::RollbackStackRequest;
use model::Service;

use crate::client::{Client, DaemonTarget};
use crate::commands::service;
use crate::error::Result;
use crate::output::{format, options};

/// Arguments of `orca stack rollback`.
#[derive(Debug, clap::Args)]
pub struct RollbackArgs {
    #[command(flatten)]
    pub wait: service::WaitFlags,
    /// Name of the stack
    stack: String,
    /// Release number from `orca stack history` (default: the latest earlier release that converged)
    #[arg(value_parser = clap::value_parser!(u64).range(1..))]
    release: Option<u64>,
}

/// Rolls a stack back to an earlier release and waits for it to converge.
pub async fn rollback(host: &DaemonTarget, args: RollbackArgs) -> Result<()> {
    let mut client = Client::connect(host).await?;
    let request = RollbackStackRequest { stack: args.stack.clone(), release: args.release.unwrap_or_default() };

    // A lookup that fails must not prevent a rollback.
    let plan = client::releases::plan_rollback(&client, &request).await.unwrap_or_default();
    plan.warnings.iter().for_each(|warning| options::warn(warning));

    let reply = client::services::rollback_stack(&client, request).await.map_err(service::change_failed)?;
    format::write(&format!("Rolling back {} to release {}\n", args.stack, reply.release))?;
    let is_present = |service: &Service| !service.removing && !service.retiring;

    service::wait_for_stack(
        &mut client,
        &args.stack,
        is_present,
        reply.version,
        service::Operation::Rollback,
        &args.wait,
    )
    .await
}
