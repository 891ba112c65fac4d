//! Inline build cache. The history of a built image records the cache key of each step, so that a build on another node
//! can reuse the layer instead of running the step.

use std::collections::BTreeSet;

use image::store::BuiltLayer;
use image::store::CacheKey;
use oci::Digest;
use oci::manifest::{History, ImageConfig, LAYER_LIMIT, Platform};

/// Prefix of a history comment that contains a cache key.
const COMMENT_PREFIX: &str = "orca.build.v1 ";

/// Returns the history comment that records a step's cache key.
pub fn history_comment(key: &CacheKey) -> String {
    format!("{COMMENT_PREFIX}{key}")
}

/// Returns the cache key, history entry and layer (if any) of each step recorded in an image's history. The list is
/// empty if the history does not match the layers.
pub fn cached_steps<L>(
    history: &[History],
    layers: impl IntoIterator<Item = L>,
) -> Vec<(CacheKey, &History, Option<L>)> {
    let mut layers = layers.into_iter();
    let mut found = Vec::new();
    for entry in history {
        let layer = if entry.empty_layer == Some(true) { None } else { Some(layers.next()) };
        let Some(layer) = layer.map_or(Some(None), |layer| layer.map(Some)) else { return Vec::new() };
        let key =
            entry.comment.as_deref().and_then(|comment| comment.strip_prefix(COMMENT_PREFIX)?.parse::<Digest>().ok());
        found.extend(key.map(|key| (key, entry, layer)));
    }
    if layers.next().is_some() { Vec::new() } else { found }
}

/// Builds an image that serves only as a build cache. It contains each recorded step of `images` once, from all of
/// their platforms. The image is labeled with `platform`, so that builders of that platform find it. Steps beyond the
/// layer limit are dropped.
pub fn cache_image<'i>(
    images: impl IntoIterator<Item = (&'i ImageConfig, &'i [BuiltLayer])>,
    platform: &Platform,
) -> (ImageConfig, Vec<BuiltLayer>) {
    let os = platform.os.clone();
    let architecture = platform.architecture.clone();
    let mut layers = Vec::new();
    let mut known = BTreeSet::new();
    let mut config = ImageConfig { os, architecture, ..ImageConfig::default() };
    for (image, image_layers) in images {
        for (key, entry, layer) in cached_steps(&image.history, image_layers) {
            if layers.len() < LAYER_LIMIT && known.insert(key) {
                config.history.push(entry.clone());
                layers.extend(layer.cloned());
            }
        }
    }
    (config, layers)
}

#[cfg(test)]
mod tests {
    use super::*;
    use oci::manifest::{Descriptor, MEDIA_LAYER};

    fn entry(key: Option<&str>, is_empty: bool) -> History {
        let comment = key.map(|key| history_comment(&Digest::sha256(key.as_bytes())));
        History { comment, empty_layer: is_empty.then_some(true), ..History::default() }
    }

    #[test]
    fn history_entries_are_paired_with_layers() {
        let history = [entry(None, false), entry(Some("a"), false), entry(Some("b"), true), entry(Some("c"), false)];
        let found: Vec<Option<u8>> = cached_steps(&history, [0, 1, 2]).into_iter().map(|(_, _, layer)| layer).collect();
        assert_eq!(found, [Some(1), None, Some(2)]);
        assert!(cached_steps(&history, [0, 1]).is_empty());
        assert!(cached_steps(&history, [0, 1, 2, 3]).is_empty());
        let foreign = History { comment: Some("buildkit.dockerfile.v0".into()), ..History::default() };
        assert!(cached_steps(&[foreign], [0]).is_empty());
    }

    #[test]
    fn cache_image_deduplicates_steps() {
        let layer = |name: &str| {
            let digest = Digest::sha256(name.as_bytes());
            BuiltLayer { descriptor: Descriptor::new(MEDIA_LAYER, digest, 1), diff_id: digest, size: 1 }
        };
        let image = |entries: &[History]| ImageConfig { history: entries.to_vec(), ..ImageConfig::default() };
        let first = image(&[entry(None, false), entry(Some("a"), false)]);
        let second = image(&[entry(Some("a"), false), entry(Some("b"), true), entry(Some("c"), false)]);
        let one = [layer("base"), layer("a")];
        let two = [layer("a"), layer("c")];
        let (config, layers) = cache_image([(&first, &one[..]), (&second, &two[..])], &Platform::host());
        assert_eq!((config.history.len(), layers.as_slice()), (3, &[layer("a"), layer("c")][..]));
        assert_eq!(cached_steps(&config.history, &layers).len(), 3);
    }
}
