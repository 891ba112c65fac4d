//! Static IP reservations. A standalone container can use an address outside its node's address blocks only after the
//! managers grant a claim for it.

use std::net::IpAddr;
use std::sync::{Arc, Weak};
use std::time::Duration;

use model::compose_label::PROJECT;
use model::{AddressClaim, AttachmentSpec, ContainerId, NetworkId, NetworkMode, ReservationStatus};
use tokio::time::{Instant, timeout_at};

use super::entry::Entry;
use super::index::IndexKey;
use super::state::Claims;
use super::{ContainerManager, ContainerManagerInner, State};
use crate::network::HeldAddresses;
use crate::network::claims::{needs_claim, responses, status};
use crate::record::ContainerRecord;
use crate::task::ContainerState;
use crate::{Error, Result, clock};

/// How long the node's description waits for the disk. It must also be sent when the disk hangs, to report that.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(10);
/// How long to wait for the managers to decide on a claim. This is longer than a leader election takes.
const GRANT_TIMEOUT: Duration = Duration::from_secs(15);
/// How often running containers ask again for static addresses that they did not get.
const RETRY_INTERVAL: Duration = Duration::from_secs(10);

/// Keeps static addresses claimed during a `network connect`, until they are stored in the container's record or the
/// attempt fails.
pub struct ClaimGuard<'a> {
    shared: &'a ContainerManagerInner,
    record: Option<Arc<ContainerRecord>>,
}

impl Drop for ClaimGuard<'_> {
    fn drop(&mut self) {
        drop(self.record.take());
        self.shared.notify_addresses_changed();
    }
}

impl ContainerManager {
    /// Returns this node's static IP claims, followed by its responses to the claims of other nodes.
    pub(crate) async fn claims(&self) -> Vec<AddressClaim> {
        let networks = self.shared.executor.networks();
        let (mut claims, answers) = {
            // Addresses are allocated under this lock, so any later allocation sees the claims that are answered here.
            let mut state = self.shared.state.lock();
            self.shared.renew_claims(&mut state);
            let holder = |network, address| holder(&state, network, address);
            (state.claims.reported.clone(), responses(&networks.assignments(), networks.node(), holder))
        };

        // Flush before responding, so that a restarted daemon also knows about these claims.
        if !answers.is_empty()
            && matches!(tokio::time::timeout(FLUSH_TIMEOUT, self.shared.db.flush()).await, Ok(Ok(())))
        {
            claims.extend(answers);
        }
        claims
    }

    /// Wakes the tasks that wait on claims. Call this when the managers send a claim update.
    pub(crate) fn on_claims_updated(&self) {
        self.shared.notify_addresses_changed();
        self.reattach_stranded();
    }

    /// Keeps trying to give running containers their addresses. Runs until the agent shuts down.
    pub(crate) async fn retry_addresses(self) {
        loop {
            tokio::time::sleep(RETRY_INTERVAL).await;
            self.reattach_stranded();
            self.repeat_ungranted_claims();
        }
    }

    /// Asks for a new decision on the claims of running containers. The managers decide once per ticket.
    fn repeat_ungranted_claims(&self) {
        let assigned = self.shared.executor.networks().assignments();
        let mut state = self.shared.state.lock();
        let State { entries, claims, .. } = &mut *state;

        let is_ungranted =
            |claim: &&mut AddressClaim| status(&assigned, claim).is_some_and(|it| *it != ReservationStatus::Granted);
        for claim in claims.reported.iter_mut().filter(is_ungranted) {
            let mut claimants = entries.with_key(&IndexKey::StaticIp).filter(|it| it.record.name == claim.container);
            if claimants.any(|entry| matches!(entry.machine.state(), ContainerState::Running { .. })) {
                claim.ticket += 1;
                self.shared.notify_addresses_changed();
            }
        }
    }
}

