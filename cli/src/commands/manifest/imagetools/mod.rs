//! `orca buildx imagetools create|inspect`.

mod create;
mod inspect;

use clap::Subcommand;
use oci::Digest;
use oci::manifest::Descriptor;
use registry::{Document, RemoteRef};
use serde::Deserialize;
use serde_json::Value;

use crate::client::DaemonTarget;
use crate::error::{Error, Result};

/// Subcommands of `orca buildx imagetools`.
#[derive(Debug, Subcommand)]
pub enum ImagetoolsCommand {
    /// Create an image in a registry from other images
    Create(create::CombineArgs),
    /// Show an image as its registry stores it
    Inspect(inspect::ShowArgs),
}

/// Runs an `orca buildx imagetools` subcommand.
pub async fn run(host: &DaemonTarget, command: ImagetoolsCommand) -> Result<()> {
    match command {
        ImagetoolsCommand::Create(args) => create::create(host, args).await,
        ImagetoolsCommand::Inspect(args) => inspect::inspect(host, args).await,
    }
}

/// An entry of an index.
struct Child {
    descriptor: Descriptor,
    /// The descriptor as an object with all its fields, such as the version of Windows.
    json: Value,
}

impl Child {
    fn parse(json: Value) -> Result<Child> {
        let object: serde_json::Map<String, Value> = serde_json::from_value(json).map_err(invalid)?;
        let json = Value::Object(object);
        Ok(Child { descriptor: Descriptor::deserialize(&json).map_err(invalid)?, json })
    }
}

/// Returns the entries of an index. A manifest has none.
fn children(document: &Document) -> Result<Vec<Child>> {
    let json: Value = serde_json::from_slice(&document.bytes).map_err(invalid)?;
    let listed = json["manifests"].as_array().filter(|_| document.descriptor.is_index());
    listed.into_iter().flatten().cloned().map(Child::parse).collect()
}

fn at_digest(location: &RemoteRef, digest: Digest) -> RemoteRef {
    RemoteRef { reference: location.reference.at_digest(digest), credentials: location.credentials.clone() }
}

fn invalid(error: serde_json::Error) -> Error {
    Error::Registry(format!("invalid manifest, config or descriptor: {error}"))
}
