//! The agent's client for netd.

use std::collections::BTreeSet;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use model::MeshKey;
use tokio::net::UnixStream;
use tokio::process::Command;
use tokio::time::timeout;

use super::SOCKET;
use super::protocol::{self, Reply, Report, Request, Reservation, Tables, VERSION};
use crate::Error;
use crate::peers::{PathMtu, PeerState};

/// Timeout for a request to netd. Opening the sockets of 1,000 containers takes about 200 ms.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(15);
/// Timeout for a newly started netd to accept connections.
const START_TIMEOUT: Duration = Duration::from_secs(5);

/// A connection to netd.
#[derive(Debug)]
pub struct Client {
    stream: UnixStream,
    path: PathBuf,
    pid: u32,
    /// The tables that were sent to netd over this connection.
    sent: Option<Tables>,
}

impl Client {
    /// Connects to the netd socket in `run_dir`.
    pub async fn connect(run_dir: &Path) -> Result<Self, Error> {
        let path = run_dir.join(SOCKET);
        let stream = UnixStream::connect(&path).await;
        let mut stream =
            stream.map_err(|source| Error::NetdUnreachable { step: "connect to", path: path.clone(), source })?;
        let pid = with_timeout(&path, handshake(&mut stream)).await?;
        Ok(Self { stream, path, pid, sent: None })
    }

    /// Connects to netd, or starts it with `command` if it is not running. `command` must run [`main`](super::main).
    ///
    /// If netd is running a different binary, as after an upgrade, a new netd is started to take over. The caller must
    /// set up stdout and stderr on `command`, and move the new process to its own cgroup.
    pub async fn connect_or_spawn(run_dir: &Path, mut command: Command) -> Result<Self, Error> {
        let before = match Self::connect(run_dir).await {
            Ok(client) if runs_same_binary(client.pid, &command) => return Ok(client),
            Ok(client) => client,
            Err(Error::NetdUnreachable { source, .. })
                if matches!(source.kind(), io::ErrorKind::NotFound | io::ErrorKind::ConnectionRefused) =>
            {
                return Self::spawn(run_dir, command, None).await;
            }
            Err(error) => return Err(error),
        };

        command.arg("--takeover");
        match Self::spawn(run_dir, command, Some(before.pid)).await {
            Ok(successor) => Ok(successor),
            Err(error) => {
                tracing::warn!(%error, "netd handover failed; continuing with the netd of the previous release");
                Ok(before)
            }
        }
    }

