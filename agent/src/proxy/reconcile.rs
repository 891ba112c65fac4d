//! The loop that makes the proxy processes and their listeners match the desired configuration.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures::future::select_all;
use model::proxy::ProxyConfig;
use model::proxy::control::{Reply, Request};
use net::NodeNetns;

use super::listeners::Listeners;
use super::process::Process;
use super::{Desired, Observed, ProxySupervisor, client};
use crate::Reexec;
use crate::network::NetworkController;

/// The interval at which the proxy is pinged, and at which failures are retried.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The shortest time between two starts, which slows down a crash loop.
const START_INTERVAL: Duration = Duration::from_millis(250);
/// How long a new configuration waits for the node's network to reach its tasks and release its ports.
const NETWORK_TIMEOUT: Duration = Duration::from_secs(1);
/// The most proxies that drain at the same time. The oldest is killed first.
const DRAINING_MAX: usize = 8;
const WARNINGS_MAX: usize = 16;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Role {
    Active,
    /// Accepts connections until a proxy with the daemon's binary is running.
    Outdated,
    Draining,
}

/// A process and what it has confirmed to this daemon.
struct Instance {
    process: Arc<Process>,
    role: Role,
    config: Option<Arc<ProxyConfig>>,
    has_listeners: bool,
}

pub struct Reconciler {
    supervisor: Arc<ProxySupervisor>,
    programs: Arc<dyn Reexec>,
    /// The proxy runs here, to reach the tasks. Its listeners are always in the host's namespace.
    netns: NodeNetns,
    instances: Vec<Instance>,
    listeners: Listeners,
    next_start: tokio::time::Instant,
}

impl Reconciler {
    pub fn new(supervisor: Arc<ProxySupervisor>, programs: Arc<dyn Reexec>, netns: NodeNetns) -> Self {
        let next_start = tokio::time::Instant::now();
        Self { supervisor, programs, netns, instances: Vec::new(), listeners: Listeners::default(), next_start }
    }

    /// Runs until the node is stopped or reset. Dropping the future leaves the proxy running.
    pub async fn run(mut self, networks: Arc<NetworkController>) {
        let mut changes = self.supervisor.desired.subscribe();
        self.adopt().await;
        loop {
            let desired = changes.borrow_and_update().clone();
            if desired.is_stopped {
                while !self.instances.is_empty() {
                    self.remove(0).await;
                }
                self.listeners = Listeners::default();
                return self.publish(u64::MAX, String::new());
            }

            if desired.has_routes() && desired.revision > self.supervisor.observed.borrow().revision {
                networks.wait_attempted(NETWORK_TIMEOUT).await;
            }

            let errors = self.reconcile(&desired).await;
            self.publish(desired.revision, errors.join("; "));
            let exits: Vec<_> = self.instances.iter().map(|instance| Box::pin(instance.process.exited())).collect();
            tokio::select! {
                _ = changes.changed() => {}
                _ = async { select_all(exits).await }, if !self.instances.is_empty() => {}
                () = tokio::time::sleep(CHECK_INTERVAL), if desired.has_routes() => {}
            }
        }
    }

    /// Takes over the proxies of earlier daemons and their listeners.
    async fn adopt(&mut self) {
        for process in Process::find_all(&self.supervisor.socket_dir).await {
            let sockets = match client::call(&process.socket, &Request::Listeners, &[]).await {
                Ok((_, sockets)) => sockets,
                Err(error) => {
                    tracing::warn!(pid = process.pid, %error, "killing an HTTP proxy that cannot be adopted");
                    process.kill().await;
                    continue;
                }
            };

            let role = match sockets.is_empty() {
                true => Role::Draining,
                false if process.runs_current_binary() && !self.has(Role::Active) => Role::Active,
                false => Role::Outdated,
            };

            sockets.into_iter().for_each(|socket| self.listeners.adopt(socket));
            self.instances.push(Instance { process: Arc::new(process), role, config: None, has_listeners: true });
        }
    }

