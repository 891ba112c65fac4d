//! `orca service rm`.

use api::control::RemoveServiceRequest;
use model::Service;

use super::combine_errors;
use super::update::MAX_RETRIES;
use crate::client::services::{fetch, find, list_named};
use crate::client::{Client, DaemonTarget};
use crate::error::Result;
use crate::output::format;

/// Arguments of `orca service rm`.
#[derive(Debug, clap::Args)]
pub struct RemoveArgs {
    /// Service names or IDs
    #[arg(required = true)]
    services: Vec<String>,
}

/// Removes services.
pub async fn remove(host: &DaemonTarget, args: RemoveArgs) -> Result<()> {
    let mut client = Client::connect(host).await?;
    let services = list_named(&mut client, &args.services).await?;
    let mut failed = Vec::new();
    for name in &args.services {
        let removed = match find(&services, name) {
            Ok(service) => remove_one(&mut client, service).await,
            Err(error) => Err(error),
        };
        match removed {
            Ok(()) => format::write(&format!("{name}\n"))?,
            Err(error) => failed.push(error.to_string()),
        }
    }
    combine_errors(failed)
}

async fn remove_one(client: &mut Client, service: &Service) -> Result<()> {
    let mut expected_version = service.meta.version;
    let mut retries = 0;
    loop {
        let request = RemoveServiceRequest { service: service.id.to_string(), expected_version };
        match client.control.remove_service(request).await {
            Ok(_) => return Ok(()),
            Err(status) if status.code() == tonic::Code::Aborted && retries < MAX_RETRIES => {
                retries += 1;
                expected_version = fetch(client, &service.id.to_string()).await?.meta.version;
            }
            Err(status) => return Err(status.into()),
        }
    }
}
