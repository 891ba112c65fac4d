//! `orca route ca` and `orca route renew`.

use api::control::GetLocalCaRequest;
use model::{CertificateStatus, Timestamp};

use crate::client::{Client, DaemonTarget, services};
use crate::error::{Error, Result};
use crate::output::format;

/// Arguments of `orca route renew`.
#[derive(Debug, clap::Args)]
pub struct RenewArgs {
    /// Return without waiting for the certificate
    #[arg(short, long)]
    detach: bool,
    /// Host of a route, as shown by `orca route ls`
    #[arg(value_name = "HOST")]
    name: String,
}

/// Prints the root certificate of the local CA in PEM format. The routed projects of a swarm member may have their own.
pub async fn print_ca(daemon: &DaemonTarget) -> Result<()> {
    let mut client = Client::connect(daemon).await?;
    let mut roots = Vec::new();
    if let Some(mut projects) = client.project_manager().await?
        && services::list_all(&mut projects, None).await?.iter().any(model::Service::is_routed)
    {
        roots.push(projects.control.get_local_ca(GetLocalCaRequest {}).await?.into_inner().certificate);
    }

    match client.control.get_local_ca(GetLocalCaRequest {}).await {
        // A worker does not know the swarm's CA.
        Err(status) if status.code() == tonic::Code::FailedPrecondition && !roots.is_empty() => {}
        reply => roots.insert(0, reply?.into_inner().certificate),
    }
    roots.dedup();
    format::write(&roots.concat())
}

/// Requests a new certificate, and waits for the result of the first attempt.
pub async fn renew(daemon: &DaemonTarget, args: RenewArgs) -> Result<()> {
    let host = args.name.trim_end_matches('.').to_ascii_lowercase();
    let mut client = services::connect_to_owner(daemon, &host).await?;
    client::routes::renew_certificate(&mut client, &host).await?;
    if args.detach {
        return format::write(&format!("{host}\n"));
    }

    let CertificateStatus { issuer, expires_at, error, next_attempt, .. } =
        client::routes::wait_for_renewal(&mut client, &host).await?;

    let time = |at: Timestamp| at.to_utc().strftime("%Y-%m-%d %H:%M:%S UTC").to_string();
    if !error.is_empty() {
        let retry = time(next_attempt);
        return Err(Error::Renewal { host, reason: error, retry });
    }

    format::write(&format!(
        "Renewed the certificate of {host}: issued by {issuer}, valid until {}.\n",
        time(expires_at)
    ))
}