    /// Runs one pass, and returns the reasons why routes are not served.
    async fn reconcile(&mut self, desired: &Desired) -> Vec<String> {
        while let Some(index) = self.instances.iter().position(|instance| instance.process.has_exited()) {
            if self.instances[index].role != Role::Draining {
                tracing::warn!(pid = self.instances[index].process.pid, "the HTTP proxy exited unexpectedly");
            }
            self.remove(index).await;
        }

        // An adopted proxy may have keys that the stored assignments lack.
        let is_adopted = |instance: &Instance| instance.config.is_none() && instance.role != Role::Draining;
        if desired.is_stored && self.instances.iter().any(is_adopted) {
            return Vec::new();
        }

        let mut errors = Vec::new();
        if desired.has_routes() {
            let has_changed;
            (has_changed, errors) = self.listeners.update(desired.config.ports, &desired.reserved_ports);
            // Starting a proxy takes time, during which a preflight check must know who holds the ports.
            self.supervisor.observed.send_modify(|observed| observed.ports = self.listeners.ports());
            self.instances.iter_mut().for_each(|instance| instance.has_listeners &= !has_changed);
        }

        self.update_instances(desired).await;
        if desired.has_routes() && !self.has(Role::Active) {
            errors.extend(self.start(&desired.config).await.err().map(|error| format!("failed to start: {error}")));
            self.update_instances(desired).await;
        }

        if self.instances.iter().all(|instance| instance.role == Role::Draining) {
            // Refuse connections that no process would accept.
            self.listeners = Listeners::default();
        }
        errors
    }

    async fn start(&mut self, config: &Arc<ProxyConfig>) -> io::Result<()> {
        if self.instances.len() > DRAINING_MAX {
            self.remove(0).await;
        }

        tokio::time::sleep_until(self.next_start).await;
        self.next_start = tokio::time::Instant::now() + START_INTERVAL;
        let ProxySupervisor { run_dir, socket_dir, log_dir, .. } = &*self.supervisor;
        let mut command = self.programs.proxy(run_dir);
        self.netns.enter_on_exec(&mut command).map_err(io::Error::other)?;

        let process = Arc::new(Process::start(command, socket_dir, log_dir).await?);
        let mut instance = Instance { process, role: Role::Active, config: None, has_listeners: false };
        if let Err(error) = instance.update(config, &self.listeners).await {
            instance.process.kill().await;
            return Err(error);
        }

        tracing::info!(pid = instance.process.pid, "started the HTTP proxy");
        self.instances.push(instance);
        Ok(())
    }

    /// Updates every process. One that fails is killed, because it could keep sending requests to removed tasks.
    async fn update_instances(&mut self, desired: &Desired) {
        for index in (0..self.instances.len()).rev() {
            let has_successor = self.has(Role::Active);
            let instance = &mut self.instances[index];
            if desired.is_stored && instance.config.is_none() {
                continue;
            }
            if !desired.has_routes() || instance.role == Role::Outdated && has_successor {
                instance.role = Role::Draining;
            }

            if let Err(error) = instance.update(&desired.config, &self.listeners).await {
                // A draining proxy may exit at any time.
                if instance.role != Role::Draining {
                    tracing::warn!(pid = instance.process.pid, %error, "the HTTP proxy does not respond; replacing it");
                }
                self.remove(index).await;
            }
        }
    }

    async fn remove(&mut self, index: usize) {
        self.instances.remove(index).process.kill().await;
    }

    fn has(&self, role: Role) -> bool {
        self.instances.iter().any(|instance| instance.role == role)
    }

    fn publish(&self, revision: u64, error: String) {
        let process = |instance: &Instance| instance.process.clone();
        self.supervisor.observed.send_replace(Observed {
            revision,
            serving: self.instances.iter().find(|instance| instance.role != Role::Draining).map(process),
            processes: self.instances.iter().map(process).collect(),
            ports: self.listeners.ports(),
        });

        if self.supervisor.status().error != error {
            if !error.is_empty() {
                tracing::warn!(error, "the HTTP proxy is unavailable; retrying");
            }
            self.supervisor.status.send_modify(|status| status.error = error);
        }
    }
}

impl Instance {
    /// Sends whatever the process lacks, and at least a ping.
    async fn update(&mut self, config: &Arc<ProxyConfig>, listeners: &Listeners) -> io::Result<()> {
        if !self.config.as_ref().is_some_and(|sent| Arc::ptr_eq(sent, config)) {
            self.has_listeners &= self.config.as_ref().is_some_and(|sent| sent.ports == config.ports);
            self.configure(config).await?;
        }

        let (request, sockets) = match self.role {
            Role::Draining => (Request::Drain, Vec::new()),
            _ if self.has_listeners => (Request::Ping, Vec::new()),
            _ => (Request::Listen { https_port: config.ports.https }, listeners.sockets()),
        };

        client::call(&self.process.socket, &request, &sockets).await?;
        self.has_listeners = true;
        Ok(())
    }

    async fn configure(&mut self, config: &Arc<ProxyConfig>) -> io::Result<()> {
        let request = Request::Configure(ProxyConfig::clone(config));
        let Reply::Configured { warnings } = self.process.call(&request).await? else {
            return Err(io::Error::other("invalid reply"));
        };
        for warning in warnings.iter().take(WARNINGS_MAX) {
            tracing::warn!(reason = client::sanitize(warning), "the HTTP proxy ignored part of its configuration");
        }
        self.config = Some(config.clone());
        Ok(())
    }
}
