//! Detects when a task begins to listen. It inspects the task's sockets instead of connecting, so the application
//! sees nothing, except for the TLS handshakes that test a new target revision.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use model::{ContainerId, Protocol, Timestamp};
use net::netlink::{Connections, netns, read_netns_state};

use super::ContainerManagerInner;
use crate::network_probe::READ_MAX_BYTES;
use crate::offload::blocking;
use crate::record::{ContainerRecord, TaskRef};
use crate::task::{Event, LISTEN_TIMEOUT, awaited_ports, listen_message, must_open_port};
use crate::{Result, clock};

/// The first interval between polls. It grows up to [`MAX_POLL_INTERVAL`].
const MIN_POLL_INTERVAL: Duration = Duration::from_millis(2);
const MAX_POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The interval between polls after [`LISTEN_TIMEOUT`].
const SLOW_POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The pause after a failed TLS handshake.
const HANDSHAKE_INTERVAL: Duration = Duration::from_secs(1);

/// The ports on which a run must listen.
enum AwaitedPorts {
    /// The TCP targets of its routes.
    All(BTreeSet<u16>),
    /// The targets of its published ports.
    Any(Protocol, BTreeSet<u16>),
}

impl AwaitedPorts {
    fn protocol(&self) -> Protocol {
        match self {
            Self::All(_) => Protocol::Tcp,
            Self::Any(protocol, _) => *protocol,
        }
    }

    fn are_in(&self, open: &BTreeSet<u16>) -> bool {
        match self {
            Self::All(ports) => ports.is_subset(open),
            Self::Any(_, ports) => !ports.is_disjoint(open),
        }
    }

    fn describe_wait(&self, listens: &BTreeSet<SocketAddr>) -> String {
        match self {
            Self::All(ports) => listen_message(ports, " and ", listens),
            Self::Any(_, ports) => listen_message(ports, " or ", listens),
        }
    }
}

impl ContainerManagerInner {
    /// Reports a new or adopted run to the container's state machine, and later reports that the run listens.
    pub(super) fn report_started(
        self: &Arc<Self>,
        record: &ContainerRecord,
        generation: u64,
        pid: u32,
        started_at: Timestamp,
    ) {
        let id = record.id;
        let ports = self.begin_listen_wait(record);
        self.hasten_health_check(id);
        self.dispatch(id, Event::Started { generation, pid, started_at });
        if record.task.is_some() && record.spec.needs_client() {
            self.spawn(self.clone().stop_when_abandoned(id));
        }

        let Some((task, ports)) = record.task.zip(ports) else { return };
        let shared = self.clone();
        self.spawn(async move {
            if let Err(error) = shared.poll_listeners(id, generation, &ports).await {
                tracing::debug!(container = %id.short(), %error, "failed to list listening ports; not waiting");
            }
            shared.poll_handshakes(id, generation, task).await;
            shared.dispatch(id, Event::Listening { generation });
        });
    }

    /// Makes the next run wait until it listens, if it has to. Returns the ports to wait for.
    fn begin_listen_wait(&self, record: &ContainerRecord) -> Option<AwaitedPorts> {
        // A daemon restart must not take a serving task out of the load balancers.
        let task = record.task.filter(|_| record.drains() && !record.status.is_serving())?;
        let assigned = self.executor.networks().assignments();
        let service = assigned.endpoints.get(&task.service);

        let (ports, is_required) = if record.required_ports.is_empty() {
            let (protocol, ports) = awaited_ports(service?, task.spec_version)?;
            (AwaitedPorts::Any(protocol, ports), must_open_port(service?, task.spec_version))
        } else {
            (AwaitedPorts::All(record.required_ports.clone()), true)
        };

        let mut state = self.state.lock();
        let machine = &mut state.get_mut(record.id).ok()?.machine;
        if is_required && !record.spec.runtime.as_deref().is_some_and(hides_sockets) {
            machine.require_listener();
            return Some(ports);
        }
        machine.await_listener(clock::now()).then_some(ports)
    }

    /// Makes the next run's health check pass as early as possible if requests may be waiting for it.
    fn hasten_health_check(&self, id: ContainerId) {
        let is_awaited = self.may_have_waiting_requests(id);
        let mut state = self.state.lock();
        let Some(entry) = state.entries.get_mut(&id) else { return };

        let mut policy = entry.machine.policy().clone();
        if let Some(check) = &mut policy.health {
            check.is_awaited = is_awaited;
            entry.machine.set_policy(policy);
        }
    }

