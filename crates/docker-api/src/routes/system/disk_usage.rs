//! `GET /system/df`.

use api::image::{BuildCacheEntry, ListBuildCacheRequest};
use api::node::{ListContainersRequest, ListImagesRequest, ListVolumesRequest};
use client::layers::Layers;
use client::{clock, disk_usage};
use docker_types::container::container_summary;
use docker_types::convert;
use docker_types::types::{BuildCache, ContainerSummary, DiskUsage, KindUsage, UsageTotals, Volume, VolumeUsageData};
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
    let shape = Shape { has_totals: version >= ApiVersion::DISK_USAGE_TOTALS, is_verbose: query.flag("verbose") };
    let mut usage = DiskUsage::default();
    if wants("image") {
        let all = engine.node.list_images(ListImagesRequest::default()).await?.into_inner().images;
        let layers = Layers::from_images(&all);
        usage.layers_size = layers.size();
        let totals = disk_usage::images(&all);
        let items = all.into_iter().map(|image| images::summary(image, Some(&layers), version));
        (usage.images, usage.image_usage) = shape.arrange(totals, items.collect());
    }

    if wants("container") {
        let request = ListContainersRequest { all: true, size: true, ..Default::default() };
        let all = engine.node.containers(request).await?;
        let now = clock::now();
        let totals = disk_usage::containers(&all);
        let items = all.into_iter().map(|it| ContainerSummary { health: None, ..container_summary(it, now) });
        (usage.containers, usage.container_usage) = shape.arrange(totals, items.collect());
    }

    if wants("volume") {
        let request = ListVolumesRequest { size: true, ..Default::default() };
        let all = engine.node.list_volumes(request).await?.into_inner().volumes;
        let totals = disk_usage::volumes(&all);
        (usage.volumes, usage.volume_usage) = shape.arrange(totals, all.iter().map(volume).collect());
    }

    if wants("build-cache") {
        let all = unless_denied(engine.builder.list_build_cache(ListBuildCacheRequest {}).await)?.entries;
        let totals = disk_usage::build_cache(&all);
        let items = all.into_iter().map(cache_entry);
        (usage.build_cache, usage.build_cache_usage) = shape.arrange(totals, items.collect());
    }
    Ok(Json(usage))
}

/// What a client expects in the response.
struct Shape {
    has_totals: bool,
    is_verbose: bool,
}

impl Shape {
    /// Returns the top-level list and the usage object of one kind. The items are in only one of them.
    fn arrange<T>(&self, totals: UsageTotals, items: Vec<T>) -> (Option<Vec<T>>, Option<KindUsage<T>>) {
        match (self.has_totals, self.is_verbose) {
            (false, _) => (Some(items), None),
            (true, false) => (Some(items), Some(KindUsage { totals, items: Vec::new() })),
            (true, true) => (None, Some(KindUsage { totals, items })),
        }
    }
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
