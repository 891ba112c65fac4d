//! Serves the node's Prometheus metrics at `/metrics`. Uses plain HTTP, as Docker does.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use agent::Node;
use agent::stats::Reader;
use api::listener::{Admission, Slot, Socket, Stage};
use axum::routing::get;
use axum::{Extension, Router};
use bytes::Bytes;
use http::{Request, StatusCode, header};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use model::Metric;
use tokio::net::TcpListener;
use tokio::sync::Mutex;
use tokio::time::Instant;
use tower::ServiceExt;

use crate::late_address::LateListener;
use crate::node::ClusterNode;

/// The media type of the Prometheus text format.
const CONTENT_TYPE: &str = "text/plain; version=0.0.4; charset=utf-8";
/// Minimum pause between two collections, so that a flood of scrapes cannot keep a core busy.
const COLLECTION_PAUSE: Duration = Duration::from_millis(100);

/// The metrics endpoint and the components that it collects from.
#[derive(Clone)]
pub struct Metrics {
    node: Arc<Node>,
    data_dir: PathBuf,
    pub cluster: Arc<ClusterNode>,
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
    /// Creates an endpoint that reports on the given node, data directory and cluster node.
    pub fn new(node: Arc<Node>, data_dir: PathBuf, cluster: Arc<ClusterNode>) -> Self {
        Self { node, data_dir, cluster, collector: Arc::default() }
    }

    /// Serves metrics from a background task, as soon as `address` is available.
    pub async fn serve(self, address: SocketAddr) {
        let listener = LateListener::bind(Arc::clone(&self.node), "metrics-addr", address).await;
        tokio::spawn(async move {
            let listener = listener.wait().await;
            tracing::info!(%address, "serving metrics at /metrics");
            serve_routes(listener, routes(move || self.clone().text())).await
        });
    }

    /// Returns the metrics as text, from a collection that started after this call began. Concurrent scrapes share one
    /// collection.
    pub async fn text(self) -> Bytes {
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
        let peers = self.node.networks.known_peers().await;
        metrics.extend(self.node.proxy.metrics().await);

        // The closure owns the lock, so a client that disconnects cannot cause a second, concurrent collection.
        let read = move || {
            metrics.extend(process_metrics());
            metrics.extend(agent::metrics::metrics(&self.node, &self.data_dir, &peers, &mut collector.reader));
            metrics.extend(manager.map(|manager| manager.metrics()).unwrap_or_default());
            let text = Bytes::from(model::exposition(&metrics));
            collector.latest = Some(Collection { started, finished: Instant::now(), text: text.clone() });
            text
        };
        tokio::task::spawn_blocking(read).await.unwrap_or_default()
    }
}

/// Returns the routes of the endpoint, which calls `collect` for each scrape.
fn routes<F>(collect: impl Fn() -> F + Clone + Send + Sync + 'static) -> Router
where
    F: Future<Output = Bytes> + Send + 'static,
{
    let scrape = move |Extension(slot): Extension<Slot>| {
        slot.enter(Stage::Queued);
        let text = collect();
        async move { ([(header::CONTENT_TYPE, CONTENT_TYPE)], text.await) }
    };
    let wrong_method = || async { (StatusCode::METHOD_NOT_ALLOWED, "Metrics are read with GET.\n") };
    let wrong_path = || async { (StatusCode::NOT_FOUND, "Metrics are at /metrics.\n") };
    Router::new().route("/metrics", get(scrape).fallback(wrong_method)).fallback(wrong_path)
}

/// Accepts connections under [`Admission`], which limits their number, lifetime and request size.
async fn serve_routes(listener: TcpListener, routes: Router) -> Infallible {
    Admission::new("metrics").serve(listener, move |socket| serve_connection(socket, routes.clone())).await
}

async fn serve_connection(mut socket: Socket, routes: Router) {
    if !socket.has_data().await {
        return;
    }

    let slot = socket.slot().clone();
    slot.enter(Stage::Anonymous);
    let service = service_fn(move |mut request: Request<Incoming>| {
        request.extensions_mut().insert(slot.clone());
        routes.clone().oneshot(request)
    });

    // Disable keep-alive. Each connection is closed at a deadline, so a client that reused one could lose a scrape.
    let connection = http1::Builder::new().keep_alive(false).serve_connection(TokioIo::new(socket), service);
    if let Err(error) = connection.await {
        tracing::debug!(%error, "metrics client connection failed");
    }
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
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpStream;

    use super::*;

    /// Sends `request` to a new metrics server, and returns everything that the server sends before it closes the
    /// connection.
    async fn exchange(request: &str) -> String {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        tokio::spawn(serve_routes(listener, routes(|| async { Bytes::from("up 1\n") })));
        client.write_all(request.as_bytes()).await.unwrap();
        let mut response = String::new();
        let closed = tokio::time::timeout(Duration::from_secs(120), client.read_to_string(&mut response)).await;
        closed.expect("the server closes the connection").unwrap();
        response
    }

    #[tokio::test]
    async fn only_get_requests_for_metrics_path_are_served() {
        let scrape = exchange("GET /metrics HTTP/1.1\r\nHost: a\r\n\r\n").await;
        assert!(scrape.starts_with("HTTP/1.1 200"), "{scrape}");
        assert!(scrape.ends_with("\r\n\r\nup 1\n"), "{scrape}");
        assert!(scrape.contains(CONTENT_TYPE), "{scrape}");
        assert!(scrape.contains("connection: close"), "{scrape}");
        assert!(exchange("POST /metrics HTTP/1.1\r\nHost: a\r\n\r\n").await.starts_with("HTTP/1.1 405"));
        assert!(exchange("GET / HTTP/1.1\r\nHost: a\r\n\r\n").await.starts_with("HTTP/1.1 404"));
    }

    #[tokio::test]
    async fn connection_that_sends_no_request_is_closed() {
        assert_eq!(exchange("").await, "");
    }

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
