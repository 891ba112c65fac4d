//! `orca image inspect`, which prints Docker's JSON format.

use ::registry::{InsecureRegistry, RemoteRef};
use api::node::{Image, InspectImageRequest};
use clap::Args;
use docker_types::convert;
use docker_types::types::ImageInspect;
use oci::Reference;
use oci::manifest::{ImageConfig, Manifest, Platform};
use serde_json::{Value as Json, json};

use super::copy::with_cluster_registry;
use crate::client::{Client, DaemonTarget, default_platform};
use crate::error::{Error, Result};
use crate::output::format;
use crate::registry;

/// Arguments of `orca image inspect`.
#[derive(Debug, Args)]
pub struct InspectArgs {
    /// Format output as json or with a Go template
    #[arg(short, long)]
    format: Option<String>,
    /// Require the image to match this platform: OS[/ARCHITECTURE[/VARIANT]]
    #[arg(long)]
    platform: Option<Platform>,
    /// Inspect the image in its registry without pulling it
    #[arg(long)]
    remote: bool,
    /// Allow plain HTTP or unverified TLS for the registry
    #[arg(long, requires = "remote")]
    insecure: bool,
    /// Image names or IDs
    #[arg(required = true)]
    images: Vec<String>,
}

/// Prints a JSON array with one object per image.
pub async fn inspect(host: &DaemonTarget, args: InspectArgs) -> Result<()> {
    if args.remote {
        let platform = match args.platform {
            Some(platform) => platform,
            None => default_platform(host).await,
        };
        return format::print_all(args.format.as_deref(), &args.images, async |name| {
            inspect_remote(host, name, &platform, args.insecure).await
        })
        .await;
    }

    let mut client = Client::connect(host).await?;
    format::print_all(args.format.as_deref(), &args.images, async |name| {
        let image = fetch(&mut client, name).await?;
        check_platform(&image, name, args.platform.as_ref())?;
        Ok(json!(image))
    })
    .await
}

/// Checks that a local image matches the requested platform, if any. A local image has exactly one platform.
fn check_platform(image: &ImageInspect, name: &str, wanted: Option<&Platform>) -> Result<()> {
    let Some(wanted) = wanted else { return Ok(()) };
    let variant = wanted.variant.as_deref().unwrap_or_default();
    let is_match = (&image.os, &image.architecture) == (&wanted.os, &wanted.architecture)
        && (variant.is_empty() || variant == image.variant);
    if is_match {
        return Ok(());
    }
    let has = format!("{}/{}", image.os, image.architecture);
    Err(Error::NotFound { kind: "image", name: format!("{name} for platform {wanted} (its platform is {has})") })
}

/// Looks up an image by name or ID and returns its Docker inspect object.
pub async fn find(client: &mut Client, name: &str) -> Result<Json> {
    Ok(json!(fetch(client, name).await?))
}

async fn fetch(client: &mut Client, name: &str) -> Result<ImageInspect> {
    let request = InspectImageRequest { image: name.to_owned() };
    Ok(convert::image_inspect(&client.node.inspect_image(request).await?.into_inner()))
}

/// Returns Docker's inspect object for an image in a registry. The size is that of the compressed layers.
async fn inspect_remote(host: &DaemonTarget, name: &str, platform: &Platform, insecure: bool) -> Result<Json> {
    let invalid = |error: oci::Error| Error::Registry(error.to_string());
    let reference = name.parse::<Reference>().map_err(invalid)?.with_default_tag();
    let place = RemoteRef { credentials: registry::lookup_credentials(&reference)?, reference: reference.clone() };
    let insecure = insecure.then(|| InsecureRegistry::Host(reference.domain().to_ascii_lowercase()));
    let registries = registry::direct_client(insecure.into_iter().collect());
    let found = with_cluster_registry(host, registries, &[&reference]).await?.remote_image(&place, platform).await?;
    let manifest = Manifest::parse(name, &found.manifest.bytes).map_err(invalid)?;
    let config = ImageConfig::parse(name, &found.config).map_err(invalid)?;
    let created = config.created.as_deref().and_then(model::rfc3339::parse_utc).unwrap_or_default();
    let image = Image {
        id: manifest.config.digest.to_string(),
        references: reference.tag().map(|_| reference.familiar()).into_iter().collect(),
        digests: vec![format!("{}@{}", reference.familiar_name(), found.digest)],
        created_at: created.saturating_mul(1_000_000_000),
        size: manifest.layers.iter().map(|layer| layer.size).sum(),
        config_json: json!(config).to_string(),
        architecture: config.architecture,
        os: config.os,
        layers: config.rootfs.diff_ids.iter().map(ToString::to_string).collect(),
        ..Image::default()
    };
    Ok(json!(convert::image_inspect(&image)))
}
