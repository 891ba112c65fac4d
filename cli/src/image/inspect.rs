//! `orca image inspect`, which prints Docker's JSON format.

use std::collections::BTreeSet;

use ::image::Reference;
use ::image::manifest::{ImageConfig, Manifest, Platform};
use ::registry::{InsecureRegistry, RemoteRef};
use api::node::{Image, InspectImageRequest};
use clap::Args;
use model::Timestamp;
use serde_json::{Map, Value as Json, json};

use super::copy::with_cluster_registry;
use crate::client::{Client, DaemonTarget};
use crate::error::{Error, Result};
use crate::{inspect, registry};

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
        let platform = args.platform.unwrap_or_else(Platform::host);
        return inspect::print_all(args.format.as_deref(), &args.images, async |name| {
            inspect_remote(host, name, &platform, args.insecure).await
        })
        .await;
    }
    let mut client = Client::connect(host).await?;
    inspect::print_all(args.format.as_deref(), &args.images, async |name| {
        let image = find(&mut client, name).await?;
        check_platform(&image, name, args.platform.as_ref())?;
        Ok(image)
    })
    .await
}

/// Verifies that a local image, which has a single platform, matches the requested platform.
fn check_platform(image: &Json, name: &str, wanted: Option<&Platform>) -> Result<()> {
    let Some(wanted) = wanted else { return Ok(()) };
    let part = |key: &str| image.get(key).and_then(Json::as_str).unwrap_or_default();
    let variant = wanted.variant.as_deref().unwrap_or_default();
    let is_match = (part("Os"), part("Architecture")) == (wanted.os.as_str(), wanted.architecture.as_str())
        && (variant.is_empty() || variant == part("Variant"));
    if is_match {
        return Ok(());
    }
    let has = format!("{}/{}", part("Os"), part("Architecture"));
    Err(Error::NotFound { kind: "image", name: format!("{name} for platform {wanted} (its platform is {has})") })
}

/// Looks up an image by name or ID and returns its Docker inspect object.
pub async fn find(client: &mut Client, name: &str) -> Result<Json> {
    let request = InspectImageRequest { image: name.to_owned() };
    Ok(describe(&client.node.inspect_image(request).await?.into_inner()))
}

/// Returns Docker's inspect object for an image in a registry. The size is that of the compressed layers.
async fn inspect_remote(host: &DaemonTarget, name: &str, platform: &Platform, insecure: bool) -> Result<Json> {
    let invalid = |error: ::image::Error| Error::Registry(error.to_string());
    let reference = name.parse::<Reference>().map_err(invalid)?.with_default_tag();
    let place = RemoteRef { credentials: registry::lookup_credentials(&reference)?, reference: reference.clone() };
    let insecure = insecure.then(|| InsecureRegistry::Host(reference.domain().to_ascii_lowercase()));
    let registries = registry::direct_client(insecure.into_iter().collect());
    let found = with_cluster_registry(host, registries, &[&reference]).await?.remote_image(&place, platform).await?;
    let manifest = Manifest::parse(name, &found.manifest.bytes).map_err(invalid)?;
    let config = ImageConfig::parse(name, &found.config).map_err(invalid)?;
    let created = config.created.as_deref().and_then(::image::parse_utc).unwrap_or_default();
    Ok(describe(&Image {
        id: manifest.config.digest.to_string(),
        references: reference.tag().map(|_| reference.familiar()).into_iter().collect(),
        digests: vec![format!("{}@{}", reference.familiar_name(), found.digest)],
        created_at: created.saturating_mul(1_000_000_000),
        size: manifest.layers.iter().map(|layer| layer.size).sum(),
        config_json: String::from_utf8_lossy(&found.config).into_owned(),
        architecture: config.architecture,
        os: config.os,
        layers: config.rootfs.diff_ids.iter().map(ToString::to_string).collect(),
        ..Image::default()
    }))
}

/// Builds Docker's inspect object for an image, with fields in Docker's order.
fn describe(image: &Image) -> Json {
    let document: Json = serde_json::from_str(&image.config_json).unwrap_or_default();
    let text = |key: &str| document.get(key).and_then(Json::as_str).unwrap_or_default();
    let last = document.get("history").and_then(Json::as_array).and_then(|history| history.last());
    let history_comment = last.and_then(|last| last.get("comment")).and_then(Json::as_str).unwrap_or_default();
    let comment = if text("comment").is_empty() { history_comment } else { text("comment") };
    let mut object = Map::new();
    let mut set = |name: &str, value: Json| {
        object.insert(name.to_owned(), value);
    };
    set("Id", json!(image.id));
    set("RepoTags", json!(image.references));
    set("RepoDigests", json!(image.digests.iter().collect::<BTreeSet<_>>()));
    set("Parent", json!(""));
    set("Comment", json!(comment));
    set("Created", json!(Timestamp(image.created_at).to_rfc3339()));
    set("DockerVersion", json!(text("docker_version")));
    set("Author", json!(text("author")));
    set("Config", document.get("config").cloned().unwrap_or_default());
    set("Architecture", json!(image.architecture));
    if !text("variant").is_empty() {
        set("Variant", json!(text("variant")));
    }
    set("Os", json!(image.os));
    set("Size", json!(image.size));
    set("GraphDriver", json!({ "Data": null, "Name": "overlay2" }));
    set("RootFS", json!({ "Type": "layers", "Layers": image.layers }));
    let tagged = match image.tagged_at {
        0 => "0001-01-01T00:00:00Z".to_owned(),
        at => Timestamp(at).to_rfc3339(),
    };
    set("Metadata", json!({ "LastTagTime": tagged }));
    Json::Object(object)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_and_order_match_docker() {
        let config = r#"{"author":"me","variant":"v8","config":{"Cmd":["sh"]},"history":[{"comment":"imported"}]}"#;
        let image = Image { id: "sha256:a".into(), config_json: config.into(), ..Default::default() };
        let object = describe(&image);
        let keys: Vec<&String> = object.as_object().unwrap().keys().collect();
        let expected = "Id RepoTags RepoDigests Parent Comment Created DockerVersion Author Config Architecture Variant Os Size \
                        GraphDriver RootFS Metadata";
        assert_eq!(keys, expected.split_whitespace().collect::<Vec<_>>());
        assert_eq!((&object["Comment"], &object["Config"]["Cmd"][0]), (&json!("imported"), &json!("sh")));
    }
}
