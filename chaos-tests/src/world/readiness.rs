//! Simulates processes that need time to listen on their service's ports.

use std::time::Duration;

use agent::clock::Now;
use agent::task::{Event as TaskEvent, LISTEN_TIMEOUT, awaited_ports};
use model::{ContainerId, ServiceEndpoint, Task};

use super::invariants::Observation;
use super::{Shim, World};
use crate::event::Event;
use crate::mutant::Mutant;
use crate::stacks::is_issued_by;

fn fails_handshake(service: &ServiceEndpoint, task: &Task) -> bool {
    let checks = service.route_state.tls_checks.iter().filter(|checks| checks.spec_version == task.spec_version);
    checks.flat_map(|checks| checks.cas.values()).any(|pem| !is_issued_by(&task.spec.container, pem))
}

impl Shim {
    /// Returns the virtual time at which the process listens, or `None` if it never does. The random PID decides.
    /// A process that `must_listen` is late instead.
    pub fn listens_at(&self, must_listen: bool) -> Option<Duration> {
        let at = self.since + Duration::from_millis((self.pid % 3000).into());
        if self.pid.is_multiple_of(10) { must_listen.then_some(at + LISTEN_TIMEOUT) } else { Some(at) }
    }
}

impl World {
    /// Makes a run that is about to be reported as started wait for its port, if it is published or routed.
    pub(super) fn await_listener(&mut self, node: usize, container: ContainerId, now: Now) {
        let agent = &mut self.nodes[node];
        let (Some(record), Some(shim)) = (agent.containers.get(&container), agent.shims.get(&container)) else {
            return;
        };
        let service = agent.saved_assignments.as_ref().and_then(|assigned| assigned.endpoints.get(&record.service));
        if record.member_name().is_some()
            || record.status.is_serving()
            || !record.must_listen && service.and_then(awaited_ports).is_none()
        {
            return;
        }

        let Some(machine) = agent.daemon.machines.get_mut(&container) else { return };
        if record.must_listen {
            machine.require_listener();
        }

        if record.must_listen || machine.await_listener(now) {
            let task = agent.saved_assignments.as_ref().and_then(|assigned| assigned.tasks.get(&record.task));
            let is_rejected = service.zip(task).is_some_and(|(service, task)| fails_handshake(service, task));

            let at = if is_rejected && self.mutant != Some(Mutant::SkipsHandshake) {
                None
            } else if self.mutant == Some(Mutant::ServesBeforeListening) {
                Some(shim.since)
            } else {
                shim.listens_at(record.must_listen)
            };
            if let Some(at) = at {
                let event = TaskEvent::Listening { generation: shim.generation };
                self.queue.at(at, Event::Container { node, incarnation: agent.incarnation, container, event });
            }
        }
        self.check_invariants(&Observation::PortPublished { node, container });
    }
}
