//! Gives each repository to one operation at a time, in the order of arrival.

use std::collections::{BTreeMap, BTreeSet};

use model::{NodeId, RepositoryId};
use tokio::sync::watch;
use tonic::Status;

use super::plan::{Activity, Run};

/// The number of operations that admins may have running or waiting.
const ADMIN_CLAIMS_MAX: usize = 32;
/// The same for one deployer.
const DEPLOYER_CLAIMS_MAX: usize = 4;
/// The number of admins' operations that run at a time. Deployers share the same number.
const USER_RUNS_MAX: usize = 4;
/// One deployer's part of [`USER_RUNS_MAX`].
const DEPLOYER_RUNS_MAX: usize = 2;

/// Who an operation is for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Claimant {
    /// A scheduled backup.
    Schedule(Run),
    /// A periodic verification or pruning, which users can interrupt.
    Upkeep,
    /// An automatic backup of the cluster.
    Cluster,
    /// The restore of volumes that were lost before a rebuild, on this node.
    Rebuild(NodeId),
    Admin,
    /// The deployer with this name.
    Deployer(String),
}

impl Claimant {
    /// Returns whether its own operations among `running` leave room for another.
    fn has_room(&self, running: &[&Self]) -> bool {
        !matches!(self, Self::Deployer(_)) || running.iter().filter(|it| **it == self).count() < DEPLOYER_RUNS_MAX
    }
}

type Queue = BTreeMap<u64, (Claimant, BTreeSet<RepositoryId>)>;

/// The operations that run or wait.
pub struct Claims(watch::Sender<Queue>);

/// A place in the queue, until it is dropped.
pub struct Claim {
    queue: watch::Sender<Queue>,
    number: u64,
    claimant: Claimant,
    repositories: BTreeSet<RepositoryId>,
}

impl Default for Claims {
    fn default() -> Self {
        Self(watch::Sender::new(Queue::new()))
    }
}

impl Claims {
    /// Joins the queue. Fails if the user has too many operations.
    pub fn claim(&self, claimant: Claimant, repositories: BTreeSet<RepositoryId>) -> Result<Claim, Status> {
        let limit = if matches!(claimant, Claimant::Deployer(_)) { DEPLOYER_CLAIMS_MAX } else { ADMIN_CLAIMS_MAX };
        let mut number = None;
        self.0.send_if_modified(|queue| {
            if queue.values().filter(|(other, _)| *other == claimant).count() < limit {
                let next = queue.last_key_value().map_or(0, |(last, _)| last + 1);
                queue.insert(next, (claimant.clone(), repositories.clone()));
                number = Some(next);
            }
            number.is_some()
        });

        let full = || Status::resource_exhausted("too many operations on backups are in progress: try again later");
        Ok(Claim { number: number.ok_or_else(full)?, queue: self.0.clone(), claimant, repositories })
    }

    /// Returns a receiver that is notified when an operation arrives or ends.
    pub fn watch(&self) -> watch::Receiver<Queue> {
        self.0.subscribe()
    }

    /// Describes the queue to the planner.
    pub fn activity(&self) -> Activity {
        let mut activity = Activity::default();
        for (claimant, repositories) in self.0.borrow().values() {
            activity.busy.extend(repositories);
            activity.defers_upkeep |= *claimant == Claimant::Upkeep;
            if let Claimant::Schedule(run) = claimant {
                activity.runs.push(run.clone());
            } else if let Claimant::Rebuild(node) = claimant {
                activity.restoring.extend(repositories.iter().map(|id| (*id, *node)));
            }
        }
        activity
    }
}

impl Claim {
    /// Returns whether the operation may run now.
    pub fn has_turn(&self) -> bool {
        self.is_first(&self.queue.borrow())
    }

    fn is_first(&self, queue: &Queue) -> bool {
        let earlier = || queue.range(..self.number).map(|(_, claim)| claim);
        let kind = std::mem::discriminant(&self.claimant);

        // An operation that waits for its own deployer does not hold up the others.
        let mut running: Vec<&Claimant> = Vec::new();
        for (other, _) in earlier().filter(|(other, _)| std::mem::discriminant(other) == kind) {
            if other.has_room(&running) {
                running.push(other);
            }
        }

        earlier().all(|(_, repositories)| repositories.is_disjoint(&self.repositories))
            && running.len() < USER_RUNS_MAX
            && self.claimant.has_room(&running)
    }

    /// Waits until the operation may run.
    pub async fn turn(&self) {
        // The claim holds a sender, so the channel stays open.
        let _ = self.queue.subscribe().wait_for(|queue| self.is_first(queue)).await;
    }

    /// Waits until the operation must stop for a user.
    pub async fn displaced(&self) {
        let is_awaited = |queue: &Queue| {
            self.claimant == Claimant::Upkeep
                && queue.range(self.number + 1..).any(|(_, (_, wanted))| !wanted.is_disjoint(&self.repositories))
        };
        let _ = self.queue.subscribe().wait_for(is_awaited).await;
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        self.queue.send_modify(|queue| drop(queue.remove(&self.number)));
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[test]
    fn user_displaces_upkeep_of_the_same_repository_and_waits_for_it() {
        let claims = Claims::default();
        let claim = |claimant, id| claims.claim(claimant, [RepositoryId::from_random(id)].into()).unwrap();
        let upkeep = claim(Claimant::Upkeep, 1);
        let unrelated = claim(Claimant::Admin, 2);
        assert!(unrelated.has_turn());
        assert!(upkeep.displaced().now_or_never().is_none());

        let restore = claim(Claimant::Admin, 1);
        assert!(upkeep.displaced().now_or_never().is_some());
        assert!(!restore.has_turn());

        drop(upkeep);
        assert!(restore.has_turn());
    }

    #[test]
    fn deployer_cannot_fill_the_queue() {
        let claims = Claims::default();
        let flood = (0..100).filter_map(|_| claims.claim(Claimant::Deployer("eve".into()), BTreeSet::new()).ok());
        let held = Vec::from_iter(flood);

        assert_eq!(held.len(), DEPLOYER_CLAIMS_MAX);
        assert_eq!(held.iter().filter(|it| it.has_turn()).count(), DEPLOYER_RUNS_MAX);
        assert!(claims.claim(Claimant::Deployer("bob".into()), BTreeSet::new()).unwrap().has_turn());
        assert!(claims.claim(Claimant::Admin, BTreeSet::new()).unwrap().has_turn());
    }
}
