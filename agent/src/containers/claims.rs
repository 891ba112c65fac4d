//! Static IP reservations. A standalone container can use an address outside its node's address blocks only after the
//! managers grant a claim for it (ADR 40).

use std::net::IpAddr;
use std::sync::{Arc, Weak};
use std::time::Duration;

use model::{AddressClaim, AttachmentSpec, ClaimVerdict, ContainerId, NetworkId};
use tokio::time::{Instant, timeout_at};

use super::entries::Mark;
use super::{Containers, Record, Shared, State};
use crate::network::claims::{answers, needs_claim, verdict};
use crate::{Error, Result, clock};

/// How long to wait for the managers to decide on a claim. This is longer than a leader election takes.
const PATIENCE: Duration = Duration::from_secs(15);

/// The static addresses that this node claims.
#[derive(Debug, Default)]
pub struct Claims {
    /// The claims as last reported to the managers. A claim that is dropped and added again gets a new ticket.
    said: Vec<AddressClaim>,
    /// The prospective records of containers that are being connected to a network.
    joining: Vec<Weak<Record>>,
}

/// Keeps addresses claimed while a container is being connected, until its record has them or the attempt fails.
pub struct Joining<'a> {
    shared: &'a Shared,
    record: Option<Arc<Record>>,
}

impl Drop for Joining<'_> {
    fn drop(&mut self) {
        drop(self.record.take());
        self.shared.stir();
    }
}

impl Containers {
    /// Returns this node's claims, followed by its responses to other nodes' claims.
    pub(crate) async fn claims(&self) -> Vec<AddressClaim> {
        let networks = self.shared.executor.networks();
        let (mut claims, answers) = {
            // Addresses are allocated under this lock, so any later allocation sees the claims that are answered here.
            let mut state = self.shared.state();
            self.shared.renew_claims(&mut state);
            let holder = |network, address| holder(&state, network, address);
            (state.claims.said.clone(), answers(&networks.assigned(), networks.node(), holder))
        };
        // Flush before responding, so that a restarted daemon also knows about these claims.
        if !answers.is_empty() && self.shared.db.flush().await.is_ok() {
            claims.extend(answers);
        }
        claims
    }

    /// Wakes the tasks that wait on claims. Call this when the managers send a claim update.
    pub(crate) fn heed_claims(&self) {
        self.shared.stir();
    }
}

impl Shared {
    /// Wakes the task that reports claims to the managers, and the tasks that wait for a decision.
    fn stir(&self) {
        self.changes.send_modify(|count| *count += 1);
    }

    /// Returns the container's static addresses that require a claim. A service's addresses are already reserved.
    fn wishes(&self, record: &Record) -> Vec<(NetworkId, IpAddr)> {
        let networks = self.executor.networks();
        let mut wishes = Vec::new();
        for spec in record.network.attachments().iter().filter(|_| record.task.is_none() && !record.is_one_off()) {
            for address in spec.ipv4_address.into_iter().chain(spec.ipv6_address) {
                let network = networks.named(&spec.network, true);
                let network = network.filter(|network| needs_claim(&networks.assigned(), network, address));
                wishes.extend(network.map(|network| (network.id, address)));
            }
        }
        wishes
    }

    /// Updates the claims to match the needs of containers that are running or about to run.
    fn renew_claims(&self, state: &mut State) {
        let State { entries, claims: Claims { said, joining }, .. } = state;
        joining.retain(|record| record.strong_count() > 0);
        let joining: Vec<Arc<Record>> = joining.iter().filter_map(Weak::upgrade).collect();
        let active = entries.with(&Mark::Chooser).filter(|entry| entry.machine.is_active()).map(|entry| &entry.record);
        let (before, node) = (std::mem::take(said), self.executor.networks().node());
        for record in active.chain(joining.iter().map(Arc::as_ref)) {
            for (network, address) in self.wishes(record) {
                let is_it = |claim: &AddressClaim| (claim.network, claim.address) == (network, address);
                if !said.iter().any(is_it) {
                    let known = before.iter().find(|claim| is_it(claim));
                    let ticket = known.map_or_else(|| clock::wall().0.unsigned_abs(), |claim| claim.ticket);
                    said.push(AddressClaim::new(network, address, node, record.name.clone(), ticket));
                }
            }
        }
    }

