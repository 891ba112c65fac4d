//! The agent's side of netd.

use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use tokio::net::UnixStream;
use tokio::process::Command;
use tokio::time::timeout;

use super::SOCKET;
use super::protocol::{self, Reply, Report, Request, Tables, VERSION};
use crate::Error;
use crate::peers::{Lengths, PeerState};

/// How long netd has for an answer; a thousand containers' sockets take it about 200 ms.
const PATIENCE: Duration = Duration::from_secs(15);
/// How long a netd that was just started has until it answers.
const START: Duration = Duration::from_secs(5);

/// A connection to netd.
#[derive(Debug)]
pub struct Client {
    stream: UnixStream,
    path: PathBuf,
    pid: u32,
    /// What netd has from this connection.
    told: Option<Tables>,
}

impl Client {
    /// Connects to the netd of a run directory.
    pub async fn connect(run_dir: &Path) -> Result<Self, Error> {
        let path = run_dir.join(SOCKET);
        let stream = UnixStream::connect(&path).await;
        let mut stream =
            stream.map_err(|source| Error::NetdUnreachable { step: "connect to", path: path.clone(), source })?;
        let pid = bounded(&path, greet(&mut stream)).await?;
        Ok(Self { stream, path, pid, told: None })
    }

    /// Connects, and where none answers starts one with the given command, which runs [`main`](super::main). One that runs another
    /// program, as after an upgrade, hands everything over to a new one. Its output goes where the command says; the caller places it in a
    /// cgroup beside its own.
    pub async fn connect_or_spawn(run_dir: &Path, mut command: Command) -> Result<Self, Error> {
        let before = match Self::connect(run_dir).await {
            Ok(client) if runs(client.pid, &command) => return Ok(client),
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
                tracing::warn!(%error, "netd of another release goes on, as it could not hand over");
                Ok(before)
            }
        }
    }

    async fn spawn(run_dir: &Path, mut command: Command, before: Option<u32>) -> Result<Self, Error> {
        let path = run_dir.join(SOCKET);
        command.kill_on_drop(false);
        let mut child =
            command.spawn().map_err(|source| Error::NetdUnreachable { step: "start", path: path.clone(), source })?;
        let deadline = tokio::time::Instant::now() + START;
        loop {
            let last = match Self::connect(run_dir).await {
                Ok(client) if Some(client.pid) != before => return Ok(client),
                Ok(_) => {
                    let source = io::ErrorKind::TimedOut.into();
                    Error::NetdUnreachable { step: "have a successor take over from", path: path.clone(), source }
                }
                Err(error) => error,
            };
            if let Ok(Some(status)) = child.try_wait() {
                let source = io::Error::other(format!("it ended at once with {status}"));
                return Err(Error::NetdUnreachable { step: "start", path, source });
            }
            if tokio::time::Instant::now() >= deadline {
                return Err(last);
            }
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }

    /// Process id of this netd.
    pub const fn pid(&self) -> u32 {
        self.pid
    }

    /// Puts tables in the place of those before; what could not be done is in the report. Where only names have come, they alone are
    /// told: one more container costs the same however many others there are.
    pub async fn set_tables(&mut self, tables: &Tables) -> Result<Report, Error> {
        let told = self.told.take();
        let request = match told.as_ref().and_then(|told| tables.names_since(told)) {
            Some(names) => Request::AddNames(Box::new(names)),
            None => Request::SetTables(Box::new(tables.clone())),
        };
        self.tell(request, told).await
    }

    /// Adds names and ports to the tables that this connection has told; a name that is there means the further addresses, too.
    pub async fn add(&mut self, more: Tables) -> Result<Report, Error> {
        let told = self.told.take().ok_or_else(|| Error::NetdMessage { reason: "names before tables".into() })?;
        let dns = more.dns.beside(&told.dns);
        let request = match more.ports.is_empty() {
            // An older netd knows this one, too.
            true => Request::AddNames(Box::new(dns)),
            false => Request::AddTables(Box::new(Tables { dns, ..more })),
        };
        self.tell(request, Some(told)).await
    }

    async fn tell(&mut self, request: Request, told: Option<Tables>) -> Result<Report, Error> {
        let report = match self.ask(&request).await? {
            Reply::Report(report) => report,
            other => return Err(unexpected(&other)),
        };
        self.told = match (request, told) {
            (Request::SetTables(tables), _) => Some(*tables),
            (Request::AddNames(names), Some(mut told)) => {
                told.dns.extend(*names);
                Some(told)
            }
            (Request::AddTables(more), Some(mut told)) => {
                told.extend(*more);
                Some(told)
            }
            _ => None,
        };
        Ok(report)
    }

    /// The other nodes as this one's end of the mesh knows them, each after it was asked for a sign of life.
    pub async fn peers(&mut self) -> Result<Vec<PeerState>, Error> {
        self.list(&Request::Peers).await
    }

    /// The same without a word to them: whether they answer now is not known.
    pub async fn known_peers(&mut self) -> Result<Vec<PeerState>, Error> {
        self.list(&Request::KnownPeers).await
    }

    /// Which packets of at most so many bytes come whole to the other nodes.
    pub async fn measure(&mut self, longest: u32) -> Result<Lengths, Error> {
        match self.ask(&Request::Measure { longest }).await? {
            Reply::Lengths(lengths) => Ok(lengths),
            other => Err(unexpected(&other)),
        }
    }

    /// Has this node get another key in the mesh.
    pub async fn renew_key(&mut self) -> Result<(), Error> {
        match self.ask(&Request::RenewKey).await? {
            Reply::Done => Ok(()),
            other => Err(unexpected(&other)),
        }
    }

    async fn list(&mut self, request: &Request) -> Result<Vec<PeerState>, Error> {
        match self.ask(request).await? {
            Reply::Peers(peers) => Ok(peers),
            other => Err(unexpected(&other)),
        }
    }

    /// Waits until this netd ends. It never speaks first, so anything but silence is its end.
    pub async fn ended(mut self) {
        let _ = protocol::read::<Reply>(&mut self.stream).await;
    }

    /// Ends netd: names and reserved ports go with it.
    pub async fn shutdown(mut self) -> Result<(), Error> {
        match self.ask(&Request::Shutdown).await? {
            Reply::Done => Ok(()),
            other => Err(unexpected(&other)),
        }
    }

    async fn ask(&mut self, request: &Request) -> Result<Reply, Error> {
        let stream = &mut self.stream;
        bounded(&self.path, async {
            protocol::write(stream, request).await?;
            let reply = protocol::read(stream).await?;
            reply.ok_or_else(|| Error::NetdMessage { reason: "netd ended in the middle of a request".into() })
        })
        .await
    }
}

