//! Decides which backups, verifications and prunings are due. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use model::backoff::exponential;
use model::{
    BackupFailure, BackupKind, BackupOperation, BackupOwner, BackupRepository, NodeId, NodeState, RepositoryId,
    RestoreIntent, Timestamp, Timetable,
};

use super::records::{self, DAY, VERIFY_INTERVAL};
use super::sources::{self, Item, Source};
use super::{restore, unloaded_dumps};
use crate::state::backups::{BackupChange, Backups};
use crate::state::{IdSource, State};

/// The number of scheduled backups that run at a time.
const RUNS_MAX: usize = 4;
/// Less than [`RUNS_MAX`], so that one slow or hostile node cannot stop the backups of the others.
const NODE_RUNS_MAX: usize = 2;
/// The same for a stack or project, whose hooks may be slow. It also has only one backup at a time on each node.
pub const TENANT_RUNS_MAX: usize = 2;
/// The longest wait for a volume's first backup. It lets a new database finish its initialization.
pub const FIRST_DELAY: Duration = Duration::from_secs(60);
pub(super) const FIRST_RETRY: Duration = Duration::from_secs(30);
pub(super) const FIRST_RESTORE_RETRY: Duration = Duration::from_secs(2);
/// The number of failures after which an admin's restore is given up.
pub(super) const RESTORE_ATTEMPTS_MAX: u32 = 30;
pub(super) const HOUR: Duration = Duration::from_secs(3600);
/// How far the clocks of managers may differ before a recorded time counts as wrong.
const SKEW: Duration = Duration::from_secs(300);
/// The number of discarded snapshots at which pruning does not wait for its time.
const PRUNE_BATCH: usize = 100;
/// The number of changes in one log entry.
const CHANGES_MAX: usize = 32;

/// What the leader is doing.
#[derive(Debug, Clone, Default)]
pub struct Activity {
    /// The repositories that an operation uses or waits for.
    pub busy: BTreeSet<RepositoryId>,
    /// The scheduled backups in progress.
    pub runs: Vec<Run>,
    /// The node to which a rebuild is restoring each repository.
    pub restoring: BTreeMap<RepositoryId, NodeId>,
    /// Whether no verification or pruning may start.
    pub defers_upkeep: bool,
}

/// Whose limits a scheduled backup counts towards.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Run {
    pub node: NodeId,
    /// The stack or project.
    pub tenant: Option<String>,
}

impl Run {
    /// Describes the backup of `set`, unless it is empty.
    pub fn of(set: &[Item]) -> Option<Self> {
        let first = &set.first()?.source;
        let confined = set.iter().find_map(|item| item.source.confined_stack.as_ref());
        Some(Self { node: first.node, tenant: confined.or(first.hook_owner.as_ref()).cloned() })
    }

    /// Returns whether this backup may start while `others` are in progress.
    pub fn fits(&self, others: &[Self]) -> bool {
        others.len() < RUNS_MAX
            && others.iter().filter(|it| it.node == self.node).count() < NODE_RUNS_MAX
            && others.iter().filter(|it| it.tenant == self.tenant).count() < TENANT_RUNS_MAX
            && !others.contains(self)
    }
}

/// What the leader does next.
#[derive(Debug, Default)]
pub struct Plan {
    pub changes: Vec<BackupChange>,
    /// The sets of volumes to back up now.
    pub backups: Vec<Vec<Item>>,
    /// The interrupted restores to repeat now, each with its repositories.
    pub restores: Vec<(RestoreIntent, BTreeSet<RepositoryId>)>,
    /// The repositories whose outdated records to compare with their target now, by target.
    pub listings: BTreeMap<String, BTreeSet<RepositoryId>>,
    /// A verification or pruning to start.
    pub upkeep: Option<(RepositoryId, BackupOperation)>,
    /// Why a volume has no repository, in which a failure could be recorded.
    pub refusal: Option<String>,
    /// When something becomes due.
    pub wake_at: Option<Timestamp>,
}

struct Planner<'a> {
    state: &'a State,
    now: Timestamp,
    activity: Activity,
    /// The records, with the repositories that this plan creates.
    draft: Backups,
    by_volume: BTreeMap<&'a str, Vec<&'a BackupRepository>>,
    /// The repositories that a policy covers.
    covered: BTreeSet<RepositoryId>,
    plan: Plan,
}

