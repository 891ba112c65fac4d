//! Formats layer pull and push progress during a build, in BuildKit's wording. Pure.

use api::image::{LayerProgress, LayerState};

use crate::output::human;

/// Formats the transferred and total size, such as `1.05MB / 3.62MB`.
pub fn format_transferred(layer: &LayerProgress) -> String {
    let current = match layer.state() {
        LayerState::Downloading | LayerState::Pushing => layer.current,
        LayerState::Downloaded | LayerState::Pushed => layer.total,
        _ => return String::new(),
    };
    format!(" {} / {}", human::size(current), human::size(layer.total))
}
