//! The progress of a build, and its encoding for BuildKit clients.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use api::image::build_output::Output;
use api::image::{BuildLayer, BuildStep, BuildStepEnd};
use futures::stream::{BoxStream, StreamExt};
use oci::Digest;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

use super::proto::{Log, StatusUpdate, Time, Transfer, Vertex, Warning};
use crate::client::{Result, layer_status};

/// The number of events that are buffered for a slow client.
const QUEUE_CAPACITY: usize = 128;
/// The number of the front end's own steps, which run one at a time. The builder numbers its steps from 1.
pub const OWN_STEP: u32 = 0;

/// Reports the events of a build.
pub struct Progress {
    sender: mpsc::Sender<Output>,
    is_read: Arc<AtomicBool>,
}

/// The receiving side of [`Progress`].
pub struct Events {
    receiver: mpsc::Receiver<Output>,
    is_read: Arc<AtomicBool>,
}

impl Progress {
    /// Creates both sides.
    pub fn channel() -> (Progress, Events) {
        let (sender, receiver) = mpsc::channel(QUEUE_CAPACITY);
        let is_read = Arc::<AtomicBool>::default();
        (Progress { sender, is_read: is_read.clone() }, Events { receiver, is_read })
    }

    /// Sends an event. A slow reader slows the build down, but a client that never subscribes must not block it.
    pub async fn send(&self, event: Output) {
        if self.is_read.load(Ordering::Relaxed) {
            let _ = self.sender.send(event).await;
        } else {
            let _ = self.sender.try_send(event);
        }
    }

    /// Reports `work` as a step.
    pub async fn step<T>(&self, name: &str, work: impl Future<Output = Result<T>>) -> Result<T> {
        self.send(Output::Step(BuildStep { step: OWN_STEP, name: name.to_owned() })).await;
        let result = work.await;
        let error = result.as_ref().err().map(ToString::to_string);
        self.send(Output::Ended(BuildStepEnd { step: OWN_STEP, cached: false, error })).await;
        result
    }
}

impl Events {
    /// Returns the events, which end when the [`Progress`] is dropped.
    pub fn subscribe(self) -> ReceiverStream<Output> {
        self.is_read.store(true, Ordering::Relaxed);
        ReceiverStream::new(self.receiver)
    }

    /// Returns the events in BuildKit's format. `build` distinguishes the builds that a client displays together.
    pub fn into_updates(self, build: String) -> BoxStream<'static, StatusUpdate> {
        let mut encoder = Encoder { build, ..Encoder::default() };
        let encode = move |event| {
            let now = agent::clock::wall();
            let now = Time { seconds: now.unix_seconds(), nanos: now.0.rem_euclid(1_000_000_000) as i32 };
            std::future::ready(encoder.encode(event, Some(now)))
        };
        self.subscribe().filter_map(encode).boxed()
    }
}

#[derive(Default)]
struct Encoder {
    build: String,
    /// The number of steps so far. The steps' own numbers repeat if a build has several outputs.
    count: u64,
    /// The latest step with each number.
    steps: BTreeMap<u32, Vertex>,
    /// When each layer transfer started.
    transfers: BTreeMap<String, Option<Time>>,
}

impl Encoder {
    fn encode(&mut self, event: Output, now: Option<Time>) -> Option<StatusUpdate> {
        let mut update = StatusUpdate::default();
        match event {
            Output::Step(BuildStep { step, name }) => {
                self.count += 1;
                let digest = Digest::sha256(format!("{} {}", self.build, self.count).as_bytes()).to_string();
                let vertex = Vertex { digest, name, started: now, ..Vertex::default() };
                self.steps.insert(step, vertex.clone());
                update.vertexes.push(vertex);
            }
            Output::Ended(BuildStepEnd { step, cached, error }) => {
                let error = error.unwrap_or_default();
                update.vertexes.push(Vertex { completed: now, cached, error, ..self.steps.get(&step)?.clone() });
            }
            Output::Log(log) => {
                let descriptor = if log.stderr { 2 } else { 1 };
                update.logs.push(Log { vertex: self.vertex(log.step)?, time: now, descriptor, text: log.text });
            }
            Output::Layer(BuildLayer { step, layer: Some(layer) }) => {
                let vertex = self.vertex(step)?;
                let (id, is_done) = layer_status(&layer)?;
                let started = *self.transfers.entry(id.clone()).or_insert(now);
                let (current, completed) = if is_done { (layer.total, now) } else { (layer.current, None) };
                update.transfers.push(Transfer {
                    id,
                    vertex,
                    current,
                    total: layer.total,
                    time: now,
                    started,
                    completed,
                });
            }
            Output::Warning(text) => {
                let text = text.trim_start_matches("WARN: ").trim_start_matches("[Warning] ").to_owned();
                update.warnings.push(Warning { vertex: self.vertex(OWN_STEP)?, level: 1, text });
            }
            Output::Done(done) => {
                // Scripts search the output for these lines. The export is the builder's last step.
                let vertex = self.steps.values().next_back()?.digest.clone();
                let line = Transfer { vertex, time: now, started: now, completed: now, ..Transfer::default() };
                let names = done.names.iter().map(|name| format!("naming to {name}"));
                let lines = std::iter::once(format!("writing image {}", done.id?)).chain(names);
                update.transfers.extend(lines.map(|id| Transfer { id, ..line.clone() }));
            }
            _ => return None,
        }
        Some(update)
    }

    fn vertex(&self, step: u32) -> Option<String> {
        Some(self.steps.get(&step)?.digest.clone())
    }
}
