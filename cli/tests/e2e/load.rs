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

/// Interval between requests on new connections, regardless of how long earlier requests take.
const PACE: Duration = Duration::from_millis(15);
/// Number of clients that reuse their connection.
const KEEPERS: usize = 6;
/// Timeout for connecting, and for each response.
const PATIENCE: Duration = Duration::from_secs(20);
const REQUEST: &[u8] = b"GET / HTTP/1.1\r\nHost: web\r\n\r\n";

/// A connection and the time when it was established.
type Connection = (TcpStream, Instant);

/// A request that got no response.
#[derive(Debug)]
pub struct Lost {
    /// Time when the connection was established, or `None` if connecting failed.
    pub connected: Option<Instant>,
    /// The target, timing and error, for assertion messages.
    #[expect(dead_code, reason = "only read through Debug")]
    pub reason: String,
}

/// The results of a load run.
#[derive(Debug, Default)]
pub struct Tally {
    /// Number of requests that got a response.
    pub answered: u32,
    /// Number of successful requests that were retried because the keep-alive connection had been closed (RFC 9112,
    /// section 9.3.1).
    pub again: u32,
    /// Highest latency of a successful request.
    pub longest: Duration,
    /// Longest wait for a response on an established connection, whether or not the response arrived.
    pub silence: Duration,
    /// Requests that got no response.
    pub lost: Vec<Lost>,
}

/// A running set of HTTP clients.
pub struct Load {
    ends: Arc<AtomicBool>,
    thread: JoinHandle<Tally>,
}

impl Load {
    /// Starts clients in the network namespace `network` that send requests to `targets` in turn.
    pub fn start(network: PathBuf, targets: Vec<SocketAddr>) -> Self {
        let ends = Arc::new(AtomicBool::new(false));
        let stop = ends.clone();
        let thread = std::thread::spawn(move || {
            let tally = Arc::new(Mutex::new(Tally::default()));
            let work = || {
                let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
                runtime.block_on(clients(&targets, &stop, &tally));
                Ok(())
            };
            net::netlink::netns::within(&network, work).unwrap();
            std::mem::take(&mut *tally.lock().unwrap())
        });
        Self { ends, thread }
    }

    /// Stops sending requests, waits for outstanding responses, and returns the results.
    pub fn end(self) -> Tally {
        self.ends.store(true, Ordering::Relaxed);
        let tally = self.thread.join().unwrap();
        eprintln!(
            "{} requests succeeded, {} of them after a retry; highest latency {:?}",
            tally.answered, tally.again, tally.longest
        );
        tally
    }
}

async fn clients(targets: &[SocketAddr], ends: &Arc<AtomicBool>, tally: &Arc<Mutex<Tally>>) {
    let mut all = JoinSet::new();
    for keeper in 0..KEEPERS {
        all.spawn(keep(targets[keeper % targets.len()], ends.clone(), tally.clone()));
    }
    let mut ticks = tokio::time::interval(PACE);
    for target in targets.iter().cycle().copied() {
        ticks.tick().await;
        if ends.load(Ordering::Relaxed) {
            break;
        }
        let tally = tally.clone();
        all.spawn(async move {
            let begin = Instant::now();
            note(&tally, begin, ask(&tally, None, target).await.map(|_| false));
        });
        while all.try_join_next().is_some() {}
    }
    while all.join_next().await.is_some() {}
}

/// Sends requests one after another on one connection, and reconnects when it is closed.
async fn keep(target: SocketAddr, ends: Arc<AtomicBool>, tally: Arc<Mutex<Tally>>) {
    let mut kept = None;
    while !ends.load(Ordering::Relaxed) {
        let begin = Instant::now();
        let had = kept.is_some();
        let mut answer = ask(&tally, kept.take(), target).await;
        let closed = had && answer.as_ref().is_err_and(|(_, heard)| !heard);
        if closed {
            answer = ask(&tally, None, target).await;
        }
        let answer = answer.map(|connection| kept = Some(connection));
        note(&tally, begin, answer.map(|()| closed));
        tokio::time::sleep(Duration::from_millis(30)).await;
    }
}

fn note(tally: &Mutex<Tally>, begin: Instant, answer: Result<bool, (Lost, bool)>) {
    let mut tally = tally.lock().unwrap();
    match answer {
        Ok(again) => {
            tally.answered += 1;
            tally.again += u32::from(again);
            tally.longest = tally.longest.max(begin.elapsed());
        }
        Err((lost, _)) => tally.lost.push(lost),
    }
}

/// Sends a request on the given connection, or on a new one. The error includes whether part of a response had arrived.
async fn ask(tally: &Mutex<Tally>, kept: Option<Connection>, target: SocketAddr) -> Result<Connection, (Lost, bool)> {
    let begin = Instant::now();
    let lost = |connected, failed: String| {
        let at = SystemTime::now().duration_since(UNIX_EPOCH).unwrap();
        Lost { connected, reason: format!("{target}, after {:?}, at @{}: {failed}", begin.elapsed(), at.as_secs_f64()) }
    };
    let (mut stream, connected) = match kept {
        Some(kept) => kept,
        None => match tokio::time::timeout(PATIENCE, TcpStream::connect(target)).await {
            Ok(Ok(stream)) => (stream, Instant::now()),
            failed => return Err((lost(None, format!("{failed:?}")), false)),
        },
    };
    let mut heard = Vec::new();
    let answer = async {
        stream.write_all(REQUEST).await?;
        while !heard.ends_with(b"\r\n\r\nok") {
            if stream.read_buf(&mut heard).await? == 0 {
                return Err(std::io::ErrorKind::UnexpectedEof.into());
            }
        }
        Ok::<(), std::io::Error>(())
    };
    let asked = Instant::now();
    let answered = tokio::time::timeout(PATIENCE, answer).await;
    {
        let mut tally = tally.lock().unwrap();
        tally.silence = tally.silence.max(asked.elapsed());
    }
    match answered {
        Ok(Ok(())) => Ok((stream, connected)),
        failed => Err((lost(Some(connected), format!("{failed:?}")), !heard.is_empty())),
    }
}