    async fn spawn(run_dir: &Path, mut command: Command, before: Option<u32>) -> Result<Self, Error> {
        let path = run_dir.join(SOCKET);
        command.kill_on_drop(false);
        let mut child =
            command.spawn().map_err(|source| Error::NetdUnreachable { step: "start", path: path.clone(), source })?;
        let deadline = tokio::time::Instant::now() + START_TIMEOUT;

        loop {
            let last = match Self::connect(run_dir).await {
                Ok(client) if Some(client.pid) != before => return Ok(client),
                Ok(_) => {
                    let source = io::ErrorKind::TimedOut.into();
                    Error::NetdUnreachable { step: "take over from", path: path.clone(), source }
                }
                Err(error) => error,
            };

            if let Ok(Some(status)) = child.try_wait() {
                let source = io::Error::other(format!("the process exited immediately with {status}"));
                return Err(Error::NetdUnreachable { step: "start", path, source });
            }

            if tokio::time::Instant::now() >= deadline {
                return Err(last);
            }
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }

    /// Returns the process ID of netd.
    pub const fn pid(&self) -> u32 {
        self.pid
    }

    /// Replaces netd's tables and returns a report of partial failures. If only DNS entries were added, only those are
    /// sent, so the cost of adding a container does not depend on the number of containers.
    pub async fn set_tables(&mut self, tables: &Tables) -> Result<Report, Error> {
        let sent = self.sent.take();
        let request = match sent.as_ref().and_then(|sent| tables.names_since(sent)) {
            Some(names) => Request::AddNames(Box::new(names)),
            None => Request::SetTables(Box::new(tables.clone())),
        };
        self.send_update(request, sent).await
    }

    /// Adds DNS entries and ports to the tables already sent over this connection. If a DNS name already exists, the
    /// new addresses are added to it.
    pub async fn add(&mut self, more: Tables) -> Result<Report, Error> {
        let sent = self
            .sent
            .take()
            .ok_or_else(|| Error::NetdMessage { reason: "cannot add entries before the tables are set".into() })?;
        let dns = more.dns.with_addresses_from(&sent.dns);
        let request = match more.ports.is_empty() {
            true => Request::AddNames(Box::new(dns)),
            false => Request::AddTables(Box::new(Tables { dns, ..more })),
        };
        self.send_update(request, Some(sent)).await
    }

    /// Returns whether the tables that were sent over this connection list exactly `ports`.
    pub fn has_sent_ports(&self, ports: &[Reservation]) -> bool {
        self.sent.as_ref().is_some_and(|sent| sent.ports == ports)
    }

    /// Reserves `ports` and releases all others. Call [`Self::set_tables`] next.
    ///
    /// # Errors
    /// Fails if netd does not respond. Ports that cannot be reserved are listed in the report.
    pub async fn reserve(&mut self, ports: &[Reservation]) -> Result<Report, Error> {
        self.sent = None;
        self.send_update(Request::Reserve(ports.to_vec()), None).await
    }

    async fn send_update(&mut self, request: Request, sent: Option<Tables>) -> Result<Report, Error> {
        let report = match self.call(&request).await? {
            Reply::Report(report) => report,
            other => return Err(unexpected(&other)),
        };
        self.sent = match (request, sent) {
            (Request::SetTables(tables), _) => Some(*tables),
            (Request::AddNames(names), Some(mut sent)) => {
                sent.dns.extend(*names);
                Some(sent)
            }
            (Request::AddTables(more), Some(mut sent)) => {
                sent.extend(*more);
                Some(sent)
            }
            _ => None,
        };
        Ok(report)
    }

    /// Pings all mesh peers and returns their state.
    pub async fn peers(&mut self) -> Result<Vec<PeerState>, Error> {
        self.request_peers(&Request::Peers).await
    }

    /// Returns the last known state of the mesh peers without pinging them. The result does not show whether they are
    /// reachable now.
    pub async fn known_peers(&mut self) -> Result<Vec<PeerState>, Error> {
        self.request_peers(&Request::KnownPeers).await
    }

    /// Returns the mesh peers that have responded since the previous call, and sends echo requests to `targets`.
    pub async fn echo(&mut self, targets: BTreeSet<MeshKey>) -> Result<BTreeSet<MeshKey>, Error> {
        match self.call(&Request::Echo(targets)).await? {
            Reply::Echo(responded) => Ok(responded),
            other => Err(unexpected(&other)),
        }
    }

    /// Probes the path MTU to the other nodes, up to `max_packet_bytes`.
    pub async fn probe_mtu(&mut self, max_packet_bytes: u32) -> Result<PathMtu, Error> {
        match self.call(&Request::ProbeMtu { max_packet_bytes }).await? {
            Reply::PathMtu(lengths) => Ok(lengths),
            other => Err(unexpected(&other)),
        }
    }

    /// Replaces this node's WireGuard key with a new one.
    pub async fn renew_key(&mut self) -> Result<(), Error> {
        match self.call(&Request::RenewKey).await? {
            Reply::Done => Ok(()),
            other => Err(unexpected(&other)),
        }
    }

    async fn request_peers(&mut self, request: &Request) -> Result<Vec<PeerState>, Error> {
        match self.call(request).await? {
            Reply::Peers(peers) => Ok(peers),
            other => Err(unexpected(&other)),
        }
    }

    /// Waits until netd exits. netd never sends unsolicited messages, so any read result means that the connection is
    /// finished.
    pub async fn wait_for_exit(mut self) {
        let _ = protocol::read::<Reply>(&mut self.stream).await;
    }

    /// Shuts netd down, which stops DNS and releases the reserved ports.
    pub async fn shutdown(mut self) -> Result<(), Error> {
        match self.call(&Request::Shutdown).await? {
            Reply::Done => Ok(()),
            other => Err(unexpected(&other)),
        }
    }

    async fn call(&mut self, request: &Request) -> Result<Reply, Error> {
        let stream = &mut self.stream;
        with_timeout(&self.path, async {
            protocol::write(stream, request).await?;
            let reply = protocol::read(stream).await?;
            reply.ok_or_else(|| Error::NetdMessage { reason: "netd closed the connection during a request".into() })
        })
        .await
    }
}

/// Returns whether process `pid` is running the same executable as `command`. Returns `true` if this cannot be
/// determined.
fn runs_same_binary(pid: u32, command: &Command) -> bool {
    let file = |path: &Path| std::fs::metadata(path).map(|file| (file.dev(), file.ino())).ok();
    match (file(Path::new(&format!("/proc/{pid}/exe"))), file(Path::new(command.as_std().get_program()))) {
        (Some(running), Some(program)) => running == program,
        _ => true,
    }
}

/// Exchanges protocol versions with netd and returns its process ID.
pub(super) async fn handshake(stream: &mut UnixStream) -> Result<u32, Error> {
    protocol::write(stream, &Request::Hello { version: VERSION }).await?;
    match protocol::read(stream).await? {
        Some(Reply::Hello { version: VERSION, pid }) => Ok(pid),
        Some(Reply::Hello { version, .. }) => Err(Error::NetdVersion { theirs: version, ours: VERSION }),
        Some(other) => Err(unexpected(&other)),
        None => Err(Error::NetdMessage {
            reason: "netd closed the connection before responding to the Hello request".into(),
        }),
    }
}

fn unexpected(reply: &Reply) -> Error {
    let name = match reply {
        Reply::Hello { .. } => "hello",
        Reply::Report(_) => "report",
        Reply::Handover(_) => "handover",
        Reply::Done => "done",
        Reply::Peers(_) => "list of peers",
        Reply::PathMtu(_) => "MTU probe result",
        Reply::Echo(_) => "echo result",
    };
    Error::NetdMessage { reason: format!("unexpected response: {name}") }
}

async fn with_timeout<T>(path: &Path, work: impl Future<Output = Result<T, Error>>) -> Result<T, Error> {
    timeout(REQUEST_TIMEOUT, work).await.unwrap_or_else(|_| {
        Err(Error::NetdUnreachable {
            step: "get a response from",
            path: path.into(),
            source: io::ErrorKind::TimedOut.into(),
        })
    })
}
