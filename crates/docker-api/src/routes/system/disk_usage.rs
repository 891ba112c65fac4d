//! `GET /system/df`.

use api::image::{BuildCacheEntry, ListBuildCacheRequest};
use api::node::{ListContainersRequest, ListImagesRequest, ListVolumesRequest};
use client::clock;
use client::layers::Layers;
use docker_types::container::container_summary;
use docker_types::convert;
use docker_types::types::{BuildCache, DiskUsage, Volume, VolumeUsageData};
use model::rfc3339;

use super::unless_denied;
use crate::http::{ApiError, ApiVersion, Engine, Json, Query, Result};
use crate::routes::images;

const KINDS: [&str; 4] = ["image", "container", "volume", "build-cache"];

pub async fn disk_usage(mut engine: Engine, version: ApiVersion, query: Query) -> Result<Json<DiskUsage>> {
    let kinds: Vec<&str> = query.all("type").collect();
    if let Some(kind) = kinds.iter().find(|kind| !KINDS.contains(kind)) {
        return Err(ApiError::bad_request(format!("unknown object type: {kind}; use one of {}", KINDS.join(", "))));
    }

    let wants = |kind| kinds.is_empty() || kinds.contains(&kind);
    let mut usage = DiskUsage::default();
    if wants("image") {
        let all = engine.node.list_images(ListImagesRequest::default()).await?.into_inner().images;
        let layers = Layers::from_images(&all);
        usage.layers_size = layers.size();
        usage.images = Some(all.into_iter().map(|image| images::summary(image, Some(&layers), version)).collect());
    }

    if wants("container") {
        let request = ListContainersRequest { all: true, size: true, ..Default::default() };
        let all = engine.node.containers(request).await?;
        let now = clock::now();
        usage.containers = Some(all.into_iter().map(|container| container_summary(container, now)).collect());
    }

    if wants("volume") {
        let request = ListVolumesRequest { size: true, ..Default::default() };
        let all = engine.node.list_volumes(request).await?.into_inner().volumes;
        usage.volumes = Some(all.iter().map(volume).collect());
    }

    if wants("build-cache") {
        let all = unless_denied(engine.builder.list_build_cache(ListBuildCacheRequest {}).await)?.entries;
        usage.build_cache = Some(all.into_iter().map(cache_entry).collect());
    }
    Ok(Json(usage))
}

fn volume(volume: &api::node::Volume) -> Volume {
    let size = volume.size.and_then(|size| size.try_into().ok()).unwrap_or(-1);
    Volume { usage_data: Some(VolumeUsageData { ref_count: volume.used_by.len(), size }), ..convert::volume(volume) }
}

fn cache_entry(entry: BuildCacheEntry) -> BuildCache {
    BuildCache {
        kind: docker_types::convert::build_cache_kind(&entry).into(),
        id: entry.id,
        description: entry.description,
        size: entry.size,
        created_at: rfc3339::format_utc(entry.created_at, 0),
        last_used_at: rfc3339::format_utc(entry.used_at, 0),
        ..BuildCache::default()
    }
}
