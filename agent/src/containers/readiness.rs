//! Detects when a task without a health check begins to listen. It inspects the task's sockets instead of connecting,
//! so the application sees nothing.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use model::{ContainerId, Protocol, Timestamp};
use net::netlink::Connections;

use super::ContainerManagerInner;
use crate::offload::blocking;
use crate::record::ContainerRecord;
use crate::task::{Event, awaited_ports};
use crate::{Result, clock};

/// The first interval between polls. It doubles up to [`MAX_POLL_INTERVAL`].
const MIN_POLL_INTERVAL: Duration = Duration::from_millis(2);
const MAX_POLL_INTERVAL: Duration = Duration::from_millis(50);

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
        // A daemon restart must not take a serving task out of the load balancers.
        let task = record.task.filter(|_| record.drains() && !record.status.is_serving());
        let ports =
            task.and_then(|task| awaited_ports(self.executor.networks().assignments().endpoints.get(&task.service)?));
        let ports = ports
            .filter(|_| self.state.lock().get_mut(id).is_ok_and(|entry| entry.machine.await_listener(clock::now())));
        self.dispatch(id, Event::Started { generation, pid, started_at });
        let Some((protocol, ports)) = ports else { return };
        let shared = self.clone();
        self.spawn(async move {
            if let Err(error) = shared.poll_listeners(id, generation, protocol, &ports).await {
                tracing::debug!(container = %id.short(), %error, "failed to list listening ports; not waiting for them");
            }
            shared.dispatch(id, Event::Listening { generation });
        });
    }

    /// Returns once the run listens on one of `ports`, or its state machine has stopped waiting.
    async fn poll_listeners(
        &self,
        id: ContainerId,
        generation: u64,
        protocol: Protocol,
        ports: &BTreeSet<u16>,
    ) -> Result<()> {
        let is_waiting = || {
            self.state
                .lock()
                .get(id)
                .is_ok_and(|it| it.machine.generation() == generation && it.machine.is_awaiting_listener())
        };
        let netns = self.executor.paths().netns(id, generation);
        let mut sockets = blocking("listing sockets", move || Ok(Connections::open(&netns)?)).await?;
        let mut interval = MIN_POLL_INTERVAL;
        while is_waiting() {
            let (open, same) =
                blocking("listing sockets", move || Ok((sockets.listening_ports(protocol)?, sockets))).await?;
            if !open.is_disjoint(ports) {
                break;
            }
            tokio::time::sleep(interval).await;
            (sockets, interval) = (same, (interval * 2).min(MAX_POLL_INTERVAL));
        }
        Ok(())
    }
}
