//! Pins images to digests for `config --resolve-image-digests` and `--lock-image-digests`.

use compose_spec::Project;
use compose_spec::node::{Node, Value};
use oci::Reference;
use serde_json::json;

use crate::error::{Error, Result};

/// Pins every service image and image volume to its current digest in the registry. `digest_of` looks up one image.
pub async fn resolve(project: &mut Project, mut digest_of: impl AsyncFnMut(String) -> Result<String>) -> Result<()> {
    let names: Vec<String> = project.services.keys().cloned().collect();
    for (service, node) in &mut project.services {
        let service_error = |error: Error| Error::Registry(format!("service {service}: {error}"));
        if let Some(node) = node.get_mut("image") {
            pin_image(&mut digest_of, node).await.map_err(service_error)?;
        }

        for step in node.get_mut("pre_start").and_then(Node::as_list_mut).into_iter().flatten() {
            if let Some(node) = step.get_mut("image") {
                pin_image(&mut digest_of, node).await.map_err(service_error)?;
            }
        }

        for mount in node.get_mut("volumes").and_then(Node::as_list_mut).into_iter().flatten() {
            let is_image_mount = mount.get("type").and_then(Node::as_str) == Some("image");
            // The source of an image volume can be a service name, which stands for that service's image.
            let is_service = |source: &Node| {
                source.as_str().is_some_and(|name| names.iter().any(|service_name| service_name == name))
            };
            if let Some(source) = mount.get_mut("source").filter(|source| is_image_mount && !is_service(source)) {
                pin_image(&mut digest_of, source).await.map_err(service_error)?;
            }
        }
    }
    Ok(())
}

/// Rewrites an image name to its full form with tag and digest. As in Docker Compose, a name that already has a digest
/// loses its tag.
async fn pin_image(digest_of: &mut impl AsyncFnMut(String) -> Result<String>, node: &mut Node) -> Result<()> {
    let Some(name) = node.as_str().map(str::to_owned) else { return Ok(()) };
    let reference: Reference = name.parse().map_err(|error| Error::Registry(format!("{name}: {error}")))?;
    node.value = Value::String(match reference.digest() {
        Some(digest) => format!("{}@{digest}", reference.name()),
        None => {
            let digest = digest_of(name).await?;
            format!("{}@{digest}", reference.with_default_tag())
        }
    });
    Ok(())
}

/// Returns an override file that contains only the pinned images and image volumes.
pub fn lock_file(project: &Project) -> serde_json::Value {
    let is_image_mount = |mount: &&Node| mount.get("type").and_then(Node::as_str) == Some("image");
    let locked = |node: &Node| {
        let mut service = serde_json::Map::new();
        service.extend(node.get("image").and_then(Node::as_str).map(|image| ("image".to_owned(), json!(image))));
        let mounts = node.get("volumes").and_then(Node::as_list).unwrap_or_default().iter().filter(is_image_mount);
        let mounts: Vec<serde_json::Value> = mounts.map(Node::to_json).collect();
        if !mounts.is_empty() {
            service.insert("volumes".into(), mounts.into());
        }
        serde_json::Value::Object(service)
    };

    let mut services: Vec<_> = project.services.iter().map(|(name, node)| (name.clone(), locked(node))).collect();
    services.sort_by(|a, b| a.0.cmp(&b.0));
    json!({ "services": serde_json::Map::from_iter(services) })
}
