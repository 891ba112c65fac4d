//! Describes layer transfers in BuildKit's wording. Pure.

use api::image::{LayerProgress, LayerState};

/// Returns the progress label for a layer's current operation, and whether that operation has finished. Returns `None`
/// if no operation has started or the layer already exists.
pub fn layer_status(layer: &LayerProgress) -> Option<(String, bool)> {
    let LayerProgress { digest, detail, .. } = layer;
    let detail = detail.as_deref().unwrap_or_default();
    match layer.state() {
        LayerState::Preparing | LayerState::Waiting | LayerState::Exists => None,
        LayerState::Downloading => Some((digest.clone(), false)),
        LayerState::Downloaded => Some((digest.clone(), true)),
        LayerState::Extracting => Some((format!("extracting {digest}"), false)),
        LayerState::Pulled => Some((format!("extracting {digest}"), true)),
        LayerState::Pushing => Some((format!("pushing {digest}"), false)),
        LayerState::Pushed => Some((format!("pushing {digest}"), true)),
        LayerState::Mounted => Some((format!("mounting {digest} from {detail}"), true)),
        LayerState::Retrying => Some((format!("{digest}: {detail}"), false)),
    }
}
