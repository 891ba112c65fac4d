//! Decides which revision heals the slots of a paused update (ADR 83).
//!
//! That is the serving revision, unless it works nowhere. A broken revision looks like a broken database, so
//! the revisions then take turns until one works.

use std::collections::BTreeSet;
use std::time::Duration;

use model::{ContainerPhase, Repair, Service, SlotKey, Task, Timestamp, UpdateStatus};

use super::slots::Slot;
use super::task::{has_failed_before, is_available, is_complete};
use super::{Plan, update};
use crate::state::running::STEADY_AFTER;
use crate::state::{Command, State};

/// How long the slots keep their revisions when an outage begins.
const GRACE: Duration = Duration::from_secs(30);
/// The lengths of the turns, which then repeat. They grow, so that a revision that starts slowly gets its chance.
const TURNS: [Duration; 4] =
    [Duration::from_secs(60), Duration::from_secs(120), Duration::from_secs(240), Duration::from_secs(480)];
/// How long another revision must serve to end an outage. One that keeps failing sooner must not stop the turns.
const RECOVERED_AFTER: Duration = Duration::from_secs(60);

/// A period of an outage in which one revision takes slots from the other.
#[derive(Debug, Clone, Copy)]
struct Turn {
    is_of_candidate: bool,
    /// An index into [`TURNS`].
    number: usize,
}

/// The slots that do not fall back to the serving revision.
#[derive(Debug, Default)]
pub struct Healing {
    /// They get the candidate.
    pub of_candidate: BTreeSet<SlotKey>,
    /// Their tasks belong to a revision that is gone, and stay while their nodes restart them.
    pub leftovers: BTreeSet<SlotKey>,
}

/// Returns how the service heals now, or `None` if the status of its update changes first.
pub fn choose(
    state: &State,
    service: &Service,
    slots: &[Slot<'_>],
    now: Timestamp,
    plan: &mut Plan,
) -> Option<Healing> {
    let has_failed = service.is_paused() && service.stable().is_none();
    let Some(update) = service.update.as_ref().filter(|_| has_failed && !slots.is_empty()) else {
        return Some(Healing::default());
    };

    let replicas = Replicas::new(state, service, slots);
    let serving_works = replicas.serving_works(now, plan);
    if let Some(reason) = update.reason.clone().filter(|_| serving_works && update::may_roll_back(state, service)) {
        let expected_version = service.meta.version;
        plan.commands.push(Command::RollbackService { service: service.id, failed: Some(reason), expected_version });
        return None;
    }

    let repair = replicas.observe(&update.repair, serving_works, now, plan);
    if repair != update.repair {
        plan.commands.push(update::set_status(service, UpdateStatus { repair, ..update.clone() }));
        return None;
    }
    if repair.serving_down_since.is_none() {
        return Some(Healing::default());
    }

    let has_leftovers = replicas.others.iter().any(|task| task.spec_version != service.spec_version);
    let needs_turns = (service.takes_turns() || has_leftovers) && !replicas.other_serves();
    let turn = repair.outage_since.filter(|_| needs_turns).and_then(|since| {
        let (turn, left) = turn_after(now.since(since));
        plan.wake(now.plus(left));
        turn
    });
    let keeps_candidate = turn.is_some() || replicas.candidate_may_work();
    Some(assign(service, slots, turn, keeps_candidate, now, plan))
}

/// The live tasks of a service whose update is paused.
struct Replicas<'a> {
    state: &'a State,
    service: &'a Service,
    /// Those of the serving revision.
    own: Vec<&'a Task>,
    others: Vec<&'a Task>,
}

