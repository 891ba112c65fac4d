//! The interface of the data plane.

use std::collections::BTreeMap;
use std::io;
use std::net::TcpListener;
use std::sync::{Arc, Weak, mpsc};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use model::TaskId;
use model::load::ProxyLoad;
use model::proxy::{CanaryStats, Counters, ProxyConfig, RouteStats};
use parking_lot::Mutex;
use tokio::sync::{Semaphore, watch};

use crate::access_log::LogQueue;
use crate::balancer::Backend;
use crate::counts::{Counter, Gauge};
use crate::io_thread::{Command, IoThread, open_connections};
use crate::load::WaitQueue;
use crate::options::{Options, Scheme};
use crate::source::Sources;
use crate::state::Shared;
use crate::table::Table;
use crate::{liveness, tls};

/// How long a shutdown waits for the access log to be written.
const LOG_FLUSH_TIMEOUT: Duration = Duration::from_secs(2);

/// A reverse proxy with its own threads. Its methods need no runtime. Dropping it closes all connections.
pub struct Proxy {
    shared: Arc<Shared>,
    /// Never empty. The first thread also accepts connections.
    threads: Vec<IoThread>,
    handles: Vec<JoinHandle<()>>,
    /// The removed backends that requests may still use. The lock also serializes configuration changes.
    removed: Mutex<Vec<Weak<Backend>>>,
}

impl Proxy {
    /// Starts a proxy without routes or listeners.
    ///
    /// # Errors
    /// Fails if a thread or runtime cannot be created.
    pub fn new(options: Options) -> io::Result<Self> {
        let table = Arc::default();
        let shared = Arc::new(Shared {
            limits: options.limits,
            tls: tls::server_config(Arc::clone(&table), false).map_err(io::Error::other)?,
            relayed_tls: tls::server_config(Arc::clone(&table), true).map_err(io::Error::other)?,
            table,
            table_changes: watch::Sender::new(()),
            wait_queue: WaitQueue::default(),
            log: options.access_log.map(LogQueue::start).transpose()?,
            hashers: Arc::new(Semaphore::new((options.threads / 2).max(1))),
            sources: Sources::default(),
            forwarded_requests: Gauge::default(),
            relays: Gauge::default(),
            buffered_bytes: 0.into(),
            accepted_connections: Counter::default(),
            failed_handshakes: Counter::default(),
            unrouted_requests: Counter::default(),
            retries: Counter::default(),
        });

        let started = (0..options.threads.max(1)).map(|_| IoThread::start(Arc::clone(&shared)));
        let (threads, handles) = started.collect::<io::Result<_>>()?;
        Ok(Self { shared, threads, handles, removed: Mutex::default() })
    }

    /// Replaces the configuration, and returns a warning for each certificate or password file that is unusable.
    ///
    /// Afterwards, a removed task receives only the requests that [`in_flight`](Self::in_flight) already counts. Its
    /// idle connections close immediately, and the others when their responses end or its node is lost.
    pub fn configure(&self, config: &ProxyConfig) -> Vec<String> {
        let mut removed = self.removed.lock();
        let (table, warnings) = Table::build(config, &self.shared.table.read());
        let previous = std::mem::replace(&mut *self.shared.table.write(), table);
        let table = self.shared.table.read();
        removed.retain(|backend| backend.strong_count() > 0);

        for backend in previous.backends.values().filter(|backend| !table.backends.contains_key(&backend.key())) {
            backend.remove();
            removed.push(Arc::downgrade(backend));
            self.threads[0].runtime.spawn(liveness::watch_removed(Arc::clone(backend), self.shared.limits));
        }

        self.threads.iter().for_each(|thread| thread.send(Command::Prune));
        self.shared.table_changes.send_replace(());
        warnings
    }

