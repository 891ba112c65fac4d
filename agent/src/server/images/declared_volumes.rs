//! The `GetDeclaredVolumes` RPC, which reads an image's `VOLUME` paths without pulling it.

use api::image as wire;
use oci::Reference;
use oci::manifest::ImageConfig;
use tonic::Status;

use super::blocking;
use super::registry::{config_in_registry, tag_on_managers};
use super::service::ImagesService;
use crate::images::{credentials, is_cluster_image};

/// Returns the paths, or none if neither this node nor a registry has the image.
pub async fn get_declared_volumes(
    service: &ImagesService,
    request: wire::GetDeclaredVolumesRequest,
) -> Result<wire::GetDeclaredVolumesResponse, Status> {
    let config = match request.image.parse::<Reference>() {
        Ok(name) => find_config(service, name, request).await?,
        Err(_) => None,
    };

    let declared = config.iter().flat_map(|it| it.config.volumes.keys());
    Ok(wire::GetDeclaredVolumesResponse { paths: declared.map(|path| model::clean_container_path(path)).collect() })
}

async fn find_config(
    service: &ImagesService,
    name: Reference,
    request: wire::GetDeclaredVolumesRequest,
) -> Result<Option<ImageConfig>, Status> {
    service.access().check_read(&name)?;

    let store = service.node().images.clone();
    let visible = service.visible();
    let digest = name.digest().copied();
    let image = request.image.clone();
    let lookup = move || {
        Ok(match digest {
            Some(digest) => store.by_digest(&digest).ok(),
            None => visible.resolve(&store, image).ok().and_then(|it| store.get(&it).ok()),
        })
    };
    if let Some(found) = blocking("inspecting an image", lookup).await? {
        return Ok(Some(ImageConfig::clone(&found.config)));
    }

    // A registry must not learn the names of the cluster's own images.
    let tag = request.image.split('@').next().and_then(|it| it.parse::<Reference>().ok());
    let Some(tag) = tag.filter(|_| digest.is_some() && !is_cluster_image(&name)) else { return Ok(None) };
    if tag_on_managers(service, &tag.with_default_tag()).await?.is_some_and(|known| !known.pulled) {
        return Ok(None);
    }

    let stored = service.access().stored_credentials(&[request.service], &request.image);
    let accounts = Vec::from_iter(request.credentials.map(credentials).into_iter().chain(stored));
    Ok(config_in_registry(service, &name, &accounts).await)
}
