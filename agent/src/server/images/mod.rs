//! Image RPCs. This file implements the image RPCs of the node service. `orca.image.v1.Images` is in [`server`], with
//! handlers in [`names`], [`save`], [`remote`], [`registry_tunnel`] and [`registry`].

mod access;
mod cluster_backup;
mod declared_volumes;
mod names;
mod registry;
mod registry_tunnel;
mod remote;
mod save;
mod server;
mod service;
mod visible;

use std::io::Read;

use api::node as wire;
use futures::StreamExt;
use image::catalog::{Removal, Writer};
use image::store::{ImageSummary, ImportOptions};
use model::event::EventType;
use model::rfc3339;
use oci::Reference;
use oci::manifest::{Platform, RunConfig};
use tonic::{Status, Streaming};

pub use crate::images::credentials;
pub use access::{ImageAccess, StoredCredentials, TenantSource};
pub use service::ImagesService;

use super::upload;
use super::{NodeService, blocking};
use crate::images::{check_lookup, is_cluster_image};
use crate::{Error, Result, clock};

fn now_seconds() -> i64 {
    clock::wall().0.div_euclid(1_000_000_000)
}

fn platform(text: Option<&str>) -> Result<Option<Platform>> {
    Ok(text.filter(|text| !text.is_empty()).map(str::parse).transpose()?)
}

pub async fn import_image(
    service: &NodeService,
    mut stream: Streaming<wire::ImportImageRequest>,
) -> Result<wire::ImportImageResponse, Status> {
    use wire::import_image_request::Part;
    let Some(Part::Header(header)) = stream.message().await?.and_then(|message| message.part) else {
        return Err(Status::invalid_argument(
            "invalid upload stream: the first message of an import must be its header",
        ));
    };

    let name = header.reference.filter(|name| !name.is_empty());
    let mut options = ImportOptions {
        name: name.map(|name| name.parse::<Reference>()).transpose().map_err(Error::from)?,
        config: RunConfig::default(),
        message: header.message,
        platform: platform(header.platform.as_deref())?,
        source: "-".into(),
        unpacker: Some(service.node().unpacker.clone()),
        now: now_seconds(),
    };

    let upload: Box<dyn Read + Send> = match header.url.as_deref().map(remote::parse_url).transpose()? {
        Some(url) => {
            options.source = ::registry::display_url(&url);
            let registries = service.node().image_sources.registries();
            Box::new(remote::download(registries, &url, &service.parts.data_dir).await?)
        }
        None => Box::new(upload::from_stream(stream, |message: wire::ImportImageRequest| match message.part? {
            Part::Chunk(chunk) => Some(chunk),
            Part::Header(_) => None,
        })),
    };

    let store = service.node().images.clone();
    let name = options.name.clone().map(|name| name.with_default_tag().familiar());
    let apply_changes = service.parts.apply_changes;
    let id = blocking("importing an image", move || {
        apply_changes(&mut options.config, &header.changes)?;
        Ok(store.import(upload, &options)?)
    })
    .await?;

    if name.is_some() {
        emit_image_event(service, "tag", &id.to_string(), name);
    }
    emit_image_event(service, "import", &id.to_string(), None);
    Ok(wire::ImportImageResponse { id: id.to_string() })
}

pub async fn load_image(
    service: &NodeService,
    mut stream: Streaming<wire::LoadImageRequest>,
) -> Result<wire::LoadImageResponse, Status> {
    use wire::load_image_request::Part;
    let Some(Part::Header(header)) = stream.message().await?.and_then(|message| message.part) else {
        return Err(Status::invalid_argument("invalid upload stream: the first message of a load must be its header"));
    };
    let platform = platform(header.platform.as_deref())?;
    let upload = upload::from_stream(stream, |message: wire::LoadImageRequest| match message.part? {
        Part::Chunk(chunk) => Some(chunk),
        Part::Header(_) => None,
    });
    let store = service.node().images.clone();
    let unpacker = service.node().unpacker.clone();
    let loaded =
        blocking("loading images", move || Ok(store.load(upload, platform.as_ref(), &unpacker, now_seconds())?))
            .await?;
    let name = |image: image::store::LoadedImage| {
        if image.names.is_empty() { vec![image.id.to_string()] } else { image.names }
    };
    for image in &loaded {
        emit_image_event(service, "load", &image.id.to_string(), None);
    }
    Ok(wire::LoadImageResponse { loaded: loaded.into_iter().flat_map(name).collect() })
}