    /// Returns whether the container's service scales to zero.
    fn may_have_waiting_requests(&self, id: ContainerId) -> bool {
        let task = self.state.lock().entries.get(&id).and_then(|entry| entry.record.task);
        let assigned = self.executor.networks().assignments();
        task.and_then(|task| assigned.endpoints.get(&task.service)).is_some_and(|it| it.route_state.holds_requests)
    }

    fn awaits_listener(&self, id: ContainerId, generation: u64) -> bool {
        self.state
            .lock()
            .get(id)
            .is_ok_and(|it| it.machine.generation() == generation && it.machine.is_awaiting_listener())
    }

    /// Returns once the proxies would accept the run's certificates, or no update tests them.
    async fn poll_handshakes(self: &Arc<Self>, id: ContainerId, generation: u64, task: TaskRef) {
        let newest =
            || self.executor.networks().assignments().endpoints.get(&task.service)?.route_state.tls_checks.clone();
        let mut own = None;

        while let Some(checks) = newest().filter(|_| self.awaits_listener(id, generation)) {
            // A user may correct the routes or the CA. The task of an abandoned target keeps its last checks.
            if checks.spec_version == task.spec_version {
                own = Some(checks);
            }
            let Some(checks) = own.as_ref().filter(|it| !it.targets.is_empty()) else { break };

            if let Some(target) = self.probe_target(id, READ_MAX_BYTES) {
                let Some(message) = Box::pin(target.check_tls(checks)).await else { break };
                self.dispatch(id, Event::Unreachable { generation, message });
            }
            tokio::time::sleep(HANDSHAKE_INTERVAL).await;
        }
    }

    /// Returns once the run listens on `ports`, or its state machine has stopped waiting.
    async fn poll_listeners(self: &Arc<Self>, id: ContainerId, generation: u64, ports: &AwaitedPorts) -> Result<()> {
        let is_waiting = || self.awaits_listener(id, generation);
        let protocol = ports.protocol();
        let started = Instant::now();
        let sandbox = self.state.lock().get(id)?.record.sandbox_number(generation);

        let netns = self.executor.paths().netns(id, sandbox);
        let mut sockets = blocking("listing sockets", move || Ok(Connections::open(&netns)?)).await?;
        let mut interval = MIN_POLL_INTERVAL;
        let is_urgent = self.may_have_waiting_requests(id);
        while is_waiting() && started.elapsed() < LISTEN_TIMEOUT {
            let (open, same) =
                blocking("listing sockets", move || Ok((sockets.listening_ports(protocol)?, sockets))).await?;
            if ports.are_in(&open) {
                return Ok(());
            }
            tokio::time::sleep(interval).await;

            sockets = same;
            let next = if is_urgent { started.elapsed() / 16 } else { interval * 2 };
            interval = next.clamp(MIN_POLL_INTERVAL, MAX_POLL_INTERVAL);
        }
        drop(sockets);

        let mut reported = String::new();
        while is_waiting() {
            let netns = self.executor.paths().netns(id, sandbox);
            let listens = blocking("listing sockets", move || listeners_in_proc(&netns, protocol)).await?;
            let reachable = listens.iter().filter(|at| !at.ip().to_canonical().is_loopback());
            if ports.are_in(&reachable.map(SocketAddr::port).collect()) {
                break;
            }

            let message = ports.describe_wait(&listens);
            if message != reported {
                reported.clone_from(&message);
                self.dispatch(id, Event::Unreachable { generation, message });
            }
            tokio::time::sleep(SLOW_POLL_INTERVAL).await;
        }
        Ok(())
    }
}

/// Returns whether the name of `runtime` shows that it has its own network stack, whose sockets the node cannot see.
pub(super) fn hides_sockets(runtime: &str) -> bool {
    ["runsc", "gvisor", "kata"].iter().any(|sandbox| runtime.contains(sandbox))
}

/// Returns the addresses of the container's servers. It is slower than [`Connections::listening_ports`], but needs no
/// kernel module.
fn listeners_in_proc(namespace: &Path, protocol: Protocol) -> Result<BTreeSet<SocketAddr>> {
    let listeners = netns::within(namespace, read_netns_state)?.listeners.into_iter();
    Ok(listeners
        .filter(|(found, at)| *found == protocol && at.ip() != *net::resolve::ADDRESS.ip())
        .map(|(_, at)| at)
        .collect())
}
