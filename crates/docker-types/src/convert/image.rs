//! Converts images to the output of `image inspect`.

use std::collections::{BTreeMap, BTreeSet};

use api::image::HistoryStep;
use api::node::Image;
use model::Timestamp;
use serde_json::Value as Json;

use super::fields::{STORAGE_DRIVER, non_empty, optional_time};
use crate::types::{DriverData, HistoryResponseItem, ImageInspect, ImageMetadata, ImageSummary, OverlayDirs, RootFs};

/// Builds the output of `image inspect`. If the image config is not valid JSON, the fields that come from the config
/// are empty.
pub fn image_inspect(image: &Image) -> ImageInspect {
    let document: Json = serde_json::from_str(&image.config_json).unwrap_or_default();
    let text = |key: &str| document.get(key).and_then(Json::as_str).unwrap_or_default();
    let last = document.get("history").and_then(Json::as_array).and_then(|history| history.last());
    let history_comment = last.and_then(|last| last.get("comment")).and_then(Json::as_str).unwrap_or_default();
    let comment = if text("comment").is_empty() { history_comment } else { text("comment") };

    ImageInspect {
        id: image.id.clone(),
        repo_tags: image.references.clone(),
        repo_digests: image.digests.iter().collect::<BTreeSet<_>>().into_iter().cloned().collect(),
        parent: String::new(),
        comment: comment.into(),
        created: match model::rfc3339::parse_utc(text("created")) {
            Some(_) => text("created").into(),
            None => Timestamp(image.created_at).to_rfc3339(),
        },
        docker_version: text("docker_version").into(),
        author: text("author").into(),
        config: document.get("config").cloned().unwrap_or_default(),
        architecture: image.architecture.clone(),
        variant: text("variant").into(),
        os: image.os.clone(),
        size: image.size,
        graph_driver: DriverData { data: Some(overlay_dirs(image)), name: STORAGE_DRIVER.into() },
        root_fs: RootFs { kind: "layers".into(), layers: image.layers.clone() },
        metadata: ImageMetadata { last_tag_time: optional_time(image.tagged_at) },
        ..ImageInspect::default()
    }
}

/// Reports the top layer as the upper directory, as Docker does. An image has no mount point or work directory.
fn overlay_dirs(image: &Image) -> OverlayDirs {
    let Some((top, below)) = image.layer_dirs.split_first() else { return OverlayDirs::default() };
    OverlayDirs { lower_dir: below.join(":"), upper_dir: top.clone(), ..OverlayDirs::default() }
}

/// Builds an entry of the image list. `shared_size` is in bytes.
pub fn image_summary(image: Image, shared_size: Option<u64>) -> ImageSummary {
    ImageSummary {
        containers: image.containers,
        created: Timestamp(image.created_at).unix_seconds(),
        labels: non_empty(image_labels(&image)),
        id: image.id,
        parent_id: String::new(),
        repo_digests: image.digests,
        repo_tags: image.references,
        shared_size: shared_size.and_then(|size| size.try_into().ok()).unwrap_or(-1),
        size: image.size,
        virtual_size: None,
    }
}

/// Builds an entry of an image's history.
pub fn history_item(step: HistoryStep) -> HistoryResponseItem {
    let HistoryStep { id, created_at, created_by, size, comment, tags } = step;
    let id = id.unwrap_or_else(|| "<missing>".into());
    let created = Timestamp(created_at).unix_seconds();
    HistoryResponseItem { comment, created, created_by, id, size, tags: non_empty(tags) }
}

/// Returns the labels in the image's configuration.
pub fn image_labels(image: &Image) -> BTreeMap<String, String> {
    let document: Json = serde_json::from_str(&image.config_json).unwrap_or_default();
    let labels = document.pointer("/config/Labels").cloned().unwrap_or_default();
    serde_json::from_value(labels).unwrap_or_default()
}

/// Returns BuildKit's type name for a cache entry.
pub fn build_cache_kind(entry: &api::image::BuildCacheEntry) -> &'static str {
    if entry.mount { "exec.cachemount" } else { "regular" }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn graph_driver_lists_the_layers() {
        let image = Image { layer_dirs: ["/c", "/b", "/a"].map(String::from).into(), ..Default::default() };
        let dirs = image_inspect(&image).graph_driver.data.unwrap();
        assert_eq!([dirs.upper_dir, dirs.lower_dir], ["/c", "/b:/a"]);
    }

    #[test]
    fn image_inspect_keys_and_their_order_match_docker() {
        let config = r#"{"author":"me","variant":"v8","config":{"Cmd":["sh"]},"history":[{"comment":"imported"}]}"#;
        let image = Image { id: "sha256:a".into(), config_json: config.into(), ..Default::default() };
        let object = json!(image_inspect(&image));
        let keys: Vec<&String> = object.as_object().unwrap().keys().collect();
        let expected = "Id RepoTags RepoDigests Parent Comment Created DockerVersion Author Config Architecture Variant Os Size \
                        GraphDriver RootFS Metadata";
        assert_eq!(keys, expected.split_whitespace().collect::<Vec<_>>());
        assert_eq!((&object["Comment"], &object["Config"]["Cmd"][0]), (&json!("imported"), &json!("sh")));
    }
}
