//! Inline build cache. The history of a built image records the cache key of each step, so that a build on another node
//! can reuse the layer instead of running the step.

use std::collections::BTreeSet;

use super::key::Key;
use crate::digest::Digest;
use crate::manifest::{History, ImageConfig, LAYER_LIMIT, Platform};
use crate::store::BuiltLayer;

/// Prefix of a history comment that contains a cache key.
const MARK: &str = "orca.build.v1 ";

/// Returns the history comment that records a step's cache key.
pub fn comment(key: &Key) -> String {
    format!("{MARK}{key}")
}

/// Returns the cache key, history entry and layer (if any) of each step recorded in an image's history. The list is
/// empty if the history does not match the layers.
pub fn steps<L>(history: &[History], layers: impl IntoIterator<Item = L>) -> Vec<(Key, &History, Option<L>)> {
    let mut layers = layers.into_iter();
    let mut found = Vec::new();
    for entry in history {
        let layer = if entry.empty_layer == Some(true) { None } else { Some(layers.next()) };
        let Some(layer) = layer.map_or(Some(None), |layer| layer.map(Some)) else { return Vec::new() };
        let key = entry.comment.as_deref().and_then(|comment| comment.strip_prefix(MARK)?.parse::<Digest>().ok());
        found.extend(key.map(|key| (key, entry, layer)));
    }
    if layers.next().is_some() { Vec::new() } else { found }
}

/// Builds a cache-only image that contains each recorded step of `images` once, whatever their platforms. The image is
/// labeled with `platform`, so that builders of that platform find it. Steps beyond the layer limit are dropped.
pub fn gathered<'i>(
    images: impl IntoIterator<Item = (&'i ImageConfig, &'i [BuiltLayer])>,
    platform: &Platform,
) -> (ImageConfig, Vec<BuiltLayer>) {
    let (os, architecture) = (platform.os.clone(), platform.architecture.clone());
    let (mut layers, mut known) = (Vec::new(), BTreeSet::new());
    let mut config = ImageConfig { os, architecture, ..ImageConfig::default() };
    for (image, own) in images {
        for (key, entry, layer) in steps(&image.history, own) {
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
    use crate::manifest::{Descriptor, MEDIA_LAYER};

    fn entry(key: Option<&str>, is_empty: bool) -> History {
        let comment = key.map(|key| comment(&Digest::of(key.as_bytes())));
        History { comment, empty_layer: is_empty.then_some(true), ..History::default() }
    }

    #[test]
    fn a_history_gives_each_step_its_layer() {
        let history = [entry(None, false), entry(Some("a"), false), entry(Some("b"), true), entry(Some("c"), false)];
        let found: Vec<Option<u8>> = steps(&history, [0, 1, 2]).into_iter().map(|(_, _, layer)| layer).collect();
        assert_eq!(found, [Some(1), None, Some(2)]);
        assert!(steps(&history, [0, 1]).is_empty() && steps(&history, [0, 1, 2, 3]).is_empty());
        let foreign = History { comment: Some("buildkit.dockerfile.v0".into()), ..History::default() };
        assert!(steps(&[foreign], [0]).is_empty());
    }

    #[test]
    fn steps_of_several_images_are_gathered_once() {
        let layer = |name: &str| {
            let digest = Digest::of(name.as_bytes());
            BuiltLayer { descriptor: Descriptor::new(MEDIA_LAYER, digest, 1), diff_id: digest, size: 1 }
        };
        let image = |entries: &[History]| ImageConfig { history: entries.to_vec(), ..ImageConfig::default() };
        let first = image(&[entry(None, false), entry(Some("a"), false)]);
        let second = image(&[entry(Some("a"), false), entry(Some("b"), true), entry(Some("c"), false)]);
        let (one, two) = ([layer("base"), layer("a")], [layer("a"), layer("c")]);
        let (config, layers) = gathered([(&first, &one[..]), (&second, &two[..])], &Platform::host());
        assert_eq!((config.history.len(), layers.as_slice()), (3, &[layer("a"), layer("c")][..]));
        assert_eq!(steps(&config.history, &layers).len(), 3);
    }
}