/// Emits an image event. Its `name` attribute defaults to the image ID.
pub fn emit_image_event(service: &NodeService, action: &str, id: &str, name: Option<String>) {
    let name = name.unwrap_or_else(|| id.to_owned());
    service.node().events.record(EventType::Image, action, id, &[("name", name)]);
}

/// Lists images. There are no intermediate images, so `all` has no effect.
pub async fn list_images(
    service: &NodeService,
    request: wire::ListImagesRequest,
) -> Result<wire::ListImagesResponse, Status> {
    let wanted = request.reference.filter(|text| !text.is_empty());
    let wanted = wanted.map(|text| text.parse::<Reference>()).transpose().map_err(Error::from)?;
    let users = service.visible().image_counts();
    let visible = service.image_access.visible();
    let store = service.node().images.clone();
    let mut images = blocking("listing images", move || {
        let is_match = |names: &[String]| {
            wanted.as_ref().is_none_or(|wanted| names.iter().any(|name| matches_reference(name, wanted)))
        };
        let listed = visible.among(store.list()?).into_iter().filter(|summary| is_match(&summary.repo_tags));
        let row = |summary: ImageSummary| {
            let config_json = serde_json::json!({ "config": { "Labels": summary.outline.labels } }).to_string();
            let image = describe(summary, config_json);
            wire::Image { containers: users.get(&image.id).copied().unwrap_or_default(), ..image }
        };
        Ok(Vec::from_iter(listed.map(row)))
    })
    .await?;

    images.sort_by(|a, b| b.created_at.cmp(&a.created_at).then_with(|| a.id.cmp(&b.id)));
    Ok(wire::ListImagesResponse { images })
}

/// Returns whether `name` matches `wanted`. A reference without a tag matches every tag of its repository.
fn matches_reference(name: &str, wanted: &Reference) -> bool {
    let Ok(name) = name.parse::<Reference>() else { return false };
    name.name() == wanted.name() && wanted.tag().is_none_or(|tag| name.tag() == Some(tag))
}

pub async fn inspect_image(service: &NodeService, request: wire::InspectImageRequest) -> Result<wire::Image, Status> {
    let visible = service.image_access.visible();
    let store = service.node().images.clone();
    let read = move || {
        let name = visible.resolve(&store, request.image)?;
        let image = store.get(&name)?;
        let layer_dirs = store.lower_dirs(&image).iter().map(|dir| dir.display().to_string()).collect();
        let digest = store.root_digest(&name)?.to_string();
        let config_json =
            serde_json::to_string(&image.config).map_err(|error| oci::Error::document(image.id, error))?;

        let described = describe(store.summary(&image.id.to_string())?, config_json);
        Ok(wire::Image { layer_dirs, digest, ..visible.hide_names(described) })
    };
    Ok(blocking("reading an image", read).await?)
}

/// Maximum number of missing images looked up concurrently.
const MAX_CONCURRENT_LOOKUPS: usize = 8;