/// Whether a process runs the program of a command, as far as that can be told.
fn runs(pid: u32, command: &Command) -> bool {
    let file = |path: &Path| std::fs::metadata(path).map(|file| (file.dev(), file.ino())).ok();
    match (file(Path::new(&format!("/proc/{pid}/exe"))), file(Path::new(command.as_std().get_program()))) {
        (Some(running), Some(program)) => running == program,
        _ => true,
    }
}

/// Exchanges versions; returns netd's process id.
pub(super) async fn greet(stream: &mut UnixStream) -> Result<u32, Error> {
    protocol::write(stream, &Request::Hello { version: VERSION }).await?;
    match protocol::read(stream).await? {
        Some(Reply::Hello { version: VERSION, pid }) => Ok(pid),
        Some(Reply::Hello { version, .. }) => Err(Error::NetdVersion { theirs: version, ours: VERSION }),
        Some(other) => Err(unexpected(&other)),
        None => Err(Error::NetdMessage { reason: "netd ended before its hello".into() }),
    }
}

fn unexpected(reply: &Reply) -> Error {
    let name = match reply {
        Reply::Hello { .. } => "hello",
        Reply::Report(_) => "report",
        Reply::Handover(_) => "handover",
        Reply::Done => "done",
        Reply::Peers(_) => "list of peers",
        Reply::Lengths(_) => "list of lengths",
    };
    Error::NetdMessage { reason: format!("an unexpected {name}") }
}

async fn bounded<T>(path: &Path, work: impl Future<Output = Result<T, Error>>) -> Result<T, Error> {
    timeout(PATIENCE, work).await.unwrap_or_else(|_| {
        Err(Error::NetdUnreachable {
            step: "get an answer from",
            path: path.into(),
            source: io::ErrorKind::TimedOut.into(),
        })
    })
}