/// Computes the next steps. No operation starts on a repository that the same plan changes.
pub fn plan(state: &State, activity: Activity, now: Timestamp, ids: &mut IdSource) -> Plan {
    let mut planner = Planner {
        state,
        now,
        activity,
        draft: state.backups.clone(),
        by_volume: BTreeMap::new(),
        covered: BTreeSet::new(),
        plan: Plan::default(),
    };
    if state.cluster.is_none() || state.awaits_task_reports() {
        return planner.plan;
    }
    for repository in state.backups.all() {
        planner.by_volume.entry(&repository.volume).or_default().push(repository);
        planner.resume_restore(repository);
        planner.list(repository);
    }

    let mut due = Vec::from_iter(sources::sets(state).into_iter().filter_map(|set| planner.due_set(set, ids)));
    due.sort_by_key(|(since, _)| *since);
    due.into_iter().for_each(|(_, set)| planner.start(set));

    for repository in state.backups.all() {
        planner.tidy(repository);
        planner.maintain(repository);
    }
    planner.plan
}

impl<'a> Planner<'a> {
    /// Returns whether `at` has come, and otherwise asks for another plan then.
    fn has_come(&mut self, at: Timestamp) -> bool {
        if at > self.now {
            self.plan.wake_at = Some(self.plan.wake_at.map_or(at, |other| other.min(at)));
        }
        at <= self.now
    }

    fn change(&mut self, id: RepositoryId, change: BackupChange) {
        if self.activity.busy.insert(id) && self.plan.changes.len() < CHANGES_MAX {
            self.plan.changes.push(change);
        }
    }

    fn put(&mut self, repository: BackupRepository) {
        self.change(repository.id, BackupChange::PutRepository(Box::new(repository)));
    }

    /// Repeats a recorded restore that is not running, or gives it up.
    fn resume_restore(&mut self, repository: &BackupRepository) {
        let Some(intent) = &repository.upkeep.restore else { return };
        if self.activity.busy.contains(&repository.id) {
            return;
        }

        let failure = repository.failure(BackupOperation::Restore);
        if let Some(last) = failure.filter(|it| it.count >= RESTORE_ATTEMPTS_MAX) {
            return self.give_up_restore(repository, &last.error);
        }
        let ids = match restore::resume(self.state, intent) {
            Ok(restore) => restore.repositories(),
            Err(status) => return self.give_up_restore(repository, status.message()),
        };

        let at = failure.map_or(self.now, |it| retry_at(it, FIRST_RESTORE_RETRY, HOUR, self.now));
        let is_ready = self.state.nodes.get(&intent.node).is_some_and(|node| node.state == NodeState::Ready);
        if is_ready && ids.is_disjoint(&self.activity.busy) && self.has_come(at) {
            self.activity.busy.extend(&ids);
            self.plan.restores.push((intent.clone(), ids));
        }
    }

    /// Starts to bring an outdated record up to date.
    fn list(&mut self, repository: &BackupRepository) {
        let Some(target) = self.state.backups.targets.get(&repository.target) else { return };
        // A repaired target is tried immediately.
        let failure = repository.failure(BackupOperation::List).filter(|_| target.version <= repository.version);
        let at = failure.map_or(self.now, |it| retry_at(it, FIRST_RESTORE_RETRY, HOUR, self.now));

        if repository.upkeep.is_outdated && self.has_come(at) && self.activity.busy.insert(repository.id) {
            self.plan.listings.entry(repository.target.clone()).or_default().insert(repository.id);
        }
    }

    fn give_up_restore(&mut self, repository: &BackupRepository, reason: &str) {
        let mut next = repository.clone();
        next.upkeep.restore = None;
        records::fail(&mut next, BackupOperation::Restore, &format!("it is not tried again: {reason}"), self.now);
        self.put(next);
    }

