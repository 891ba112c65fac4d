//! `orca volume inspect`.

use api::node::InspectVolumeRequest;
use clap::Args;
use docker_types::convert;
use serde_json::{Value as Json, json};

use crate::client::{Client, DaemonTarget};
use crate::error::Result;
use crate::output::format;

/// Arguments of `orca volume inspect`.
#[derive(Debug, Args)]
pub struct InspectArgs {
    /// Format output using 'json' or a Go template
    #[arg(short, long)]
    format: Option<String>,
    /// Volumes to inspect
    #[arg(required = true)]
    volumes: Vec<String>,
}

/// Prints a JSON array with one object per volume, in Docker's format.
pub async fn inspect(host: &DaemonTarget, args: InspectArgs) -> Result<()> {
    let mut client = Client::connect(host).await?;
    format::print_all(args.format.as_deref(), &args.volumes, async |name| find(&mut client, name).await).await
}

/// Looks up a volume and returns its `inspect` object in Docker's format.
pub async fn find(client: &mut Client, name: &str) -> Result<Json> {
    let volume = client.node.inspect_volume(InspectVolumeRequest { volume: name.to_owned() }).await?.into_inner();
    Ok(json!(convert::volume(&volume)))
}
