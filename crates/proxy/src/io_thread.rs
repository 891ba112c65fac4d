//! The I/O threads. Each has its own runtime and connection pool, so a request never moves between threads.

use std::io;
use std::rc::Rc;
use std::sync::{Arc, mpsc};
use std::thread::JoinHandle;
use std::time::Duration;

use tokio::net::TcpListener;
use tokio::runtime::{Builder, Handle, LocalOptions};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::sync::watch;
use tokio::task::{JoinSet, spawn_local};

use crate::access_log::LogBuffer;
use crate::connection::{self, Accepted};
use crate::counts::Gauge;
use crate::options::Scheme;
use crate::pool::Pool;
use crate::state::{Local, Shared};

/// How long a listener waits when there is no room for another connection.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);
const PRUNE_INTERVAL: Duration = Duration::from_secs(5);

pub enum Command {
    /// Accept connections and distribute them among these threads.
    Listen(Scheme, TcpListener, Vec<IoThread>),
    /// Close the listeners, and then drop the sender.
    StopAccepting(mpsc::Sender<()>),
    Serve(Accepted),
    /// Close the idle connections to removed backends.
    Prune,
    /// Start the graceful shutdown, and then drop the sender.
    Drain(mpsc::Sender<()>),
    Exit,
}

/// A handle to an I/O thread.
#[derive(Clone)]
pub struct IoThread {
    /// The connection limit bounds this queue.
    commands: UnboundedSender<Command>,
    pub runtime: Handle,
    pub connections: Gauge,
}

impl IoThread {
    pub fn start(shared: Arc<Shared>) -> io::Result<(Self, JoinHandle<()>)> {
        let (commands, receiver) = unbounded_channel();
        let (report, started) = mpsc::channel();
        let thread = std::thread::Builder::new().name("proxy-io".into()).spawn(move || {
            match Builder::new_current_thread().enable_all().build_local(LocalOptions::default()) {
                Ok(runtime) => {
                    let _ = report.send(Ok(runtime.handle().clone()));
                    runtime.block_on(run(shared, receiver));
                }
                Err(error) => _ = report.send(Err(error)),
            }
        })?;

        let runtime = started.recv().map_err(io::Error::other)??;
        Ok((Self { commands, runtime, connections: Gauge::default() }, thread))
    }

    pub fn send(&self, command: Command) {
        // The thread exits only when the proxy is dropped.
        let _ = self.commands.send(command);
    }
}

pub fn open_connections(threads: &[IoThread]) -> u64 {
    threads.iter().map(|thread| thread.connections.get()).sum()
}

async fn run(shared: Arc<Shared>, mut commands: UnboundedReceiver<Command>) {
    let log = shared.log.clone().map(LogBuffer::new);
    let local = Rc::new(Local { shared, pool: Pool::default(), log, is_draining: watch::Sender::new(false) });
    spawn_local(flush_log(Rc::clone(&local)));
    let mut listeners = JoinSet::new();
    let mut prune = tokio::time::interval(PRUNE_INTERVAL);
    loop {
        let command = tokio::select! {
            command = commands.recv() => command.unwrap_or(Command::Exit),
            _ = prune.tick() => Command::Prune,
        };
        match command {
            Command::Listen(scheme, listener, threads) => {
                listeners.spawn(accept(Arc::clone(&local.shared), scheme, listener, threads));
            }
            Command::StopAccepting(_done) => listeners.shutdown().await,
            Command::Serve(accepted) => _ = spawn_local(connection::serve(Rc::clone(&local), accepted)),
            Command::Prune => local.pool.prune(local.shared.limits.pool_timeout),
            Command::Drain(_done) => {
                local.is_draining.send_replace(true);
                local.pool.close();
            }
            Command::Exit => return,
        }
    }
}

async fn flush_log(local: Rc<Local>) {
    if let Some(log) = &local.log {
        log.flush_periodically().await;
    }
}

/// Passes each new connection to the thread that has the fewest. Cancelling this future loses no connection.
async fn accept(shared: Arc<Shared>, scheme: Scheme, listener: TcpListener, threads: Vec<IoThread>) {
    let limit = shared.limits.max_connections;
    let port = (model::Protocol::Tcp, listener.local_addr().map_or(0, |address| address.port()));
    loop {
        while open_connections(&threads) >= limit as u64 {
            tokio::time::sleep(ACCEPT_PAUSE).await;
        }

        match listener.accept().await.and_then(|(stream, peer)| Ok((stream.into_std()?, peer))) {
            Ok((stream, peer)) => {
                let Some(thread) = threads.iter().min_by_key(|thread| thread.connections.get()) else { return };
                let address = peer.ip().to_canonical();
                if !address.is_loopback() && !shared.table.read().firewall.allows(address, port) {
                    continue;
                }

                let others = open_connections(&threads);
                let Some(source) = shared.admit(address, others) else { continue };
                let open = thread.connections.enter();
                shared.accepted_connections.add(1);
                thread.send(Command::Serve(Accepted { stream, source, address, scheme, others, open }));
            }
            Err(error) if error.kind() == io::ErrorKind::ConnectionAborted => {}
            // After EMFILE, the connection stays in the backlog, and an immediate retry would spin.
            Err(_) => tokio::time::sleep(ACCEPT_PAUSE).await,
        }
    }
}
