//! Simulates processes that need time to listen on their service's ports.

use std::time::Duration;

use agent::clock::Now;
use agent::task::{Event as TaskEvent, LISTEN_TIMEOUT, awaited_ports, must_open_port};
use model::{ContainerId, TlsTarget};

use super::invariants::Observation;
use super::{Shim, World};
use crate::event::Event;
use crate::mutant::Mutant;
use crate::stacks::is_issued_by;

const HANDSHAKE_INTERVAL: Duration = Duration::from_secs(1);

impl Shim {
    /// Returns the virtual time at which the process listens, or `None` if it never does. The random PID decides.
    /// A process that `must_listen` is late instead.
    pub fn listens_at(&self, must_listen: bool) -> Option<Duration> {
        let at = self.since + Duration::from_millis((self.pid % 3000).into());
        if self.pid.is_multiple_of(10) { must_listen.then_some(at + LISTEN_TIMEOUT) } else { Some(at) }
    }
}

impl World {
    /// Returns whether the container has routes, or belongs to a revision whose published ports are tested.
    pub(super) fn must_listen(&self, node: usize, container: ContainerId) -> bool {
        let agent = &self.nodes[node];
        let Some(record) = agent.containers.get(&container) else { return false };

        let is_tested = |assigned: &model::Assignments| {
            let owner = assigned.endpoints.get(&record.service).zip(assigned.tasks.get(&record.task));
            owner.is_some_and(|(service, task)| must_open_port(service, task.spec_version))
        };
        record.must_listen || agent.saved_assignments.as_ref().is_some_and(is_tested)
    }

    /// Makes a run that is about to be reported as started wait for its port, if it is published or routed.
    pub(super) fn await_listener(&mut self, node: usize, container: ContainerId, now: Now) {
        let must_listen = self.must_listen(node, container);
        let agent = &mut self.nodes[node];
        let (Some(record), Some(shim)) = (agent.containers.get(&container), agent.shims.get(&container)) else {
            return;
        };
        let service = agent.saved_assignments.as_ref().and_then(|assigned| assigned.endpoints.get(&record.service));
        let task = agent.saved_assignments.as_ref().and_then(|assigned| assigned.tasks.get(&record.task));
        if record.member_name().is_some()
            || record.status.is_serving()
            || !record.must_listen
                && service.zip(task).and_then(|(it, task)| awaited_ports(it, task.spec_version)).is_none()
        {
            return;
        }

        let Some(machine) = agent.daemon.machines.get_mut(&container) else { return };
        if must_listen {
            machine.require_listener();
        }

        if must_listen || machine.await_listener(now) {
            let at = if self.mutant == Some(Mutant::ServesBeforeListening) {
                Some(shim.since)
            } else {
                shim.listens_at(must_listen)
            };

            let (incarnation, generation) = (agent.incarnation, shim.generation);
            let passes = self.passes_handshakes(node, container).unwrap_or(true);
            let event = if passes || self.mutant == Some(Mutant::SkipsHandshake) {
                Event::Container { node, incarnation, container, event: TaskEvent::Listening { generation } }
            } else {
                Event::Handshake { node, incarnation, container, generation }
            };
            if let Some(at) = at {
                self.queue.at(at, event);
            }
        }
        self.check_invariants(&Observation::PortPublished { node, container });
    }

    /// Returns whether the container passes all handshakes, if its revision is tested.
    fn passes_handshakes(&self, node: usize, container: ContainerId) -> Option<bool> {
        let agent = &self.nodes[node];
        let assigned = agent.saved_assignments.as_ref()?;
        let task = assigned.tasks.get(&agent.containers.get(&container)?.task)?;
        let checks = assigned.endpoints.get(&task.service)?.route_state.tls_checks.as_ref();
        let checks = checks.filter(|checks| checks.spec_version == task.spec_version)?;

        let ca_of = |target: &TlsTarget| checks.cas.get(target.ca.as_ref()?);
        Some(checks.targets.iter().filter_map(ca_of).all(|pem| is_issued_by(&task.spec.container, pem)))
    }

    /// Repeats the handshakes with a run until it passes them, or its revision is given up.
    pub(super) fn check_tls(&mut self, node: usize, container: ContainerId, generation: u64) {
        let agent = &self.nodes[node];
        let runs = agent.daemon.machines.get(&container).is_some_and(|machine| machine.is_running(generation));
        let Some(passes) = self.passes_handshakes(node, container).filter(|_| runs) else { return };
        if passes {
            return self.on_container_event(node, container, TaskEvent::Listening { generation });
        }

        let incarnation = agent.incarnation;
        self.queue.after(HANDSHAKE_INTERVAL, Event::Handshake { node, incarnation, container, generation });
        let message = "unknown issuer".into();
        self.on_container_event(node, container, TaskEvent::Unreachable { generation, message });
    }
}
