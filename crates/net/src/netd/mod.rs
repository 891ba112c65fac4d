//! `orca netd`: the process that keeps DNS and published ports working across daemon restarts.
//!
//! The agent sends complete tables, and then incremental additions, over `RUN_DIR/netd.sock`. netd holds each
//! container's DNS sockets and the sockets that reserve published ports. It keeps serving the last tables while no
//! daemon is running. With `--takeover`, a new netd receives all state from the old one without losing a DNS query.
//!
//! - [`protocol`]: the messages.
//! - [`Client`]: the agent's client.
//! - [`main`]: the entry point of the process.

mod backends;
mod client;
mod fd_handover;
mod pasta;
mod persist;
mod port_limit;
mod ports;
pub mod protocol;
mod sources;
mod state;
mod tcp_proxy;
mod udp_proxy;

use std::ffi::OsString;
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use model::ContainerId;
use tokio::net::{UnixListener, UnixStream};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::{Mutex, Notify, OwnedMutexGuard};
use tokio::task::JoinSet;

use crate::mesh::MeshBackend;
use crate::peers::{MIN_MTU, PathMtu, PeerState};
use crate::{Error, NodeNetns, dns};
pub use client::Client;
use pasta::Pasta;
pub use pasta::{MissingRequirement, is_pasta_outdated, missing_for_pasta};
pub use ports::{ServerSocket, can_bind, can_reserve, host_servers, privileged_port_remedy};
pub use protocol::{MeshReport, ProxiedPort, Report, Reservation, Tables};
use protocol::{Reply, Request, VERSION};
use state::State;
use tcp_proxy::ConnectionLimit;

/// File name of netd's Unix socket in the run directory.
pub const SOCKET: &str = "netd.sock";

/// How long netd keeps proxying existing connections after it has handed over to a successor.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(3600);

/// Packet sizes in bytes to probe if the largest size does not get through. Each is the mesh MTU for a common link
/// type: small jumbo frames, Ethernet (1500), PPPoE (1492), some clouds (1460) and VPNs (1400).
const FALLBACK_MTUS: [u16; 5] = [8_000, 1_420, 1_412, 1_380, 1_320];
/// Number of times that unacknowledged MTU probes are sent.
const MTU_PROBE_ATTEMPTS: usize = 5;
/// How long to wait for acknowledgements after each round of MTU probes.
const MTU_PROBE_TIMEOUT: Duration = Duration::from_millis(300);

/// Interval between checks that each container's DNS redirect is still in place.
const DNS_CHECK_INTERVAL: Duration = Duration::from_secs(30);

/// Interval between checks that pasta is running.
const PASTA_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Maximum number of concurrent clients. It allows for one daemon, a successor and some connections that are closing.
const MAX_CLIENTS: usize = 16;

/// Runs netd until it is asked to shut down. Arguments: `--run-dir DIR [--takeover]`.
///
/// Must be called in a dedicated process, in the host's network namespace.
pub fn main(arguments: impl IntoIterator<Item = OsString>) -> ExitCode {
    let (run_dir, takeover) = match parse(arguments) {
        Ok(parsed) => parsed,
        Err(message) => {
            eprintln!("orca netd: {message}");
            return ExitCode::from(125);
        }
    };

    // Start a new session, so that signals to the daemon's terminal or process group do not reach netd. This fails
    // harmlessly for a session leader.
    let _ = nix::unistd::setsid();
    ports::raise_nofile_limit();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let result = match runtime {
        Ok(runtime) => {
            let local = tokio::task::LocalSet::new();
            local.block_on(&runtime, run(&run_dir, takeover))
        }
        Err(source) => Err(Error::Socket { step: "start the async runtime", source }),
    };

    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("orca netd: {error}");
            ExitCode::FAILURE
        }
    }
}

fn parse(arguments: impl IntoIterator<Item = OsString>) -> Result<(PathBuf, bool), String> {
    let mut run_dir = None;
    let mut takeover = false;
    let mut arguments = arguments.into_iter();
    while let Some(argument) = arguments.next() {
        match argument.to_str() {
            Some("--run-dir") => run_dir = arguments.next().map(PathBuf::from),
            Some("--takeover") => takeover = true,
            _ => return Err(format!("unknown argument {argument:?}; usage: netd --run-dir DIR [--takeover]")),
        }
    }
    Ok((run_dir.ok_or("missing required argument --run-dir DIR")?, takeover))
}

