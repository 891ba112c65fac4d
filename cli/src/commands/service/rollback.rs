//! `orca service rollback|promote`.

use api::control::UpdateServiceRequest;
use client::services::{fetch_in_swarm, promote_request, rollback_request, update_unless_changed};

use super::progress::{self, Operation};
use super::wait::{WaitFlags, change_failed};
use crate::client::{Client, DaemonTarget};
use crate::error::Result;
use crate::output::format;

/// Arguments of `orca service rollback`.
#[derive(Debug, clap::Args)]
pub struct RollbackArgs {
    #[command(flatten)]
    pub wait: WaitFlags,
    /// Proceed even if a protected path would also be served without its access rules
    #[arg(long)]
    allow_public: bool,
    /// Service name or ID
    service: String,
}

/// Rolls a service back to its previous spec and waits for it to converge.
pub async fn rollback(host: &DaemonTarget, args: RollbackArgs) -> Result<()> {
    let mut client = Client::connect(host).await?;
    decide(&mut client, &args.service, Operation::Rollback, args.allow_public, &args.wait).await
}

/// Arguments of `orca service promote`.
#[derive(Debug, clap::Args)]
pub struct PromoteArgs {
    #[command(flatten)]
    pub wait: WaitFlags,
    /// Service name or ID
    service: String,
}

/// Promotes a service's canary and waits for the rolling update that follows.
pub async fn promote(host: &DaemonTarget, args: PromoteArgs) -> Result<()> {
    let mut client = Client::connect(host).await?;
    decide(&mut client, &args.service, Operation::Promote, false, &args.wait).await
}

/// Requests a rollback or a promotion of the service's current version, and waits for the service to converge.
pub async fn decide(
    client: &mut Client,
    name: &str,
    operation: Operation,
    allow_public: bool,
    wait: &WaitFlags,
) -> Result<()> {
    let service = fetch_in_swarm(client, name).await?;
    let request = if operation == Operation::Promote { promote_request(&service) } else { rollback_request(&service) };
    let request = UpdateServiceRequest { allow_public, ..request };
    let reply = update_unless_changed(client, &service, request).await.map_err(change_failed)?;

    reply.warnings.iter().for_each(|warning| crate::output::options::warn(warning));
    format::write(&format!("{name}\n"))?;
    progress::wait(client, service.id, reply.version, operation, wait).await
}
