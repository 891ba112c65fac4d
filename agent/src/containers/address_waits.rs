//! Lets a container wait for another address block, if those of this node in a swarm network are full.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use model::NetworkId;
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};

use super::{ContainerManager, ContainerManagerInner};
use crate::{Error, Result};

/// How long to wait for the managers to lease a block. This is longer than a leader election takes.
const BLOCK_TIMEOUT: Duration = Duration::from_secs(15);
/// The minimum interval between two attempts, because every change of a container wakes all that wait.
const RETRY_INTERVAL: Duration = Duration::from_millis(25);

/// One container's wait for addresses. The node asks the managers for them until this is dropped.
pub(super) struct AddressWait<'a> {
    shared: &'a ContainerManagerInner,
    changes: watch::Receiver<u64>,
    deadline: Option<Instant>,
    network: Option<Arc<NetworkId>>,
}

impl AddressWait<'_> {
    /// Waits until another attempt may succeed after one that has failed with `error`.
    ///
    /// # Errors
    /// Returns `error` if waiting does not help, or has not helped in time.
    pub(super) async fn before_retry(&mut self, error: Error) -> Result<()> {
        let Error::NoAddress { full_lease: Some(network), .. } = error else { return Err(error) };
        let deadline = *self.deadline.get_or_insert_with(|| Instant::now() + BLOCK_TIMEOUT);
        if Instant::now() >= deadline || self.shared.state.lock().is_stopping {
            return Err(error);
        }

        if self.network.as_deref() != Some(&network) {
            let awaited = Arc::downgrade(self.network.insert(Arc::new(network)));
            self.shared.state.lock().awaited_networks.push(awaited);
            self.shared.notify_addresses_changed();
        }

        tokio::time::sleep(RETRY_INTERVAL).await;
        // After the deadline, there is one last attempt.
        let _ = timeout_at(deadline, self.changes.changed()).await;
        Ok(())
    }
}

impl Drop for AddressWait<'_> {
    fn drop(&mut self) {
        if self.network.take().is_some() {
            self.shared.notify_addresses_changed();
        }
    }
}

impl ContainerManagerInner {
    /// Starts a wait. Call this before the first attempt, so that no change after it is missed.
    pub(super) fn address_wait(&self) -> AddressWait<'_> {
        AddressWait { shared: self, changes: self.changes.subscribe(), deadline: None, network: None }
    }

    /// Calls `attempt`, which allocates addresses, and repeats it for as long as another block could help.
    pub(super) async fn with_free_addresses<T>(&self, mut attempt: impl FnMut() -> Result<T>) -> Result<T> {
        let mut wait = self.address_wait();
        loop {
            let error = match attempt() {
                Ok(value) => return Ok(value),
                Err(error) => error,
            };
            wait.before_retry(error).await?;
        }
    }
}

impl ContainerManager {
    /// Returns the [demand](model::NodeDescription::address_demand) to report to the managers.
    pub(crate) fn address_demand(&self) -> BTreeMap<NetworkId, u32> {
        let assigned = self.shared.executor.networks().assignments();
        let mut state = self.shared.state.lock();
        state.awaited_networks.retain(|network| network.strong_count() > 0);

        let holders = state.entries.values().filter(|entry| entry.has_addresses() && !entry.record.is_balanced());
        let used = holders.flat_map(|entry| &entry.record.attachments).map(|on| on.network);
        let awaited = state.awaited_networks.iter().filter_map(Weak::upgrade).map(|network| *network);

        let mut demand = BTreeMap::new();
        for network in used.chain(awaited).filter(|id| assigned.networks.get(id).is_some_and(|it| it.attachable)) {
            *demand.entry(network).or_default() += 1;
        }
        demand
    }
}