    /// Starts accepting connections on `listener`, which other processes may share.
    ///
    /// # Errors
    /// Fails if the listener cannot be registered with the runtime.
    pub fn serve(&self, scheme: Scheme, listener: TcpListener) -> io::Result<()> {
        listener.set_nonblocking(true)?;
        let _runtime = self.threads[0].runtime.enter();
        self.threads[0].send(Command::Listen(scheme, listener.try_into()?, self.threads.clone()));
        Ok(())
    }

    /// Closes all listeners. Established connections are not affected.
    pub fn stop_accepting(&self) {
        self.broadcast(Command::StopAccepting);
    }

    /// Stops accepting, asks clients to reconnect, and blocks until all connections have ended. Returns `false` if
    /// some are still open after `timeout`. Those are served until the proxy is dropped.
    pub fn shutdown(&self, timeout: Duration) -> bool {
        self.stop_accepting();
        self.broadcast(Command::Drain);
        let is_drained = wait_until(timeout, || open_connections(&self.threads) == 0);
        if is_drained {
            self.wait_for_log();
        }
        is_drained
    }

    /// Returns the counts of each route since it was first configured, ordered by host and path.
    pub fn route_stats(&self) -> Vec<RouteStats> {
        self.shared.table.read().route_stats()
    }

    /// Returns the counts of each canary release in progress.
    pub fn canary_stats(&self) -> Vec<CanaryStats> {
        self.shared.table.read().canary_stats()
    }

    /// Returns the number of unfinished requests and WebSockets of each task that has any, including removed tasks.
    pub fn in_flight(&self) -> BTreeMap<TaskId, u64> {
        let removed = self.removed.lock();
        let table = self.shared.table.read();
        let mut counts = BTreeMap::new();
        for backend in removed.iter().filter_map(Weak::upgrade).chain(table.backends.values().cloned()) {
            if let count @ 1.. = backend.in_flight.get() {
                *counts.entry(backend.task).or_default() += count;
            }
        }
        counts
    }

    /// Returns the load of each autoscaled service.
    pub fn load(&self) -> ProxyLoad {
        // In this order, `services` shows every demand that is counted.
        let demands = self.shared.wait_queue.demands();
        let table = self.shared.table.read();
        ProxyLoad { demands, services: table.meters.iter().map(|(id, meter)| (*id, meter.read())).collect() }
    }

    /// Blocks until [`ProxyLoad::demands`] differs from `seen`, for at most `timeout`.
    pub fn await_demand(&self, seen: u64, timeout: Duration) {
        self.shared.wait_queue.await_demand(seen, timeout);
    }

    pub fn counters(&self) -> Counters {
        Counters {
            open_connections: open_connections(&self.threads),
            accepted_connections: self.shared.accepted_connections.get(),
            failed_handshakes: self.shared.failed_handshakes.get(),
            unrouted_requests: self.shared.unrouted_requests.get(),
            retries: self.shared.retries.get(),
            dropped_log_lines: self.shared.log.as_ref().map_or(0, |log| log.dropped_lines.get()),
        }
    }

    /// Sends a command to every thread, and waits until all have executed it.
    fn broadcast(&self, command: fn(mpsc::Sender<()>) -> Command) {
        let (done, all_done) = mpsc::channel();
        self.threads.iter().for_each(move |thread| thread.send(command(done.clone())));
        let _ = all_done.recv();
    }

    fn wait_for_log(&self) {
        if let Some(log) = &self.shared.log {
            wait_until(LOG_FLUSH_TIMEOUT, || log.unwritten_batches.get() == 0);
        }
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        self.threads.iter().for_each(|thread| thread.send(Command::Exit));
        for handle in self.handles.drain(..) {
            let _ = handle.join();
        }
        self.wait_for_log();
    }
}

fn wait_until(timeout: Duration, condition: impl Fn() -> bool) -> bool {
    let started = Instant::now();
    while !condition() {
        if started.elapsed() >= timeout {
            return false;
        }
        std::thread::sleep(Duration::from_millis(10));
    }
    true
}
