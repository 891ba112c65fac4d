//! Converts build events to BuildKit's `SolveStatus` JSON, one object per line (`--progress rawjson`). Pure.
//!
//! Source: `client/graph.go` in BuildKit.

use std::collections::BTreeMap;

use api::image::build_output::Output as BuildEvent;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use build_client::layer_status;
use oci::Digest;
use serde_json::{Map, Value, json};

/// Encodes build events as `SolveStatus` objects, and tracks the steps seen so far.
#[derive(Debug, Default)]
pub struct RawJson {
    /// The vertex (digest, name and start time) of each step, by step number.
    steps: BTreeMap<u32, Value>,
    /// The start time of each layer operation, by step number and status ID.
    layers: BTreeMap<(u32, String), String>,
}

impl RawJson {
    /// Returns the JSON object for an event that occurred at `now` (RFC 3339). `prefix` is prepended to step names.
    pub fn encode(&mut self, event: &BuildEvent, prefix: &str, now: &str) -> Option<Value> {
        match event {
            BuildEvent::Step(step) => {
                let name = format!("{prefix}{}", step.name);
                let digest = Digest::sha256(format!("{} {name}", step.step).as_bytes());
                let vertex = json!({"digest": digest, "name": name, "started": now});
                self.steps.insert(step.step, vertex.clone());
                Some(json!({"vertexes": [vertex]}))
            }
            BuildEvent::Ended(end) => {
                let mut vertex = self.steps.get(&end.step)?.clone();
                vertex["completed"] = now.into();
                if end.cached {
                    vertex["cached"] = true.into();
                }
                if let Some(error) = &end.error {
                    vertex["error"] = error.as_str().into();
                }
                Some(json!({"vertexes": [vertex]}))
            }
            BuildEvent::Log(log) => {
                let stream = if log.stderr { 2 } else { 1 };
                let data = STANDARD.encode(&log.text);
                Some(
                    json!({"logs": [{"vertex": self.vertex(log.step)?, "stream": stream, "data": data, "timestamp": now}]}),
                )
            }
            BuildEvent::Layer(layer) => {
                let vertex = self.vertex(layer.step)?;
                let progress = layer.layer.as_ref()?;
                let (id, is_done) = layer_status(progress)?;
                let started = self.layers.entry((layer.step, id.clone())).or_insert_with(|| now.to_owned()).clone();
                let mut status = Map::new();
                let fields = [
                    ("id", json!(id)),
                    ("vertex", vertex),
                    ("total", json!(progress.total)),
                    ("current", json!(if is_done { progress.total } else { progress.current })),
                    ("timestamp", json!(now)),
                    ("started", json!(started)),
                ];

                status.extend(fields.map(|(name, value)| (name.to_owned(), value)));
                if is_done {
                    status.insert("completed".to_owned(), json!(now));
                }
                Some(json!({"statuses": [status]}))
            }
            BuildEvent::Warning(text) => Some(json!({"warnings": [{"level": 1, "short": STANDARD.encode(text)}]})),
            _ => None,
        }
    }

    fn vertex(&self, step: u32) -> Option<Value> {
        Some(self.steps.get(&step)?["digest"].clone())
    }
}

#[cfg(test)]
mod tests {
    use api::image::{BuildLayer, BuildLog, BuildStep, BuildStepEnd, LayerProgress, LayerState};

    use super::*;

    #[test]
    fn events_match_buildkit_solve_status() {
        let mut raw = RawJson::default();
        let mut line = |event: BuildEvent, now: &str| raw.encode(&event, "", now).unwrap();
        let started = line(BuildEvent::Step(BuildStep { step: 1, name: "[1/2] FROM x".into() }), "t1");
        let vertex = &started["vertexes"][0];
        assert_eq!((&vertex["name"], &vertex["started"]), (&json!("[1/2] FROM x"), &json!("t1")));

        let digest = vertex["digest"].clone();
        let log = line(BuildEvent::Log(BuildLog { step: 1, text: b"hi\n".to_vec(), stderr: true }), "t2");
        assert_eq!(log, json!({"logs": [{"vertex": digest, "stream": 2, "data": "aGkK", "timestamp": "t2"}]}));
        let layer = |state: LayerState, current| {
            let layer =
                LayerProgress { digest: "sha256:a".into(), state: state.into(), current, total: 9, detail: None };
            BuildEvent::Layer(BuildLayer { step: 1, layer: Some(layer) })
        };
        assert_eq!(line(layer(LayerState::Downloading, 4), "t3")["statuses"][0]["current"], 4);

        let done = &line(layer(LayerState::Downloaded, 0), "t4")["statuses"][0];
        assert_eq!(
            *done,
            json!({"id": "sha256:a", "vertex": digest, "total": 9, "current": 9, "timestamp": "t4", "started": "t3", "completed": "t4"})
        );

        let ended = line(BuildEvent::Ended(BuildStepEnd { step: 1, cached: true, error: None }), "t5");
        let expected =
            json!({"digest": digest, "name": "[1/2] FROM x", "started": "t1", "completed": "t5", "cached": true});
        assert_eq!(ended["vertexes"][0], expected);
        assert_eq!(raw.encode(&BuildEvent::Cache(String::new()), "", ""), None);
    }
}
