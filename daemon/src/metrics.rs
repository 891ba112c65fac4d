//! Serves the node's Prometheus metrics at `/metrics`. Uses plain HTTP, as Docker does.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use agent::containers::ContainerManager;
use agent::stats::Reader;
use api::listener::{Admission, Slot, Socket, Stage};
use bytes::Bytes;
use http::{Method, Request, Response, StatusCode, header};
use http_body_util::{BodyExt, Full};
use image::registry::server::{HttpResponse, serve_connection};
use model::Metric;
use tokio::net::TcpListener;
use tokio::sync::Mutex;
use tokio::time::Instant;

use crate::error::{Error, Result};
use crate::node::ClusterNode;

/// Minimum pause between two collections, so that a flood of scrapes cannot keep a core busy.
const COLLECTION_PAUSE: Duration = Duration::from_millis(100);

/// The metrics endpoint and the components that it collects from.
#[derive(Clone)]
pub struct Metrics {
    containers: ContainerManager,
    data_dir: PathBuf,
    cluster: Arc<ClusterNode>,
    collector: Arc<Mutex<Collector>>,
}

#[derive(Default)]
struct Collector {
    reader: Reader,
    latest: Option<Collection>,
}

struct Collection {
    started: Instant,
    finished: Instant,
    text: Bytes,
}

impl Metrics {
    /// Creates an endpoint that reports on the given containers, data directory and cluster node.
    pub fn new(containers: ContainerManager, data_dir: PathBuf, cluster: Arc<ClusterNode>) -> Self {
        Self { containers, data_dir, cluster, collector: Arc::default() }
    }

    /// Binds `address` and serves metrics from a background task.
    pub async fn serve(self, address: SocketAddr) -> Result<()> {
        let listener = TcpListener::bind(address).await.map_err(|source| Error::ListenMetrics { address, source })?;
        tracing::info!(%address, "serving metrics at /metrics");
        tokio::spawn(Admission::new("metrics").serve(listener, move |socket| self.clone().serve_connection(socket)));
        Ok(())
    }

    async fn serve_connection(self, mut socket: Socket) {
        if socket.has_data().await {
            let slot = socket.slot().clone();
            slot.enter(Stage::Anonymous);
            serve_connection(socket, |request| self.respond(request, &slot)).await;
        }
    }

    async fn respond<B>(&self, request: Request<B>, slot: &Slot) -> HttpResponse {
        match (request.uri().path() == "/metrics", matches!(*request.method(), Method::GET | Method::HEAD)) {
            (false, _) => text_response(StatusCode::NOT_FOUND, "Metrics are at /metrics.\n".into()),
            (true, false) => text_response(StatusCode::METHOD_NOT_ALLOWED, "Metrics are read with GET.\n".into()),
            (true, true) => {
                slot.enter(Stage::Queued);
                text_response(StatusCode::OK, self.clone().text().await)
            }
        }
    }

    /// Returns metrics that were collected after this call. Concurrent scrapes share one collection.
    async fn text(self) -> Bytes {
        let requested = Instant::now();
        let mut collector = self.collector.clone().lock_owned().await;
        match &collector.latest {
            Some(latest) if latest.started >= requested => return latest.text.clone(),
            Some(latest) => tokio::time::sleep_until(latest.finished + COLLECTION_PAUSE).await,
            None => {}
        }
        let started = Instant::now();
        let mut metrics = vec![
            Metric::gauge("orca_build_info", "Version of the Orca binary; always 1.")
                .with_labeled_values("version", [(env!("CARGO_PKG_VERSION").to_owned(), 1_u32)]),
            Metric::gauge("orca_session_connected", "Whether the node has a session with a manager.")
                .with_value(self.cluster.has_session()),
        ];
        let manager = self.cluster.manager().await;
        let peers = self.containers.networks().known_peers().await;
        // The closure owns the lock, so a client that disconnects cannot cause a second, concurrent collection.
        let read = move || {
            metrics.extend(process_metrics());
            metrics.extend(agent::metrics::metrics(&self.containers, &self.data_dir, &peers, &mut collector.reader));
            metrics.extend(manager.map(|manager| manager.metrics()).unwrap_or_default());
            let text = Bytes::from(model::exposition(&metrics));
            collector.latest = Some(Collection { started, finished: Instant::now(), text: text.clone() });
            text
        };
        tokio::task::spawn_blocking(read).await.unwrap_or_default()
    }
}

fn text_response(status: StatusCode, text: Bytes) -> HttpResponse {
    let mut response = Response::new(Full::new(text).map_err(|never| match never {}).boxed_unsync());
    // The connection has a deadline, at which a client that reused it would lose a scrape.
    response.headers_mut().insert(header::CONNECTION, header::HeaderValue::from_static("close"));
    *response.status_mut() = status;
    let kind = header::HeaderValue::from_static("text/plain; version=0.0.4; charset=utf-8");
    response.headers_mut().insert(header::CONTENT_TYPE, kind);
    response
}

/// Returns the daemon's process metrics under the standard Prometheus names. Omits metrics that cannot be read.
fn process_metrics() -> Vec<Metric> {
    let stat = std::fs::read_to_string("/proc/self/stat").unwrap_or_default();
    // Skip the command name, which may contain any character. The first remaining field is field 3 (proc_pid_stat(5)).
    let fields: Vec<u64> = stat.rsplit_once(") ").map_or_else(Vec::new, |(_, rest)| {
        rest.split_ascii_whitespace().map(|field| field.parse().unwrap_or(0)).collect()
    });
    let ticks = rustix::param::clock_ticks_per_second().max(1);
    let field = |number: usize| fields.get(number - 3).copied();
    let mut metrics = Vec::new();
    if let (Some(user), Some(system)) = (field(14), field(15)) {
        let milliseconds = (user + system).saturating_mul(1000) / ticks;
        let seconds = std::time::Duration::from_millis(milliseconds).as_secs_f64();
        metrics.push(Metric::counter("process_cpu_seconds_total", "CPU time of the daemon.").with_value(seconds));
    }
    if let Some(pages) = field(24) {
        let bytes = pages.saturating_mul(rustix::param::page_size() as u64);
        metrics.push(
            Metric::gauge("process_resident_memory_bytes", "Resident memory of the daemon in bytes.").with_value(bytes),
        );
    }
    if let Ok(open) = std::fs::read_dir("/proc/self/fd") {
        // Reading the directory opens one descriptor itself.
        let open = open.count().saturating_sub(1);
        metrics.push(Metric::gauge("process_open_fds", "Number of open file descriptors.").with_value(open));
    }
    if let Some(limit) = rustix::process::getrlimit(rustix::process::Resource::Nofile).current {
        metrics.push(Metric::gauge("process_max_fds", "Maximum number of open file descriptors.").with_value(limit));
    }
    metrics
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reports_process_metrics() {
        let metrics = process_metrics();
        let names: Vec<&str> = metrics.iter().map(|metric| metric.name).collect();
        assert_eq!(
            names,
            ["process_cpu_seconds_total", "process_resident_memory_bytes", "process_open_fds", "process_max_fds"]
        );
        assert!(metrics.iter().skip(1).all(|metric| metric.samples[0].value > 0.0));
    }
}
