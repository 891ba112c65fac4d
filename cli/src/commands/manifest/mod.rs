//! `orca manifest create|annotate|inspect|push|rm`: manages multi-platform images in registries. The CLI contacts the
//! registries directly and pulls nothing to the node.

mod annotate;
mod create;
pub mod imagetools;
mod inspect;
mod list;
mod push;
mod remove;
mod store;

use clap::Subcommand;
use oci::Reference;
use oci::manifest::Descriptor;
use registry::{Document, Registries, RemoteRef};

use crate::client::DaemonTarget;
use crate::commands::image::with_cluster_registry;
use crate::error::{Error, Result};
use crate::registry::remote::InsecureArgs;
use annotate::{AnnotateArgs, annotate};
use create::{CreateArgs, create};
use inspect::{InspectArgs, inspect};
use list::{Entry, ManifestDescriptor, ManifestList, Platform};
use push::{PushArgs, push};
use remove::{RemoveArgs, remove};

/// Subcommands of `orca manifest`.
#[derive(Debug, Subcommand)]
pub enum ManifestCommand {
    /// Start a local manifest list, to annotate and push later
    Create(CreateArgs),
    /// Add platform information to a manifest in a local manifest list
    Annotate(AnnotateArgs),
    /// Print a manifest or a manifest list
    Inspect(InspectArgs),
    /// Push a manifest list and its manifests to a repository
    Push(PushArgs),
    /// Remove local manifest lists
    Rm(RemoveArgs),
}

/// Runs an `orca manifest` subcommand.
pub async fn run(host: &DaemonTarget, command: ManifestCommand) -> Result<()> {
    match command {
        ManifestCommand::Create(args) => create(host, args).await,
        ManifestCommand::Annotate(args) => annotate(args),
        ManifestCommand::Inspect(args) => inspect(host, args).await,
        ManifestCommand::Push(args) => push(host, args).await,
        ManifestCommand::Rm(args) => remove(&args),
    }
}

fn load_list(name: &Reference) -> Result<ManifestList> {
    store::read(name)?.ok_or_else(|| Error::NotFound { kind: "manifest list", name: name.familiar() })
}

async fn entry(registries: &Registries, location: &RemoteRef) -> Result<Entry> {
    let document = registries.manifest(location).await?;
    let reference = location.reference.to_string();
    if document.descriptor.is_index() {
        return Err(Error::Usage(format!("{reference} is a manifest list: name the manifests in it by digest")));
    }
    let config = registries.document(location, &config_of(&reference, &document)?).await?;
    // If the config is not an image config, the platform stays empty until `annotate` sets it.
    let platform: Platform = serde_json::from_slice(&config).unwrap_or_default();
    let Descriptor { media_type, digest, size, .. } = document.descriptor;
    Ok(Entry { reference, descriptor: ManifestDescriptor { media_type, size, digest, platform } })
}

fn config_of(name: &str, document: &Document) -> Result<Descriptor> {
    let manifest = oci::manifest::Manifest::parse(name, &document.bytes);
    Ok(manifest.map_err(|error| Error::Registry(error.to_string()))?.config)
}

/// Like [`InsecureArgs::registries`], but the returned registry client can also reach the cluster's built-in registry.
async fn connect(host: &DaemonTarget, insecure: &InsecureArgs, names: &[&Reference]) -> Result<Registries> {
    with_cluster_registry(host, insecure.registries(names), names).await
}