pub async fn missing_images(
    service: &NodeService,
    request: wire::MissingImagesRequest,
) -> Result<wire::MissingImagesResponse, Status> {
    let store = service.node().images.clone();
    let wanted = request.images;
    let requester = service.image_access.requester();
    let client = requester.clone();
    let absent = blocking("looking for images", move || {
        let is_absent = |text: &String| match text.parse::<Reference>().ok().as_ref().and_then(Reference::digest) {
            Some(digest) => store.by_digest(digest).is_err() && store.get(text).is_err(),
            None => check_lookup(&store, &client, text).is_err() || store.get(text).is_err(),
        };
        Ok(wanted.into_iter().filter(is_absent).collect::<Vec<String>>())
    })
    .await?;

    let check_missing = |image: String| async move {
        let store = &service.node().images;
        let found = match image.parse::<Reference>() {
            Ok(name) => {
                service.node().image_sources.missing_bytes(store, name.with_default_tag(), requester.clone()).await
            }
            Err(error) => Err(error.into()),
        };
        match found {
            Ok(bytes) => wire::MissingImage { image, bytes, error: None },
            Err(error) => wire::MissingImage { image, bytes: 0, error: Some(error.to_string()) },
        }
    };

    let images = futures::stream::iter(absent).map(check_missing).buffered(MAX_CONCURRENT_LOOKUPS).collect().await;
    Ok(wire::MissingImagesResponse { images })
}

fn describe(summary: ImageSummary, config_json: String) -> wire::Image {
    let outline = summary.outline;
    wire::Image {
        id: summary.id.to_string(),
        references: summary.repo_tags,
        digests: summary.repo_digests,
        created_at: rfc3339::parse(outline.created.as_bytes()).unwrap_or_default().0,
        size: summary.size,
        architecture: outline.architecture.clone(),
        os: outline.os.clone(),
        config_json,
        tagged_at: summary.tagged.saturating_mul(1_000_000_000),
        layer_sizes: summary.layer_sizes,
        layers: outline.diff_ids.iter().map(ToString::to_string).collect(),
        containers: 0,
        layer_dirs: Vec::new(),
        digest: String::new(),
    }
}

/// Removes an image following Docker's rules, and deletes content that is no longer referenced.
pub async fn remove_image(
    service: &NodeService,
    request: wire::RemoveImageRequest,
) -> Result<wire::RemoveImageResponse, Status> {
    let writer = service.image_access.writer();
    let is_admin = writer == Writer::Admin;
    if !is_admin {
        let name = request.image.parse::<Reference>().map_err(Error::from)?;
        service.image_access.check_write(&name).await?;
    }

    // A deployer's tag may be the last name of an image that another stack needs.
    let force = request.force && is_admin;
    let wanted = platform(request.platform.as_deref())?;
    let node = service.node().clone();
    let removals = blocking("removing an image", move || {
        let store = &node.images;
        if let Some(wanted) = wanted {
            store.check_platform(&request.image, &wanted)?;
        }
        Ok(store.remove_as(writer, &request.image, force, || node.containers.image_users())?)
    })
    .await?;

    for removal in &removals {
        match removal {
            Removal::Untagged(name, id) => {
                emit_image_event(service, "untag", &id.to_string(), None);
                // A cluster registry tag is removed on all managers.
                if let Some(name) = name.parse().ok().filter(is_cluster_image) {
                    service.node().image_sources.remove_cluster_tag(&service.node().images, &name, writer).await;
                }
            }
            Removal::Deleted(id) => emit_image_event(service, "delete", &id.to_string(), None),
        }
    }

    let mut reply = wire::RemoveImageResponse::default();
    for removal in removals {
        match removal {
            Removal::Untagged(name, _) => reply.untagged.push(name),
            Removal::Deleted(id) => reply.deleted.push(id.to_string()),
        }
    }
    Ok(reply)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repository_without_tag_matches_all_tags() {
        let wanted = |text: &str| text.parse::<Reference>().unwrap();
        assert!(matches_reference("busybox:1.36", &wanted("busybox")));
        assert!(matches_reference("busybox:1.36", &wanted("docker.io/library/busybox:1.36")));
        assert!(!matches_reference("busybox:1.36", &wanted("busybox:latest")));
        assert!(!matches_reference("busybox:1.36", &wanted("example.org/busybox")));
        assert!(!matches_reference("", &wanted("busybox")));
    }
}