impl ContainerManagerInner {
    /// Allocates a container's addresses. If it cannot have its static ones on overlay networks now, or a network
    /// has got another subnet, it gets dynamic ones there, which [`ContainerManager::retry_addresses`] replaces later.
    pub(super) fn allocate_or_defer(
        &self,
        state: &State,
        record: &mut ContainerRecord,
        held: &HeldAddresses,
    ) -> Result<()> {
        let networks = self.executor.networks();
        let assigned = networks.assignments();
        let is_granted = |needed| {
            let claim = state.claims.reported.iter().find(|claim| (claim.network, claim.address) == needed);
            claim.and_then(|claim| status(&assigned, claim)) == Some(&ReservationStatus::Granted)
        };
        if self.addresses_to_claim(record).into_iter().all(is_granted)
            && networks.allocate_addresses(record, held).is_ok()
        {
            return Ok(());
        }

        let wanted = record.network.clone();
        if let NetworkMode::Networks(specs) = &mut record.network {
            for spec in specs {
                let Ok(view) = networks.find(&spec.network) else { continue };
                let is_overlay = view.driver == "overlay" || view.network.is_fallback();
                let is_outside = |address: IpAddr| !view.network.pools.iter().any(|pool| pool.subnet.contains(address));
                spec.ipv4_address.take_if(|address| is_overlay || is_outside(*address));
                spec.ipv6_address.take_if(|address| is_overlay || is_outside(*address));
            }
        }
        let allocated = networks.allocate_addresses(record, held);
        record.network = wanted;
        allocated
    }

    /// Wakes the task that asks the managers for addresses, and the tasks that wait for them.
    pub(super) fn notify_addresses_changed(&self) {
        self.changes.send_modify(|count| *count += 1);
    }

    /// Returns the container's static addresses that require a claim. A service's addresses are already reserved.
    fn addresses_to_claim(&self, record: &ContainerRecord) -> Vec<(NetworkId, IpAddr)> {
        let networks = self.executor.networks();
        let mut needed = Vec::new();
        for spec in record.network.attachments().iter().filter(|_| !record.is_balanced()) {
            for address in spec.ipv4_address.into_iter().chain(spec.ipv6_address) {
                let network = networks.get_by_name(&spec.network, true);
                let network = network.filter(|network| needs_claim(&networks.assignments(), network, address));
                needed.extend(network.map(|network| (network.id, address)));
            }
        }
        needed
    }

    /// Updates the claims to match the needs of containers that are running or about to run.
    fn renew_claims(&self, state: &mut State) {
        let State { entries, claims: Claims { reported, connecting }, .. } = state;
        connecting.retain(|record| record.strong_count() > 0);
        let connecting: Vec<Arc<ContainerRecord>> = connecting.iter().filter_map(Weak::upgrade).collect();
        let active =
            entries.with_key(&IndexKey::StaticIp).filter(|entry| entry.machine.is_active()).map(|entry| &entry.record);
        let before = std::mem::take(reported);
        let node = self.executor.networks().node();

        for record in active.chain(connecting.iter().map(Arc::as_ref)) {
            for (network, address) in self.addresses_to_claim(record) {
                let is_it = |claim: &AddressClaim| (claim.network, claim.address) == (network, address);
                if !reported.iter().any(is_it) {
                    let known = before.iter().find(|claim| is_it(claim));
                    let ticket = known.map_or_else(|| clock::wall().0.unsigned_abs(), |claim| claim.ticket);
                    reported.push(AddressClaim::new(network, address, node, record.name.clone(), ticket));
                }
            }
        }
    }