impl<'a> Replicas<'a> {
    fn new(state: &'a State, service: &'a Service, slots: &[Slot<'a>]) -> Self {
        let tasks = slots.iter().flat_map(Slot::live);
        let (own, others) = tasks.partition(|task| task.spec_version == service.serving_version());
        Self { state, service, own, others }
    }

    fn has_served(&self, tasks: &[&Task], period: Duration, now: Timestamp, plan: &mut Plan) -> bool {
        tasks.iter().any(|task| is_available(self.state, task) && plan.has_elapsed(task.meta.updated_at, period, now))
    }

    fn serving_works(&self, now: Timestamp, plan: &mut Plan) -> bool {
        self.has_served(&self.own, STEADY_AFTER, now, plan) || self.own.iter().any(|it| is_complete(self.service, it))
    }

    fn other_serves(&self) -> bool {
        self.others.iter().any(|task| is_available(self.state, task))
    }

    /// Returns whether the candidate has worked, another revision serves, or the serving revision has failed too.
    fn candidate_may_work(&self) -> bool {
        self.service.proven_version == self.service.spec_version
            || self.other_serves()
            || self.own.iter().any(|task| has_failed_before(task))
    }

    /// Returns `repair` with the times that apply now.
    fn observe(&self, repair: &Repair, serving_works: bool, now: Timestamp, plan: &mut Plan) -> Repair {
        let has_alternative = self.service.has_candidate() || !self.others.is_empty();
        // A replica that finds no node might get one in place of another revision.
        let is_tried = self.own.iter().any(|task| task.node.is_some() || self.others.is_empty());
        let serving_down_since = repair.serving_down_since.or(is_tried.then_some(now));
        let serving_down_since = serving_down_since.filter(|_| has_alternative && !serving_works);

        let outage_since = match repair.outage_since {
            _ if serving_down_since.is_none() => None,
            Some(since) => (!self.has_served(&self.others, RECOVERED_AFTER, now, plan)).then_some(since.min(now)),
            None => (!self.other_serves()).then_some(now),
        };
        Repair { serving_down_since, outage_since, ..repair.clone() }
    }
}

/// Returns the turn that is due when an outage has lasted for `elapsed`, if any has begun, and the time until the next.
fn turn_after(elapsed: Duration) -> (Option<Turn>, Duration) {
    let Some(elapsed) = elapsed.checked_sub(GRACE) else { return (None, GRACE - elapsed) };
    let round = 2 * TURNS.iter().sum::<Duration>().as_secs();
    let mut position = Duration::new(elapsed.as_secs() % round, elapsed.subsec_nanos());

    let turns =
        (0..TURNS.len()).flat_map(|number| [false, true].map(|is_of_candidate| Turn { is_of_candidate, number }));
    for turn in turns {
        let length = TURNS[turn.number];
        match position.checked_sub(length) {
            Some(rest) => position = rest,
            None => return (Some(turn), length - position),
        }
    }
    (None, GRACE)
}

/// Leaves each slot to the revision of its newest task, except for those that the revision with the `turn` takes.
fn assign(
    service: &Service,
    slots: &[Slot<'_>],
    turn: Option<Turn>,
    keeps_candidate: bool,
    now: Timestamp,
    plan: &mut Plan,
) -> Healing {
    let serving = service.serving_version();
    let mut versions = Vec::from_iter(slots.iter().map(|slot| {
        let newest = slot.live().max_by_key(|task| (task.meta.created_at, task.id));
        newest.map(|task| task.spec_version)
    }));

    let may_start = service.takes_turns();
    if let Some(turn) =
        turn.filter(|it| !it.is_of_candidate || may_start && !is_still_starting(service, slots, now, plan))
    {
        let taker = Some(if turn.is_of_candidate { service.spec_version } else { serving });
        let has_worked = !turn.is_of_candidate || service.proven_version == service.spec_version;
        // A candidate that has never worked may need all replicas too, but must not keep the other out for long.
        let takes_all = turn.number == 1 || turn.number > 1 && has_worked;
        let share = if takes_all { slots.len() } else { Repair::majority(slots.len()).max(1) };

        let missing = share.saturating_sub(versions.iter().filter(|it| **it == taker).count());
        let is_free = |slot: &Slot<'_>| !(slot.is_available || turn.is_of_candidate && reaches_new_data(service, slot));
        let free = versions.iter_mut().zip(slots).filter(|(version, slot)| **version != taker && is_free(slot));
        free.take(missing).for_each(|(version, _)| *version = taker);
    }

    let mut healing = Healing::default();
    for (slot, version) in slots.iter().zip(versions) {
        match version.filter(|version| *version != serving) {
            Some(version) if version != service.spec_version => drop(healing.leftovers.insert(slot.key)),
            Some(_) if may_start && keeps_candidate => drop(healing.of_candidate.insert(slot.key)),
            Some(_) | None => {}
        }
    }
    healing
}

/// Returns whether the candidate can write to a volume or to the host, and has never run in the slot.
fn reaches_new_data(service: &Service, slot: &Slot<'_>) -> bool {
    service.spec.mounts().any(|mount| mount.writable_volume().or(mount.writable_path()).is_some())
        && !slot.tasks.iter().any(|task| task.spec_version == service.spec_version && task.status.has_run())
}

/// Returns whether the service's only replica is in a run that may still serve before the progress deadline.
fn is_still_starting(service: &Service, slots: &[Slot<'_>], now: Timestamp, plan: &mut Plan) -> bool {
    let [only] = slots else { return false };
    let deadline = service.active_config().progress_deadline;
    let has_exited = |task: &Task| {
        task.status.state.is_terminal() || task.status.containers().any(|it| it.phase == ContainerPhase::Restarting)
    };
    only.live().any(|task| !has_exited(task) && !plan.has_elapsed(task.meta.updated_at, deadline, now))
}
