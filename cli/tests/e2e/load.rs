//! HTTP load generator that counts every request that gets no response.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::task::JoinSet;
use tokio::time::MissedTickBehavior;

/// Interval between requests on new connections, regardless of how long earlier requests take.
const REQUEST_INTERVAL: Duration = Duration::from_millis(15);
/// Number of clients that reuse their connection.
const KEEP_ALIVE_CLIENTS: usize = 6;
/// Timeout for connecting, and for each response.
const TIMEOUT: Duration = Duration::from_secs(20);
const REQUEST: &[u8] = b"GET / HTTP/1.1\r\nHost: web\r\n\r\n";

/// A connection and the time when it was established.
type Connection = (TcpStream, Instant);

/// A request that got no response.
#[derive(Debug)]
pub struct LostRequest {
    /// Time when the connection was established, or `None` if connecting failed.
    pub connected: Option<Instant>,
    /// The target, timing and error, for assertion messages.
    #[expect(dead_code, reason = "only read through Debug")]
    pub reason: String,
}

/// The results of a load run.
#[derive(Debug, Default)]
pub struct LoadStats {
    /// Number of requests that got a response.
    pub succeeded: u32,
    /// Number of successful requests that were retried because the keep-alive connection had been closed (RFC 9112,
    /// section 9.3.1).
    pub retried: u32,
    /// Highest latency of a successful request.
    pub max_latency: Duration,
    /// Longest wait for a response on an established connection, whether or not the response arrived.
    pub max_wait: Duration,
    /// Requests that got no response.
    pub lost: Vec<LostRequest>,
}

/// A running set of HTTP clients.
pub struct LoadGenerator {
    stop_flag: Arc<AtomicBool>,
    thread: JoinHandle<LoadStats>,
}

impl LoadGenerator {
    /// Starts clients in the network namespace `network` that send requests to `targets` in turn.
    pub fn start(network: PathBuf, targets: Vec<SocketAddr>) -> Self {
        let stop_flag = Arc::new(AtomicBool::new(false));
        let stop = stop_flag.clone();
        let thread = std::thread::spawn(move || {
            let stats = Arc::new(Mutex::new(LoadStats::default()));
            let work = || {
                let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
                runtime.block_on(run_clients(&targets, &stop, &stats));
                Ok(())
            };
            net::netlink::netns::within(&network, work).unwrap();
            std::mem::take(&mut *stats.lock().unwrap())
        });
        Self { stop_flag, thread }
    }

    /// Stops sending requests, waits for outstanding responses, and returns the results.
    pub fn finish(self) -> LoadStats {
        self.stop_flag.store(true, Ordering::Relaxed);
        let stats = self.thread.join().unwrap();
        eprintln!(
            "{} requests succeeded, {} of them after a retry; highest latency {:?}",
            stats.succeeded, stats.retried, stats.max_latency
        );
        stats
    }
}

async fn run_clients(targets: &[SocketAddr], stop_flag: &Arc<AtomicBool>, stats: &Arc<Mutex<LoadStats>>) {
    let mut all = JoinSet::new();
    for index in 0..KEEP_ALIVE_CLIENTS {
        all.spawn(run_keep_alive_client(targets[index % targets.len()], stop_flag.clone(), stats.clone()));
    }

    // Catching up after a pause of this thread would overflow a server's accept queue, which has 9 places in busybox.
    // The dropped connections would then retransmit in lockstep, and overflow it again until they time out.
    let mut ticks = tokio::time::interval(REQUEST_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
    for target in targets.iter().cycle().copied() {
        ticks.tick().await;
        if stop_flag.load(Ordering::Relaxed) {
            break;
        }
        let stats = stats.clone();
        all.spawn(async move {
            let started = Instant::now();
            record(&stats, started, send_request(&stats, None, target).await.map(|_| false));
        });
        while all.try_join_next().is_some() {}
    }
    while all.join_next().await.is_some() {}
}

/// Sends requests one after another on one connection, and reconnects when it is closed.
async fn run_keep_alive_client(target: SocketAddr, stop_flag: Arc<AtomicBool>, stats: Arc<Mutex<LoadStats>>) {
    let mut reusable = None;
    while !stop_flag.load(Ordering::Relaxed) {
        let started = Instant::now();
        let was_reused = reusable.is_some();
        let mut response = send_request(&stats, reusable.take(), target).await;
        let closed = was_reused && response.as_ref().is_err_and(|(_, received)| !received);
        if closed {
            response = send_request(&stats, None, target).await;
        }
        let response = response.map(|connection| reusable = Some(connection));
        record(&stats, started, response.map(|()| closed));
        tokio::time::sleep(Duration::from_millis(30)).await;
    }
}

fn record(stats: &Mutex<LoadStats>, started: Instant, response: Result<bool, (LostRequest, bool)>) {
    let mut stats = stats.lock().unwrap();
    match response {
        Ok(retried) => {
            stats.succeeded += 1;
            stats.retried += u32::from(retried);
            stats.max_latency = stats.max_latency.max(started.elapsed());
        }
        Err((lost, _)) => stats.lost.push(lost),
    }
}

/// Sends a request on the `reusable` connection, or on a new one. On failure, the `bool` is `true` if part of a
/// response had arrived.
async fn send_request(
    stats: &Mutex<LoadStats>,
    reusable: Option<Connection>,
    target: SocketAddr,
) -> Result<Connection, (LostRequest, bool)> {
    let started = Instant::now();
    let lost = |connected, failed: String| {
        let at = SystemTime::now().duration_since(UNIX_EPOCH).unwrap();
        LostRequest {
            connected,
            reason: format!("{target}, after {:?}, at @{}: {failed}", started.elapsed(), at.as_secs_f64()),
        }
    };

    let (mut stream, connected) = match reusable {
        Some(reusable) => reusable,
        None => match tokio::time::timeout(TIMEOUT, TcpStream::connect(target)).await {
            Ok(Ok(stream)) => (stream, Instant::now()),
            failed => return Err((lost(None, format!("{failed:?}")), false)),
        },
    };

    let mut received = Vec::new();
    let response = async {
        stream.write_all(REQUEST).await?;
        while !received.ends_with(b"\r\n\r\nok") {
            if stream.read_buf(&mut received).await? == 0 {
                return Err(std::io::ErrorKind::UnexpectedEof.into());
            }
        }
        Ok::<(), std::io::Error>(())
    };

    let sent_at = Instant::now();
    let result = tokio::time::timeout(TIMEOUT, response).await;
    {
        let mut stats = stats.lock().unwrap();
        stats.max_wait = stats.max_wait.max(sent_at.elapsed());
    }

    match result {
        Ok(Ok(())) => Ok((stream, connected)),
        failed => Err((lost(Some(connected), format!("{failed:?}")), !received.is_empty())),
    }
}