    /// Claims the static addresses in `spec` and waits until they are granted.
    pub(super) async fn claim_for(&self, id: ContainerId, spec: &AttachmentSpec) -> Result<ClaimGuard<'_>> {
        let networks = self.executor.networks();
        let mut record = self.state.lock().get(id)?.record.clone();
        let network = networks.find(&spec.network)?.network.name;
        record.network = NetworkMode::Networks(vec![AttachmentSpec { network, ..spec.clone() }]);
        let mut connecting = ClaimGuard { shared: self, record: None };
        let record = connecting.record.insert(Arc::new(record));
        self.state.lock().claims.connecting.push(Arc::downgrade(record));
        match self.await_grants(record).await? {
            None => Ok(connecting),
            Some((claim, status)) => Err(self.withdraw(&claim, status)),
        }
    }

    /// Waits until the static addresses of a starting container are granted. Returns whether it may start without them,
    /// because a project's ports and routes must not depend on the swarm.
    pub(super) async fn await_addresses(&self, id: ContainerId) -> Result<bool> {
        let (record, has_run) = {
            let state = self.state.lock();
            let entry = state.entries.with_key(&IndexKey::StaticIp).find(|entry| entry.record.id == id);
            let Some(Entry { record, machine, .. }) = entry else { return Ok(false) };
            let has_exited = machine.last_exit().is_some_and(|exit| exit.started_at.is_set());
            (record.clone(), has_exited || machine.is_policy_restart())
        };
        let is_of_project = !record.is_balanced() && record.spec.labels.contains_key(PROJECT);

        match self.await_grants(&record).await? {
            None => Ok(is_of_project && has_run),
            Some((_, None | Some(ReservationStatus::Open))) if is_of_project => Ok(true),
            Some(_) if is_of_project && has_run => Ok(true),
            Some((claim, status)) => Err(self.withdraw(&claim, status)),
        }
    }

    /// Waits for the decisions on a container's claims. Returns the first claim that is refused or not granted in time.
    async fn await_grants(
        &self,
        record: &ContainerRecord,
    ) -> Result<Option<(AddressClaim, Option<ReservationStatus>)>> {
        let mut changes = self.changes.subscribe();
        let deadline = Instant::now() + GRANT_TIMEOUT;
        self.notify_addresses_changed();

        while let Some((claim, status)) = self.first_ungranted_claim(record) {
            // Managers never decide on claims for a network that is not attachable, so fail early.
            self.executor.networks().resolve(&record.network, true)?;
            let is_taken = matches!(status, Some(ReservationStatus::Taken(_)));
            if is_taken || timeout_at(deadline, changes.changed()).await.is_err() {
                return Ok(Some((claim, status)));
            }
        }
        Ok(None)
    }

    /// Drops a claim that was not granted, so that a retry gets a new decision, and returns the error for the user.
    fn withdraw(&self, claim: &AddressClaim, status: Option<ReservationStatus>) -> Error {
        self.state.lock().claims.reported.retain(|reported| reported != claim);
        self.claim_error(claim, status)
    }

    /// Explains why a claim with this `status` was not granted.
    pub(super) fn claim_error(&self, claim: &AddressClaim, status: Option<ReservationStatus>) -> Error {
        let detail = match status {
            Some(ReservationStatus::Taken(holder)) => format!("belongs to {holder}: choose another address"),
            Some(_) => "is in the address block of a node that is not responding: choose another address".into(),
            None => "must be granted by the managers, but they are not responding".into(),
        };
        let network = self.executor.networks().get_by_id(claim.network).map(|it| it.name).unwrap_or_default();
        Error::NoAddress { network, reason: format!("address {} {detail}", claim.address), full_lease: None }
    }

    /// Returns the container's first claim that is not granted, with the managers' decision if there is one.
    fn first_ungranted_claim(&self, record: &ContainerRecord) -> Option<(AddressClaim, Option<ReservationStatus>)> {
        let mut state = self.state.lock();
        self.renew_claims(&mut state);
        let needed = self.addresses_to_claim(record);
        let assigned = self.executor.networks().assignments();
        let own = state.claims.reported.iter().filter(|claim| needed.contains(&(claim.network, claim.address)));
        let mut verdicts = own.map(|claim| (claim.clone(), status(&assigned, claim).cloned()));
        verdicts.find(|(_, status)| *status != Some(ReservationStatus::Granted))
    }
}

/// Returns the name of the container on this node that holds `address`.
fn holder(state: &State, network: NetworkId, address: IpAddr) -> Option<String> {
    let mut records = state.entries.values().filter(|entry| entry.has_addresses()).map(|entry| &entry.record);
    let has_it = |of: &&ContainerRecord| {
        of.attachments.iter().any(|on| on.network == network && on.addresses.contains(&address))
    };
    records.find(has_it).map(|record| record.name.clone())
}
