//! `orca service rollback`.

use api::control::UpdateServiceRequest;

use super::progress::{self, Operation};
use super::update::MAX_RETRIES;
use super::wait::{WaitFlags, change_failed};
use crate::client::services::fetch;
use crate::client::{Client, DaemonTarget};
use crate::error::Result;
use crate::output::format;

/// Arguments of `orca service rollback`.
#[derive(Debug, clap::Args)]
pub struct RollbackArgs {
    #[command(flatten)]
    pub wait: WaitFlags,
    /// Service name or ID
    service: String,
}

/// Rolls a service back to its previous spec and waits for it to converge.
pub async fn rollback(host: &DaemonTarget, args: RollbackArgs) -> Result<()> {
    let mut client = Client::connect(host).await?;
    rollback_service(&mut client, &args.service, &args.wait).await
}

pub async fn rollback_service(client: &mut Client, name: &str, wait: &WaitFlags) -> Result<()> {
    decide(client, name, Operation::Rollback, wait).await
}

/// Requests a rollback or a promotion of the service's current version, and waits for the service to converge.
pub async fn decide(client: &mut Client, name: &str, operation: Operation, wait: &WaitFlags) -> Result<()> {
    let (rollback, promote) = (operation == Operation::Rollback, operation == Operation::Promote);
    let mut retries = 0;
    let mut service = fetch(client, name).await?;
    let since = loop {
        let (id, expected_version) = (service.id.to_string(), service.meta.version);
        let request = UpdateServiceRequest { service: id, spec: None, expected_version, rollback, promote };
        let status = match client.control.update_service(request).await {
            Ok(reply) => {
                let reply = reply.into_inner();
                reply.warnings.iter().for_each(|warning| crate::output::options::warn(warning));
                break reply.version;
            }
            Err(status) if status.code() == tonic::Code::Aborted && retries < MAX_RETRIES => status,
            Err(status) => return Err(change_failed(status)),
        };
        let now = fetch(client, name).await?;
        // Do not retry if the spec has changed. If another client has just rolled back, a second rollback would undo
        // that.
        if now.spec != service.spec {
            return Err(status.into());
        }
        (retries, service) = (retries + 1, now);
    };
    format::write(&format!("{name}\n"))?;
    progress::wait(client, service.id, since, operation, wait).await
}
