//! `GET /images/json`.

use api::node::{Image, ListImagesRequest};
use client::layers::Layers;
use client::{clock, images};
use docker_types::convert;
use docker_types::filters::Filters;
use docker_types::types::ImageSummary;
use model::glob;
use oci::Reference;

use crate::http::{ApiVersion, Engine, Json, Query, Result};

pub async fn list(mut engine: Engine, version: ApiVersion, query: Query) -> Result<Json<Vec<ImageSummary>>> {
    let mut filters = query.filters(images::FILTERS)?;
    if let Some(pattern) = query.get("filter").filter(|_| version < ApiVersion(41)) {
        filters.add("reference", pattern);
    }
    let all = engine.node.list_images(ListImagesRequest::default()).await?.into_inner().images;
    let layers = query.flag("shared-size").then(|| Layers::from_images(&all));
    let mut selected = images::select(all, &filters, clock::now())?;
    if filters.has("reference") {
        selected.retain_mut(|image| keep_matching_names(image, &filters));
    }
    Ok(Json(selected.into_iter().map(|image| summary(image, layers.as_ref(), version)).collect()))
}

/// Drops the tags and digests that match no `reference` filter, and returns whether any are left.
fn keep_matching_names(image: &mut Image, filters: &Filters) -> bool {
    let is_match = |name: &String| {
        name.parse::<Reference>().is_ok_and(|name| {
            let forms = [name.familiar(), name.familiar_name()];
            filters.any("reference", |pattern| forms.iter().any(|form| glob::is_match(pattern, form)))
        })
    };
    image.references.retain(is_match);
    image.digests.retain(is_match);
    !image.references.is_empty() || !image.digests.is_empty()
}

/// Builds a list entry for a client of this API version. It has a shared size only if `layers` is given.
pub fn summary(image: Image, layers: Option<&Layers>, version: ApiVersion) -> ImageSummary {
    let shared_size = layers.map(|layers| layers.shared_size(&image));
    let mut summary = convert::image_summary(image, shared_size);
    summary.virtual_size = (version < ApiVersion(44)).then_some(summary.size);
    if version < ApiVersion(43) && summary.repo_tags.is_empty() && summary.repo_digests.is_empty() {
        summary.repo_tags.push("<none>:<none>".into());
        summary.repo_digests.push("<none>@<none>".into());
    }
    summary
}