    /// Updates the records of a set. If one of its volumes is due, returns the set and the time since when.
    fn due_set(&mut self, set: Vec<Source>, ids: &mut IdSource) -> Option<(Timestamp, Vec<Item>)> {
        let size = set.len();
        let mut items = Vec::new();
        let mut since = Timestamp(i64::MAX);
        for source in set {
            let schedule = source.policy.to_schedule();
            let timetable = schedule.validate().and_then(|()| schedule.timetable()).ok();
            let Some(repository) = self.repository_of(&source, timetable.as_ref(), ids) else { continue };
            if let Some(next) = follow(repository, &source, timetable.as_ref(), self.now) {
                self.put(next);
            }

            since = since.min(self.next_attempt(repository, timetable.as_ref()));
            let kind = if repository.due_at <= self.now { BackupKind::Scheduled } else { BackupKind::Companion };
            items.push(Item { repository: repository.id, source, kind });
        }
        (items.len() == size && self.has_come(since)).then_some((since, items))
    }

    /// Returns the repository of `source`, or plans its creation.
    fn repository_of(
        &mut self,
        source: &Source,
        timetable: Option<&Timetable>,
        ids: &mut IdSource,
    ) -> Option<&'a BackupRepository> {
        let named = self.by_volume.get(source.volume.as_str()).into_iter().flatten().copied();
        let found = named.filter(|it| source.matches(it)).find(|it| !self.covered.contains(&it.id));
        if let Some(found) = found {
            self.covered.insert(found.id);
        } else if self.plan.changes.len() < CHANGES_MAX && !self.draft.all().any(|it| source.matches(it)) {
            let new = records::new_repository(self.state, source, RepositoryId::from_random(ids.next_id()));
            let new = follow(&new, source, timetable, self.now).unwrap_or(new);
            match records::check_new_repository(&self.draft, &new) {
                Ok(()) => {
                    self.draft.repositories.insert(new.id, Arc::new(new.clone()));
                    self.put(new);
                }
                Err(refusal) => self.plan.refusal = Some(refusal),
            }
        }
        found
    }

    fn next_attempt(&self, repository: &BackupRepository, timetable: Option<&Timetable>) -> Timestamp {
        let Some(failure) = repository.failure(BackupOperation::Backup) else { return repository.due_at };
        // A new or repaired target is tried immediately.
        if self.state.backups.targets.get(&repository.target).is_some_and(|it| it.version > repository.version) {
            return self.now;
        }

        let retry = retry_at(failure, FIRST_RETRY, HOUR, self.now);
        timetable.and_then(|it| it.after(failure.at)).map_or(retry, |next| next.min(retry))
    }

    /// Starts a backup unless it has to wait. One on a lost node starts, so that its failure is recorded.
    fn start(&mut self, set: Vec<Item>) {
        let Some(run) = Run::of(&set) else { return };
        let node = run.node;
        let Activity { busy, runs, .. } = &self.activity;

        let is_full = !run.fits(runs);
        let is_connecting = self.state.nodes.get(&node).is_some_and(|it| it.state == NodeState::Unknown);
        let is_moving = set.iter().any(|item| self.state.move_of(&item.source.volume, node).is_some());
        if is_full || is_connecting || is_moving || set.iter().any(|item| busy.contains(&item.repository)) {
            return;
        }

        // A schedule that is always due must not keep its repositories from being pruned.
        let state = self.state;
        let records = set.iter().filter_map(|item| state.backups.repositories.get(&item.repository));
        let now = self.now;
        let has_leftovers = |it: &BackupRepository| {
            let is_due = it.upkeep.prune_at.is_set() && it.upkeep.prune_at <= now;
            is_due && it.failure(BackupOperation::Backup).is_some() && state.backups.may_prune(&it.target)
        };
        records
            .filter(|it| it.upkeep.discarded.len() >= PRUNE_BATCH || has_leftovers(it))
            .for_each(|it| self.maintain(it));
        if set.iter().all(|item| !self.activity.busy.contains(&item.repository)) {
            self.activity.runs.push(run);
            self.activity.busy.extend(set.iter().map(|item| item.repository));
            self.plan.backups.push(set);
        }
    }

    /// Ends the schedule of a repository without a policy, and forgets failures that nothing will retry after a day.
    fn tidy(&mut self, repository: &BackupRepository) {
        let is_covered = self.covered.contains(&repository.id) || repository.owner == BackupOwner::Cluster;
        if !is_covered && repository.due_at.is_set() {
            let mut next = BackupRepository { due_at: Timestamp::NEVER, ..repository.clone() };
            records::clear_failure(&mut next, BackupOperation::Backup);
            self.put(next);
        }

        if let Some(next) = unloaded_dumps::reported(self.state, repository, self.now) {
            self.put(next);
        }

        let is_maintained = !self.state.backups.is_adopted(repository);
        for failure in &repository.failures {
            let is_retried = match failure.operation {
                BackupOperation::Backup => is_covered,
                BackupOperation::Restore => unloaded_dumps::of(repository).is_some(),
                BackupOperation::Verify => is_maintained && !repository.backups.is_empty(),
                BackupOperation::Prune => true,
                BackupOperation::List => repository.upkeep.is_outdated,
            };
            if !is_retried && self.has_come(retry_at(failure, DAY, DAY, self.now)) {
                let mut next = repository.clone();
                records::clear_failure(&mut next, failure.operation);
                self.put(next);
            }
        }

        let has_work = !repository.failures.is_empty() || is_maintained && repository.upkeep.prune_at.is_set();
        if !is_covered && !has_work && repository.backups.is_empty() {
            self.change(repository.id, BackupChange::RemoveRepository(repository.id));
        }
    }

    /// Starts a pruning or verification if one is due.
    fn maintain(&mut self, repository: &BackupRepository) {
        if self.state.backups.is_read_only(repository) {
            return;
        }

        let upkeep = &repository.upkeep;
        let prune_at =
            if upkeep.discarded.len() >= PRUNE_BATCH { self.now } else { within(upkeep.prune_at, DAY, self.now) };
        let prunes = upkeep.prune_at.is_set() && self.state.backups.may_prune(&repository.target);
        let verify_at = within(upkeep.verify_at, VERIFY_INTERVAL, self.now);

        for (operation, is_wanted, at) in [
            (BackupOperation::Prune, prunes, prune_at),
            (BackupOperation::Verify, repository.last_good().is_some(), verify_at),
        ] {
            let failure = repository.failure(operation).filter(|it| !records::reports_old_versions(it));
            let at = failure.map_or(at, |failure| retry_at(failure, HOUR, DAY, self.now));
            if is_wanted
                && self.has_come(at)
                && !self.activity.defers_upkeep
                && self.activity.busy.insert(repository.id)
            {
                self.activity.defers_upkeep = true;
                self.plan.upkeep = Some((repository.id, operation));
            }
        }
    }
}

