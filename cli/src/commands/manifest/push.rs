//! `orca manifest push`.

use ::registry::{CopyEndpoint, Document};
use clap::Args;
use oci::Digest;
use oci::manifest::Descriptor;
use oci::reference::CLUSTER_DOMAIN;

use super::{load_list, store};
use crate::client::{Client, DaemonTarget};
use crate::error::{Error, Result};
use crate::output::format;
use crate::registry;
use crate::registry::remote::{InsecureArgs, parse, parse_with_credentials};

/// Arguments of `orca manifest push`.
#[derive(Debug, Args)]
pub struct PushArgs {
    #[command(flatten)]
    trust: InsecureArgs,
    /// Remove the local copy after pushing it
    #[arg(short, long)]
    purge: bool,
    /// Name of the manifest list
    list: String,
}

pub async fn push(host: &DaemonTarget, args: PushArgs) -> Result<()> {
    let to = parse_with_credentials(&args.list)?;
    let list = load_list(&to.reference)?;
    if let Some(incomplete) = list.missing_platform() {
        let reason = format!(
            "manifest {incomplete} has no OS or architecture: set them with \
             `orca manifest annotate --os OS --arch ARCH {} {incomplete}`",
            args.list
        );
        return Err(Error::Precondition(reason));
    }

    for entry in &list.entries {
        // Copy by digest, because the tag may have moved since the manifest was added.
        let named = parse(&entry.reference)?;
        let from = parse_with_credentials(&format!("{}@{}", named.name(), entry.descriptor.digest))?;
        let registries = super::connect(host, &args.trust, &[&from.reference, &to.reference]).await?;
        registries.copy(&CopyEndpoint::Registry(from), &CopyEndpoint::Repository(to.clone()), None).await?;
        format::write(&format!("Pushed ref {}@{}\n", to.reference.name(), entry.descriptor.digest))?;
    }

    let (media_type, index) = list.index();
    let bytes = serde_json::to_vec_pretty(&index).map_err(|error| Error::Registry(error.to_string()))?;
    let descriptor = Descriptor::new(media_type, Digest::sha256(&bytes), bytes.len() as u64);
    let digest = descriptor.digest;
    let registries = super::connect(host, &args.trust, &[&to.reference]).await?;
    registries.put_manifest(&to, &Document { bytes, descriptor }).await?;

    if to.reference.domain() == CLUSTER_DOMAIN {
        // As with `image copy`, replicate the image from the manager that received it to the other managers.
        registry::push_image(&mut Client::connect(host).await?, &to.reference.to_string(), false).await?;
    }

    if args.purge {
        store::remove(&to.reference)?;
    }
    format::write(&format!("{digest}\n"))
}
