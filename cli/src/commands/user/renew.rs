//! `orca user renew`.

use std::time::Duration;

use api::control::RenewUserRequest;
use docker_types::convert::nanos;

use super::bundle::{Bundle, BundleArgs, parse_name};
use crate::client::{Client, DaemonTarget};
use crate::context::store::Store;
use crate::error::Result;

/// Arguments of `orca user renew`.
#[derive(Debug, clap::Args)]
pub struct RenewArgs {
    /// Name of the user
    #[arg(value_parser = parse_name)]
    name: String,
    /// How long the earlier certificates stay valid, such as 0s or 1d (default: until they expire)
    #[arg(long, value_name = "DURATION", value_parser = model::duration::parse_with_days)]
    overlap: Option<Duration>,
    #[command(flatten)]
    bundle: BundleArgs,
}

/// Writes a bundle with a new key and certificate, and prints its path.
pub async fn renew(host: &DaemonTarget, store: &Store, RenewArgs { name, overlap, bundle }: RenewArgs) -> Result<()> {
    let mut client = Client::connect(host).await?;
    let (mut bundle, certificate) = Bundle::prepare(&mut client, store, &name, bundle).await?;

    let request = RenewUserRequest { name, certificate: Some(certificate), overlap: overlap.map(nanos) };
    let reply = client::users::renew(&mut client, request).await.inspect_err(|_| bundle.discard())?;
    bundle.write(&mut client, reply).await?;
    bundle.print("Renewed", " --replace")
}