/// Returns when to repeat an operation that has failed.
pub(super) fn retry_at(failure: &BackupFailure, first: Duration, longest: Duration, now: Timestamp) -> Timestamp {
    let delay = exponential(first, longest, failure.count.saturating_sub(1));
    within(failure.at.plus(delay), delay, now)
}

/// Returns `at`, or the present if `at` is more than `longest` away, because the clock has been set back.
fn within(at: Timestamp, longest: Duration, now: Timestamp) -> Timestamp {
    if at.since(now) > longest + SKEW { now } else { at }
}

/// Copies what readers of the status need to know about `source` to its record. Returns `None` if that is current.
fn follow(
    repository: &BackupRepository,
    source: &Source,
    timetable: Option<&Timetable>,
    now: Timestamp,
) -> Option<BackupRepository> {
    let due_at = due_at(repository, timetable, now);
    let services = BTreeSet::from_iter(source.members.iter().map(|user| user.service.clone()));
    let has_moved = repository.node != source.node || repository.hostname != source.hostname;

    (has_moved || repository.services != services || repository.due_at != due_at).then(|| {
        let hostname = source.hostname.clone();
        BackupRepository { node: source.node, hostname, services, due_at, ..repository.clone() }
    })
}

/// Returns the first occurrence after the last good backup, so that missed ones are caught up once.
pub fn due_at(repository: &BackupRepository, timetable: Option<&Timetable>, now: Timestamp) -> Timestamp {
    let last = records::automatic(repository).next().filter(|last| last.at.since(now) <= SKEW);
    if let Some(next) = last.and_then(|last| timetable?.after(last.at)) {
        return next;
    }

    let latest = now.plus(FIRST_DELAY);
    let soon = timetable.and_then(|it| it.after(now)).map_or(latest, |next| next.min(latest));
    if repository.due_at.is_set() { repository.due_at.min(soon) } else { soon }
}