    /// Claims the static addresses in `spec` and waits until they are granted.
    pub(super) async fn claim_for(&self, id: ContainerId, spec: &AttachmentSpec) -> Result<Joining<'_>> {
        let networks = self.executor.networks();
        let mut record = self.state().get(id)?.record.clone();
        let network = networks.find(&spec.network)?.network.name;
        record.network = model::NetworkMode::Networks(vec![AttachmentSpec { network, ..spec.clone() }]);
        let mut joining = Joining { shared: self, record: None };
        let record = joining.record.insert(Arc::new(record));
        self.state().claims.joining.push(Arc::downgrade(record));
        self.await_grants(record, false).await?;
        Ok(joining)
    }

    /// Waits until the static addresses of a starting container are granted.
    pub(super) async fn await_addresses(&self, id: ContainerId) -> Result<()> {
        let (record, is_patient) = {
            let state = self.state();
            let entry = state.entries.get(&id).filter(|entry| !self.wishes(&entry.record).is_empty());
            let Some(entry) = entry else { return Ok(()) };
            // After a reboot, a container may restart long before the managers are up. Keep waiting, because nothing
            // would start it again.
            let comes_back = entry.record.spec.restart.condition != model::RestartCondition::No;
            (entry.record.clone(), comes_back && entry.machine.generation() > 1)
        };
        self.await_grants(&record, is_patient).await
    }

    async fn await_grants(&self, record: &Record, is_patient: bool) -> Result<()> {
        let networks = self.executor.networks();
        let (mut changes, mut deadline) = (self.changes.subscribe(), Instant::now() + PATIENCE);
        let is_wanted = || self.state().entries.get(&record.id).is_some_and(|entry| entry.machine.is_wanted());
        self.stir();
        while let Some((claim, verdict)) = self.ungranted(record) {
            // Managers never decide on claims for a network that is not attachable, so fail early.
            networks.resolve(&record.network, true)?;
            let is_taken = matches!(verdict, Some(ClaimVerdict::Taken(_)));
            if !is_taken && timeout_at(deadline, changes.changed()).await.is_ok() {
                continue;
            }
            if !is_taken && is_patient && is_wanted() {
                deadline = Instant::now() + Duration::from_secs(1);
                continue;
            }
            // Drop the claim, so that a retry gets a new ticket and a fresh decision.
            self.state().claims.said.retain(|said| *said != claim);
            let why = match verdict {
                Some(ClaimVerdict::Taken(holder)) => format!("belongs to {holder}: choose another address"),
                Some(_) => {
                    "is in the address block of a node that is not responding or runs an older version: choose another address"
                        .into()
                }
                None => {
                    "must be granted by the managers, but they are not responding or one of them runs an older version".into()
                }
            };
            let network = networks.served(claim.network).map(|network| network.name).unwrap_or_default();
            return Err(Error::NoAddress { network, reason: format!("address {} {why}", claim.address) });
        }
        Ok(())
    }

    /// Returns the container's first claim that is not granted, with the managers' decision if there is one.
    fn ungranted(&self, record: &Record) -> Option<(AddressClaim, Option<ClaimVerdict>)> {
        let mut state = self.state();
        self.renew_claims(&mut state);
        let (wishes, assigned) = (self.wishes(record), self.executor.networks().assigned());
        let own = state.claims.said.iter().filter(|claim| wishes.contains(&(claim.network, claim.address)));
        let mut verdicts = own.map(|claim| (claim.clone(), verdict(&assigned, claim).cloned()));
        verdicts.find(|(_, verdict)| *verdict != Some(ClaimVerdict::Granted))
    }
}

/// Returns the name of the container on this node that holds `address`.
fn holder(state: &State, network: NetworkId, address: IpAddr) -> Option<String> {
    let mut records = state.entries.values().filter(|entry| entry.has_addresses()).map(|entry| &entry.record);
    let has_it =
        |of: &&Record| of.attachments.iter().any(|on| on.network == network && on.addresses.contains(&address));
    records.find(has_it).map(|record| record.name.clone())
}
