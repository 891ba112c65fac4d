//! `orca stack rollback`.

use api::control::RollbackStackRequest;
use api::types::RollbackSecrets;
use model::Service;

use crate::client::{Client, DaemonTarget};
use crate::commands::service;
use crate::error::Result;
use crate::output::format;
use crate::output::reporter::StderrReporter;

/// Arguments of `orca stack rollback`.
#[derive(Debug, clap::Args)]
pub struct RollbackArgs {
    #[command(flatten)]
    pub wait: service::WaitFlags,
    /// Proceed even if a protected path would also be served without its access rules
    #[arg(long)]
    allow_public: bool,
    /// Proceed even if a service would start without the data that it has written
    #[arg(long)]
    allow_storage_change: bool,
    /// Also restore the secrets of a release that is older than the last one that succeeded
    #[arg(long, conflicts_with = "keep_secrets")]
    restore_secrets: bool,
    /// Keep the current values of secrets; bind-mounted project files are always restored
    #[arg(long)]
    keep_secrets: bool,
    /// Name of the stack
    stack: String,
    /// Release number from `orca stack history` (default: the last one that succeeded before the newest)
    #[arg(value_parser = clap::value_parser!(u64).range(1..))]
    release: Option<u64>,
}

/// Rolls a stack back to an earlier release and waits for the verdict.
pub async fn rollback(host: &DaemonTarget, args: RollbackArgs) -> Result<()> {
    let mut client = Client::connect(host).await?;
    let stack = args.stack.as_str();
    let secrets = match (args.restore_secrets, args.keep_secrets) {
        (true, _) => RollbackSecrets::Restore,
        (_, true) => RollbackSecrets::Keep,
        _ => RollbackSecrets::Auto,
    };
    let request = RollbackStackRequest {
        stack: stack.to_owned(),
        release: args.release.unwrap_or_default(),
        secrets: secrets.into(),
        allow_public: args.allow_public,
        allow_storage_change: args.allow_storage_change,
    };

    // A lookup that fails must not prevent a rollback.
    let plan = client::releases::plan_rollback(&client, &request).await.unwrap_or_default();
    compose::warnings::report(&StderrReporter, &plan.warnings);

    let reply = client::services::rollback_stack(&client, request).await.map_err(service::change_failed)?;
    if reply.was_undone {
        return format::write(&format!(
            "Nothing to do: release {} of {stack} failed, and was already rolled back to release {}\n",
            reply.newest, reply.release
        ));
    }

    format::write(&format!("Rolling back {stack} to release {}\n", reply.release))?;
    for name in &reply.restored_secrets {
        format::write(&format!("Restoring secret {name}\n"))?;
    }

    let is_present = |service: &Service| !service.removing && !service.retiring;
    let change = service::StackChange {
        stack,
        release: reply.newest,
        since: reply.version,
        operation: service::Operation::Rollback,
    };
    service::wait_for_stack(&mut client, change, &plan.services, is_present, &args.wait).await
}