async fn run(run_dir: &Path, takeover: bool) -> Result<(), Error> {
    let path = run_dir.join(SOCKET);
    let mut predecessor = None;
    let mut state = State::new(run_dir);
    match connect(&path).await {
        Ok(stream) if takeover => {
            let (adopted, stream) = take_over(stream, run_dir).await?;
            state = adopted;
            predecessor = Some(stream);
        }
        Ok(_) => {
            let source = io::Error::new(
                io::ErrorKind::AddrInUse,
                "another netd is already running; use --takeover to replace it",
            );
            return Err(Error::NetdUnreachable { step: "start", path, source });
        }
        Err(_) => {}
    }

    let listener = listen(&path)?;
    if let Some(mut stream) = predecessor.take() {
        // This process now has all descriptors and owns the socket path, so the previous netd can stop.
        protocol::write(&mut stream, &Request::TakeOver).await?;
        protocol::read::<Reply>(&mut stream).await?;
        // The mesh threads of the previous netd have stopped, so this process can take over the mesh.
        state.resume_mesh();
        predecessor = Some(stream);
    }

    let pasta = NodeNetns::find(run_dir).path().map(|netns| Pasta::new(run_dir, netns));
    serve(listener, state, pasta, predecessor).await
}

async fn connect(path: &Path) -> io::Result<UnixStream> {
    UnixStream::connect(path).await
}

async fn take_over(mut stream: UnixStream, run_dir: &Path) -> Result<(State, UnixStream), Error> {
    client::handshake(&mut stream).await?;
    protocol::write(&mut stream, &Request::TakeOver).await?;
    let Some(Reply::Handover(handover)) = protocol::read(&mut stream).await? else {
        return Err(Error::NetdMessage { reason: "the previous netd did not send its state".into() });
    };
    let descriptors = fd_handover::receive(&stream, &handover).await?;
    Ok((State::adopt(*handover, descriptors, run_dir)?, stream))
}

/// Binds the socket under a temporary name and renames it into place, so that clients always find a listening socket.
fn listen(path: &Path) -> Result<UnixListener, Error> {
    let failed = |source| Error::NetdUnreachable { step: "bind the socket of", path: path.into(), source };
    let fresh = path.with_extension(format!("sock.{}", std::process::id()));
    let listener = UnixListener::bind(&fresh).map_err(failed)?;
    std::fs::set_permissions(&fresh, std::fs::Permissions::from_mode(0o600)).map_err(failed)?;
    sys::fs::rename(&fresh, path).map_err(failed)?;
    Ok(listener)
}

struct Netd {
    state: Mutex<State>,
    /// `None` if the node uses the host's namespace, and after a shutdown.
    pasta: Arc<Mutex<Option<Pasta>>>,
    shutdown: Notify,
    /// The connection to the previous netd, which may still be proxying connections.
    predecessor: Mutex<Option<UnixStream>>,
    /// The connection to the netd that took over, and the [`ConnectionLimit`] used to wait for this process's remaining
    /// proxied connections.
    successor: Mutex<Option<(UnixStream, ConnectionLimit)>>,
}

async fn serve(
    listener: UnixListener,
    state: State,
    pasta: Option<Pasta>,
    predecessor: Option<UnixStream>,
) -> Result<(), Error> {
    let failed = |source| Error::Socket { step: "install signal handlers", source };
    let mut terminate = signal(SignalKind::terminate()).map_err(failed)?;
    // Ignore SIGINT and SIGHUP, which are meant for the daemon. Only SIGTERM stops netd.
    let mut interrupt = signal(SignalKind::interrupt()).map_err(failed)?;
    let mut hangup = signal(SignalKind::hangup()).map_err(failed)?;
    let netd = Rc::new(Netd {
        state: Mutex::new(state),
        pasta: Arc::new(Mutex::new(pasta)),
        shutdown: Notify::new(),
        predecessor: Mutex::new(predecessor),
        successor: Mutex::default(),
    });

    let mut tasks = JoinSet::new();
    let names = Rc::clone(&netd);
    tasks.spawn_local(async move { names.repair_dns_redirects().await });
    let uplink = Rc::clone(&netd);
    tasks.spawn_local(async move { uplink.supervise_pasta().await });
    let clients = Rc::new(tokio::sync::Semaphore::new(MAX_CLIENTS));
    loop {
        tokio::select! {
            () = netd.shutdown.notified() => break,
            _ = terminate.recv() => {
                netd.stop_pasta().await;
                return Ok(());
            }
            _ = interrupt.recv() => {}
            _ = hangup.recv() => {}
            accepted = listener.accept() => {
                let Ok((stream, _)) = accepted else {
                    tokio::time::sleep(Duration::from_millis(50)).await;
                    continue;
                };
                let (netd, clients) = (Rc::clone(&netd), Rc::clone(&clients));
                while tasks.try_join_next().is_some() {}
                tasks.spawn_local(async move {
                    let Ok(_permit) = clients.try_acquire() else { return };
                    if let Err(error) = netd.handle_client(stream).await {
                        tracing::warn!(%error, "dropped a netd client after an error");
                    }
                });
            }
        }
    }

    // Disconnect all clients, so that the daemon reconnects to the successor.
    drop((listener, tasks));
    tokio::select! {
        () = netd.drain() => {}
        _ = terminate.recv() => {}
    }
    Ok(())
}

