//! Converts the progress of pulls and pushes to Docker's messages.

use api::image::progress::Event;
use api::image::{LayerProgress, LayerState, Progress, PullStarted, TransferDone};
use serde_json::json;

use super::human::{short_id, total_size};
use crate::types::{JsonMessage, ProgressDetail};

/// Returns the messages for one event of a pull, or of a push if `push` is set.
pub fn transfer_messages(progress: Progress, push: bool) -> Vec<JsonMessage> {
    match progress.event {
        None => Vec::new(),
        Some(Event::Message(text)) => vec![JsonMessage::status(text)],
        Some(Event::Pulling(pull)) => vec![pulling_message(pull)],
        Some(Event::Layer(layer)) => vec![layer_message(&layer, push)],
        Some(Event::Done(done)) if push => {
            let result = JsonMessage::aux(json!({"Tag": tag(&done), "Digest": done.digest, "Size": done.size}));
            let result = JsonMessage { progress_detail: Some(ProgressDetail::default()), ..result };
            vec![JsonMessage::status(digest_status(&done, push)), result]
        }
        Some(Event::Done(done)) => vec![JsonMessage::status(digest_status(&done, push))],
    }
}

/// Returns the first message of a pull.
pub fn pulling_message(pull: PullStarted) -> JsonMessage {
    JsonMessage { id: pull.tag_or_digest, ..JsonMessage::status(format!("Pulling from {}", pull.repository)) }
}

fn tag(done: &TransferDone) -> &str {
    done.reference.rsplit(':').next().unwrap_or_default()
}

/// Returns the line that reports the digest of a pulled or pushed tag.
pub fn digest_status(done: &TransferDone, push: bool) -> String {
    if push {
        format!("{}: digest: {} size: {}", tag(done), done.digest, done.size)
    } else {
        format!("Digest: {}", done.digest)
    }
}

/// Returns the last line of a successful pull of the image `name`.
pub fn pull_status(name: &str, changed: bool) -> String {
    format!("Status: {} for {name}", if changed { "Downloaded newer image" } else { "Image is up to date" })
}

/// Returns the message for the state of a layer. It has byte counts only while the layer is transferred.
pub fn layer_message(layer: &LayerProgress, push: bool) -> JsonMessage {
    let detail = match layer.state() {
        LayerState::Downloading | LayerState::Pushing => ProgressDetail { current: layer.current, total: layer.total },
        _ => ProgressDetail::default(),
    };
    JsonMessage {
        id: short_id(&layer.digest),
        progress: bar(&detail),
        progress_detail: Some(detail),
        ..JsonMessage::status(layer_status(layer, push))
    }
}

/// Draws Docker's progress bar, which is empty if the total is unknown.
fn bar(&ProgressDetail { current, total }: &ProgressDetail) -> String {
    let Some(filled) = current.min(total).saturating_mul(50).checked_div(total) else { return String::new() };
    let arrow = format!("{}>", "=".repeat(filled as usize));
    format!("[{arrow:<51}] {:>8}/{}", total_size(current), total_size(total))
}

/// Returns Docker's status text for a layer.
fn layer_status(layer: &LayerProgress, push: bool) -> String {
    let detail = layer.detail.as_deref().unwrap_or_default();
    match layer.state() {
        LayerState::Preparing => "Preparing".into(),
        LayerState::Waiting => "Pulling fs layer".into(),
        LayerState::Downloading => "Downloading".into(),
        LayerState::Downloaded => "Download complete".into(),
        LayerState::Extracting => "Extracting".into(),
        LayerState::Pulled => "Pull complete".into(),
        LayerState::Exists if push => "Layer already exists".into(),
        LayerState::Exists => "Already exists".into(),
        LayerState::Pushing => "Pushing".into(),
        LayerState::Pushed => "Pushed".into(),
        LayerState::Mounted => format!("Mounted from {detail}"),
        LayerState::Retrying => format!("Retrying: {detail}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_match_docker() {
        let messages = |event, push| json!(transfer_messages(Progress { event: Some(event) }, push));
        let start = Event::Pulling(PullStarted { repository: "library/box".into(), tag_or_digest: "1".into() });
        assert_eq!(messages(start, false), json!([{"status": "Pulling from library/box", "id": "1"}]));
        let digest = "sha256:0123456789abcdef".into();
        let state = LayerState::Downloading.into();
        let layer = Event::Layer(LayerProgress { digest, state, current: 1, total: 2, detail: None });
        let mut expected =
            json!({"status": "Downloading", "progressDetail": {"current": 1, "total": 2}, "id": "0123456789ab"});
        expected["progress"] = format!("[{}>{}]       1B/2B", "=".repeat(25), " ".repeat(25)).into();
        assert_eq!(messages(layer, false)[0], expected);

        let done = TransferDone {
            reference: "host:5000/box:1".into(),
            digest: "sha256:a".into(),
            size: 7,
            ..Default::default()
        };

        let pushed = messages(Event::Done(done), true);
        assert_eq!(pushed[0], json!({"status": "1: digest: sha256:a size: 7"}));
        assert_eq!(pushed[1]["aux"], json!({"Tag": "1", "Digest": "sha256:a", "Size": 7}));
    }

    #[test]
    fn progress_bars_match_docker() {
        let draw = |current, total| bar(&ProgressDetail { current, total });

        assert_eq!(draw(50, 100), format!("[{}>{}]      50B/100B", "=".repeat(25), " ".repeat(25)));
        assert_eq!(draw(100, 100), format!("[{}>]     100B/100B", "=".repeat(50)));
        assert_eq!(draw(1, 0), "");
    }
}