impl Netd {
    async fn supervise_pasta(&self) {
        while self.ensure_pasta().await.is_some() {
            tokio::time::sleep(PASTA_CHECK_INTERVAL).await;
        }
    }

    /// Starts pasta if the node needs it and it is not running. Returns the value of [`Report::pasta`].
    async fn ensure_pasta(&self) -> Option<Result<u32, String>> {
        let mut pasta = OwnedMutexGuard::try_map(Arc::clone(&self.pasta).lock_owned().await, Option::as_mut).ok()?;
        let ensure = move || pasta.ensure_running().map_err(|error| error.to_string());
        Some(tokio::task::spawn_blocking(ensure).await.unwrap_or_else(|error| Err(error.to_string())))
    }

    async fn stop_pasta(&self) {
        if let Some(pasta) = self.pasta.lock().await.take() {
            pasta.stop();
        }
    }

    /// Replies to a table update once the uplink works, so that a new container's first packet gets through.
    async fn send_report(&self, stream: &mut UnixStream, report: Report) -> Result<(), Error> {
        let report = Report { pasta: self.ensure_pasta().await, ..report };
        protocol::write(stream, &Reply::Report(report)).await
    }

    /// Periodically checks each container's DNS redirect, and restarts DNS for containers that have lost it.
    async fn repair_dns_redirects(&self) {
        loop {
            tokio::time::sleep(DNS_CHECK_INTERVAL).await;
            let containers = self.state.lock().await.dns_clients();
            let is_broken = |(_, netns): &(ContainerId, PathBuf)| {
                dns::is_redirected(netns).is_ok_and(|is_redirected| !is_redirected)
            };
            // Each check needs a thread inside the container's namespace. DNS keeps being served in the meantime.
            let check = move || containers.into_iter().filter(is_broken).collect::<Vec<_>>();
            let broken = tokio::task::spawn_blocking(check).await.unwrap_or_default();
            self.state.lock().await.restart_dns(broken);
        }
    }

    async fn handle_client(&self, mut stream: UnixStream) -> Result<(), Error> {
        let Some(Request::Hello { version }) = protocol::read(&mut stream).await? else {
            return Err(Error::NetdMessage {
                reason: "protocol error: the first message on a connection must be a Hello request".into(),
            });
        };

        protocol::write(&mut stream, &Reply::Hello { version: VERSION, pid: std::process::id() }).await?;
        if version != VERSION {
            return Err(Error::NetdVersion { theirs: version, ours: VERSION });
        }

        while let Some(request) = protocol::read(&mut stream).await? {
            match request {
                Request::Hello { .. } => {
                    return Err(Error::NetdMessage {
                        reason: "protocol error: duplicate Hello request on one connection".into(),
                    });
                }
                Request::SetTables(tables) => {
                    let report = self.state.lock().await.set_tables(*tables);
                    self.send_report(&mut stream, report).await?;
                }
                Request::AddNames(names) => {
                    let report = self.state.lock().await.add(Tables { dns: *names, ..Tables::default() });
                    self.send_report(&mut stream, report).await?;
                }
                Request::AddTables(more) => {
                    let report = self.state.lock().await.add(*more);
                    self.send_report(&mut stream, report).await?;
                }
                Request::Reserve(ports) => {
                    let report = self.state.lock().await.reserve(&ports.into_iter().collect());
                    protocol::write(&mut stream, &Reply::Report(report)).await?;
                }
                Request::TakeOver => return self.hand_over(stream).await,
                Request::Peers => protocol::write(&mut stream, &Reply::Peers(self.peers().await)).await?,
                Request::KnownPeers => {
                    let peers = self.state.lock().await.mesh().map(MeshBackend::peers).unwrap_or_default();
                    protocol::write(&mut stream, &Reply::Peers(peers)).await?;
                }
                Request::Echo(targets) => {
                    let responded = self.state.lock().await.mesh().map(|mesh| mesh.echo(&targets)).unwrap_or_default();
                    protocol::write(&mut stream, &Reply::Echo(responded)).await?;
                }
                Request::ProbeMtu { max_packet_bytes } => {
                    let lengths = self.probe_mtu(max_packet_bytes).await;
                    protocol::write(&mut stream, &Reply::PathMtu(lengths)).await?;
                }
                Request::RenewKey => {
                    self.state.lock().await.renew_key()?;
                    protocol::write(&mut stream, &Reply::Done).await?;
                }
                Request::Shutdown => {
                    self.stop_pasta().await;
                    self.stop_predecessor().await;
                    protocol::write(&mut stream, &Reply::Done).await?;
                    self.shutdown.notify_one();
                    return Ok(());
                }
            }
        }
        Ok(())
    }

    /// Pings all mesh peers and returns their state once all have responded or the timeout has expired. Other clients
    /// are not blocked in the meantime.
    async fn peers(&self) -> Vec<PeerState> {
        let start = tokio::time::Instant::now();
        let timeout = self.state.lock().await.mesh().map(MeshBackend::ping_peers).unwrap_or_default();
        loop {
            let peers = self.state.lock().await.mesh().map(MeshBackend::peers).unwrap_or_default();
            if peers.iter().all(|peer| peer.responded) || start.elapsed() >= timeout {
                return peers;
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    /// Probes the path MTU to the other nodes, up to `max_packet_bytes`. Peers acknowledge each probe they receive.
    /// Larger probes are sent first, so if only a smaller probe is acknowledged, the larger one was lost.
    async fn probe_mtu(&self, max_packet_bytes: u32) -> PathMtu {
        let smallest = MIN_MTU as u16;
        let max_packet_bytes = u16::try_from(max_packet_bytes).unwrap_or(u16::MAX).max(smallest);
        let between = FALLBACK_MTUS.into_iter().filter(|length| (smallest + 1..max_packet_bytes).contains(length));
        let all: Vec<u16> = [max_packet_bytes].into_iter().chain(between).chain([smallest]).collect();

        // Most paths support the largest size.
        let first = [max_packet_bytes, smallest];
        let probed = async || self.state.lock().await.mesh().map(MeshBackend::probed_mtus).unwrap_or_default();
        'tries: for attempt in 0..MTU_PROBE_ATTEMPTS {
            let lengths = if attempt < 2 { &first[..] } else { &all[..] };
            if let Some(backend) = self.state.lock().await.mesh() {
                backend.probe_mtu(lengths, attempt == 0);
            }
            let start = tokio::time::Instant::now();
            while start.elapsed() < MTU_PROBE_TIMEOUT {
                if probed().await.iter().all(|length| *length >= max_packet_bytes) {
                    break 'tries;
                }
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        }

        let probed = probed().await;
        let acknowledged = probed.iter().copied().filter(|length| *length > 0);
        PathMtu {
            max_packet_bytes: acknowledged.min().map(u32::from),
            unresponsive_peers: probed.iter().filter(|length| **length == 0).count(),
        }
    }

    /// Hands all state over to a successor. The state stays locked until the successor confirms, so the tables cannot
    /// change during the handover.
    async fn hand_over(&self, mut stream: UnixStream) -> Result<(), Error> {
        let mut state = self.state.lock().await;
        let (handover, descriptors) = state.handover();
        protocol::write(&mut stream, &Reply::Handover(Box::new(handover))).await?;
        fd_handover::send(&stream, &descriptors).await?;
        let confirmed = protocol::read::<Request>(&mut stream);
        let confirmed = tokio::time::timeout(Duration::from_secs(10), confirmed).await;

        if matches!(confirmed, Ok(Ok(Some(Request::TakeOver)))) {
            let limit = state.finish_handover();
            let notified = protocol::write(&mut stream, &Reply::Done).await;
            *self.successor.lock().await = Some((stream, limit));
            self.shutdown.notify_one();
            return notified;
        }
        Ok(())
    }

    /// Waits for the remaining proxied connections to close. Returns early after the drain timeout, or if the successor
    /// forwards a shutdown request.
    async fn drain(&self) {
        let Some((mut successor, limit)) = self.successor.lock().await.take() else { return };
        let notified = async {
            while let Ok(Some(request)) = protocol::read::<Request>(&mut successor).await {
                if request == Request::Shutdown {
                    return self.stop_predecessor().await;
                }
            }
            // The successor was killed and will be replaced, so keep draining.
            std::future::pending().await
        };

        tokio::select! {
            () = limit.drained() => {}
            () = notified => {}
            () = tokio::time::sleep(DRAIN_TIMEOUT) => {}
        }
    }

    /// Shuts down the previous netd in case it is still proxying connections. Usually it has already exited.
    async fn stop_predecessor(&self) {
        if let Some(stream) = self.predecessor.lock().await.as_mut() {
            let _ = protocol::write(stream, &Request::Shutdown).await;
        }
    }
}
