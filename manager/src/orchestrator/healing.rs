//! Decides which revision heals the slots after an update has failed (ADR 83).
//!
//! That is the serving revision, unless it works nowhere. A broken revision looks like a broken database, so
//! the revisions then take turns until one works.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use model::{ContainerPhase, Repair, RouteSpec, Service, SlotKey, Task, Timestamp, UpdateState, UpdateStatus};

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
/// How long after a rollback the rejected revision stays in reserve, unless the restored one is down.
const RESERVE_FOR: Duration = Duration::from_secs(600);

/// The revision that a slot heals with.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Owner {
    Serving,
    /// See [`Service::reserve`].
    Reserve,
    Candidate,
    /// A revision that is gone, or gets no turns. Its task stays while its node restarts it.
    Leftover,
}

/// The owners of the slots that do not fall back to the serving revision.
pub type Healing = BTreeMap<SlotKey, Owner>;

/// A period of an outage in which one revision takes slots from the others.
#[derive(Debug, Clone, Copy)]
struct Turn {
    taker: Owner,
    /// An index into [`TURNS`].
    number: usize,
}

/// Marks the slots as down whose tasks get no requests, and that no update is about to replace.
pub fn mark_unreachable(state: &State, service: &Service, slots: &mut [Slot<'_>]) {
    let versions = unreachable_versions(state, service);
    if versions.is_empty() {
        return;
    }

    let serves = |task: &Task| is_available(state, task) && !versions.contains(&task.spec_version);
    for slot in slots {
        let is_available = slot.live().any(serves);
        slot.is_available = is_available;
    }
}

/// Returns the spec versions that stand in for the serving revision in vain while it is down, or that are unfit while
/// it works.
fn unreachable_versions(state: &State, service: &Service) -> BTreeSet<u64> {
    if service.is_paused() && service.is_serving_down() && service.is_routed() {
        let is_locked_out = is_locked_out(state, service);
        let versions = state.tasks_of(service.id).map(|task| task.spec_version);
        let others = versions.filter(|version| *version != service.serving_version());
        return others.filter(|version| is_locked_out || service.withholds_requests(*version)).collect();
    }

    let leftovers = service.leftovers.iter().map(|it| it.spec_version);
    let unfit = BTreeSet::from_iter(leftovers.filter(|version| service.unfit_versions.contains(version)));
    let is_replaceable = !unfit.is_empty()
        && super::update::running(service).is_none()
        && state.replicas_of(service, service.serving_version()).any(|task| is_available(state, task));
    if is_replaceable { unfit } else { BTreeSet::new() }
}

/// Returns whether the service's widest routes need an authentication service that is down, and that the serving
/// revision does not need. A site that works except for one path is not worth interrupting.
fn is_locked_out(state: &State, service: &Service) -> bool {
    let auth_name = |route: &RouteSpec| route.options.forward_auth.as_ref().map(|auth| auth.service.clone());
    let needed = BTreeSet::from_iter(service.serving_spec().routes.iter().filter_map(auth_name));
    let works = |name: &String| {
        state.auth_service(service, name).is_some_and(|auth| state.tasks_of(auth.id).any(|it| is_available(state, it)))
    };

    let mut routes = service.served_routes();
    routes.retain(|route| route.redirect.is_none() && !route.is_closed());
    let depth = |route: &RouteSpec| route.path.matches('/').count();
    let Some(least) = routes.iter().map(depth).min() else { return false };

    let mut widest = routes.iter().filter(|route| depth(route) == least);
    widest.all(|route| auth_name(route).is_some_and(|name| !needed.contains(&name) && !works(&name)))
}

/// Returns how the service heals now, or `None` if the service or the status of its update changes first.
pub fn choose(
    state: &State,
    service: &Service,
    slots: &[Slot<'_>],
    now: Timestamp,
    plan: &mut Plan,
) -> Option<Healing> {
    let is_watched = |update: &&UpdateStatus| {
        update.state.is_paused() && service.stable().is_none()
            || update.state.is_finished() && service.reserve.is_some()
    };
    let Some(update) = service.update.as_ref().filter(is_watched) else { return Some(Healing::new()) };

    let replicas = Replicas::new(state, service, slots);
    if let Some(command) = replicas.next_step(update, now, plan) {
        plan.commands.push(command);
        return None;
    }
    if update.repair.serving_down_since.is_none() || !update.state.is_paused() || slots.is_empty() {
        return Some(Healing::new());
    }

    let mut owners = Vec::from_iter(slots.iter().map(|slot| owner_of(service, slot)));
    let outage_since = update.repair.outage_since.filter(|_| replicas.need_turns());
    let turn = outage_since.and_then(|since| {
        let takers = takers(service);
        let (turn, left) = turn_after(now.since(since), &takers);
        plan.wake(now.plus(left));

        // The revision that has worked last does not wait, if scaling or another release has taken its slots.
        let stand_in = update.repair.stand_in.map(|version| owner_of_version(service, version));
        let displaced = stand_in.filter(|it| takers.contains(it) && !owners.contains(&Some(*it)));
        turn.or(displaced.map(|taker| Turn { taker, number: 0 }))
    });

    if let Some(turn) = turn.filter(|it| it.taker == Owner::Serving || !is_still_starting(service, slots, now, plan)) {
        take_slots(state, service, slots, turn, &mut owners);
    }

    let keeps_candidate = service.takes_turns() && (turn.is_some() || replicas.candidate_may_work());
    let is_kept = |owner: &Owner| *owner != Owner::Serving && (*owner != Owner::Candidate || keeps_candidate);
    Some(slots.iter().zip(owners).filter_map(|(slot, owner)| Some((slot.key, owner.filter(is_kept)?))).collect())
}

/// The live tasks of a service whose update has failed.
struct Replicas<'a> {
    state: &'a State,
    service: &'a Service,
    has_slots: bool,
    /// Those of the serving revision.
    own: Vec<&'a Task>,
    others: Vec<&'a Task>,
    /// Those of `others` that serve.
    stand_ins: Vec<&'a Task>,
}

impl<'a> Replicas<'a> {
    fn new(state: &'a State, service: &'a Service, slots: &[Slot<'a>]) -> Self {
        let is_own = |task: &&Task| task.spec_version == service.serving_version();
        let (own, others) = slots.iter().flat_map(Slot::live).partition(is_own);

        let reachable = slots.iter().filter(|slot| slot.is_available).flat_map(Slot::live);
        let stand_ins = reachable.filter(|task| !is_own(task) && is_available(state, task)).collect();
        Self { state, service, has_slots: !slots.is_empty(), own, others, stand_ins }
    }

    /// Returns the command that the state of these replicas calls for.
    fn next_step(&self, update: &UpdateStatus, now: Timestamp, plan: &mut Plan) -> Option<Command> {
        let Self { state, service, .. } = *self;
        let expected_version = service.meta.version;
        let serving_works = self.serving_works(now, plan);

        if serving_works && update.reason.is_some() && update::may_roll_back(state, service) {
            return Some(Command::RollbackService {
                service: service.id,
                failed: update.reason.clone(),
                expected_version,
            });
        }

        let was_down = update.repair.serving_down_since.is_some_and(|since| now.since(since) >= GRACE);
        if self.is_rolled_back() && serving_works && was_down && update.state == UpdateState::RollbackPaused {
            let resumed = UpdateStatus::started(UpdateState::RollbackStarted, state.next_update_time(service.id, now));
            return Some(update::set_status(service, resumed));
        }

        if self.is_reserve_obsolete(update, serving_works, now, plan) {
            return Some(Command::DropReserve { service: service.id, expected_version });
        }

        let repair = self.observe(&update.repair, serving_works, now, plan);
        if repair != update.repair {
            return Some(update::set_status(service, UpdateStatus { repair, ..update.clone() }));
        }

        let outage_since = repair.outage_since.filter(|_| update.state.is_finished() && self.need_turns())?;
        let is_known_broken = repair.stand_in.is_some() && self.own.is_empty();
        (is_known_broken || plan.has_elapsed(outage_since, GRACE, now)).then(|| {
            let paused = UpdateStatus {
                state: UpdateState::RollbackPaused,
                completed_at: Timestamp::NEVER,
                message: "rollback paused because the restored version works nowhere".into(),
                reason: None,
                ..update.clone()
            };
            update::set_status(service, paused)
        })
    }

    fn is_rolled_back(&self) -> bool {
        self.service.reserve.is_some() && !self.service.has_candidate()
    }

    /// Returns whether the rollback has worked, or a person has removed a secret that the routes of an unused reserve
    /// need. It would otherwise take replicas and deny every request.
    fn is_reserve_obsolete(&self, update: &UpdateStatus, serving_works: bool, now: Timestamp, plan: &mut Plan) -> bool {
        let Self { state, service, .. } = *self;
        let Some(reserve) = service.reserve.as_deref() else { return false };

        let lacks_secret = |route: &RouteSpec| {
            route.basic_auth.iter().chain(&route.options.backend_ca).any(|name| state.secret_named(name).is_none())
        };
        let is_unused = self.others.iter().all(|task| task.spec_version != reserve.spec_version);
        let mut added = reserve.spec.routes.iter().filter(|route| !service.serving_spec().routes.contains(route));
        if is_unused && added.any(lacks_secret) {
            return true;
        }

        let has_worked = serving_works || !self.has_slots && update.repair.serving_down_since.is_none();
        let last_change = update.started_at.max(update.completed_at);
        self.is_rolled_back() && has_worked && plan.has_elapsed(last_change, RESERVE_FOR, now)
    }

    fn has_served(&self, tasks: &[&Task], period: Duration, now: Timestamp, plan: &mut Plan) -> bool {
        tasks.iter().any(|task| is_available(self.state, task) && plan.has_elapsed(task.meta.updated_at, period, now))
    }

    fn serving_works(&self, now: Timestamp, plan: &mut Plan) -> bool {
        self.has_served(&self.own, STEADY_AFTER, now, plan) || self.own.iter().any(|it| is_complete(self.service, it))
    }

    fn other_serves(&self) -> bool {
        !self.stand_ins.is_empty()
    }

    /// Returns whether no other revision serves, and a turn could change which revision has a slot.
    fn need_turns(&self) -> bool {
        let service = self.service;
        let has_leftovers = self.others.iter().any(|task| task.spec_version != service.spec_version);
        (service.takes_turns() || service.reserve_with_turns().is_some() || has_leftovers) && !self.other_serves()
    }

    /// Returns whether the candidate has worked, another revision serves, or the serving revision has failed too.
    fn candidate_may_work(&self) -> bool {
        self.service.proven_version == self.service.spec_version
            || self.other_serves()
            || self.own.iter().any(|task| has_failed_before(task))
    }

    /// Returns `repair` with the times that apply now.
    fn observe(&self, repair: &Repair, serving_works: bool, now: Timestamp, plan: &mut Plan) -> Repair {
        if !self.has_slots {
            return Repair { outage_since: None, ..repair.clone() };
        }

        let has_alternative = self.service.has_candidate() || self.service.reserve.is_some() || !self.others.is_empty();
        // A replica that finds no node might get one in place of another revision.
        let is_tried = self.own.iter().any(|task| task.node.is_some() || self.others.is_empty());
        let serving_down_since = repair.serving_down_since.or(is_tried.then_some(now));
        let serving_down_since = serving_down_since.filter(|_| has_alternative && !serving_works);

        let outage_since = match repair.outage_since {
            _ if serving_down_since.is_none() => None,
            Some(since) => (!self.has_served(&self.stand_ins, RECOVERED_AFTER, now, plan)).then_some(since.min(now)),
            None => (!self.other_serves()).then_some(now),
        };

        let steady = self.stand_ins.iter().filter(|task| plan.has_elapsed(task.meta.updated_at, STEADY_AFTER, now));
        let stand_in = serving_down_since.and(steady.map(|task| task.spec_version).max().or(repair.stand_in));
        let from_zero = repair.from_zero && !serving_works;
        Repair { serving_down_since, outage_since, stand_in, from_zero, ..repair.clone() }
    }
}

/// Returns the revisions that take turns, in their order.
fn takers(service: &Service) -> Vec<Owner> {
    let others =
        [service.reserve_with_turns().map(|_| Owner::Reserve), service.takes_turns().then_some(Owner::Candidate)];
    [Owner::Serving].into_iter().chain(others.into_iter().flatten()).collect()
}

/// Returns the turn that is due when an outage has lasted for `elapsed`, if any has begun, and the time until the next.
fn turn_after(elapsed: Duration, takers: &[Owner]) -> (Option<Turn>, Duration) {
    let Some(elapsed) = elapsed.checked_sub(GRACE) else { return (None, GRACE - elapsed) };
    let round = takers.len() as u64 * TURNS.iter().sum::<Duration>().as_secs();
    let mut position = Duration::new(elapsed.as_secs() % round, elapsed.subsec_nanos());

    for turn in (0..TURNS.len()).flat_map(|number| takers.iter().map(move |&taker| Turn { taker, number })) {
        let length = TURNS[turn.number];
        match position.checked_sub(length) {
            Some(rest) => position = rest,
            None => return (Some(turn), length - position),
        }
    }
    (None, GRACE)
}

/// Returns the revision of the slot's newest live task.
fn owner_of(service: &Service, slot: &Slot<'_>) -> Option<Owner> {
    let version = slot.live().max_by_key(|task| (task.meta.created_at, task.id))?.spec_version;
    Some(owner_of_version(service, version))
}

fn owner_of_version(service: &Service, version: u64) -> Owner {
    match version {
        _ if version == service.serving_version() => Owner::Serving,
        _ if version == service.spec_version => Owner::Candidate,
        _ if service.reserve_with_turns().is_some_and(|reserve| reserve.spec_version == version) => Owner::Reserve,
        _ => Owner::Leftover,
    }
}

/// Gives the revision with the `turn` its share of the slots that are down.
fn take_slots(state: &State, service: &Service, slots: &[Slot<'_>], turn: Turn, owners: &mut [Option<Owner>]) {
    let Turn { taker, number } = turn;
    let is_taker = |version: &u64| owner_of_version(service, *version) == taker;
    let unreleased = service.failed_releases().map(|(version, _)| version).find(is_taker);
    let has_worked = unreleased.is_none_or(|version| service.proven_version == version);
    // A revision that has never worked may need all replicas too, but must not keep the others out for long.
    let takes_all = number == 1 || number > 1 && has_worked;
    let share = if takes_all { slots.len() } else { Repair::majority(slots.len()).max(1) };

    let allowed =
        service.failed_writers().find(is_taker).map(|version| slots_of_writer(state, service, slots, version));
    let is_free = |slot: &Slot<'_>| !slot.is_available && allowed.as_ref().is_none_or(|it| it.contains(&slot.key));

    let missing = share.saturating_sub(owners.iter().filter(|it| **it == Some(taker)).count());
    let free = owners.iter_mut().zip(slots).filter(|(owner, slot)| **owner != Some(taker) && is_free(slot));
    free.take(missing).for_each(|(owner, _)| *owner = Some(taker));
}

/// Returns the slots that the [failed writer](Service::failed_writers) `version` may get: those that it has had. If
/// scaling has removed them all, one with the same data takes their place.
fn slots_of_writer(state: &State, service: &Service, slots: &[Slot<'_>], version: u64) -> BTreeSet<SlotKey> {
    let mut had = BTreeSet::from_iter(state.tasks_of(service.id).filter(|it| has_run(it, version)).map(Task::slot_key));

    let are_removed = !had.is_empty() && slots.iter().all(|slot| !had.contains(&slot.key));
    if are_removed && service.spec_for(version).has_interchangeable_replicas() {
        had.extend(slots.first().map(|slot| slot.key));
    }
    had
}

/// Returns the tasks in a slot's `history`, which is newest first, that allow a failed release to get the slot again.
pub fn evidence<'a>(service: &Service, history: &[&'a Task]) -> Vec<&'a Task> {
    service.failed_writers().filter_map(|version| history.iter().copied().find(|task| has_run(task, version))).collect()
}

fn has_run(task: &Task, version: u64) -> bool {
    task.spec_version == version && task.status.has_run()
}

/// Returns whether the service's only replica is in a run of the serving revision that may still serve before the
/// progress deadline.
fn is_still_starting(service: &Service, slots: &[Slot<'_>], now: Timestamp, plan: &mut Plan) -> bool {
    let [only] = slots else { return false };
    // Few services configure their rollbacks, but the revision starts as it did in its update.
    let of_update = service.serving_spec().update_config().unwrap_or_default().progress_deadline;
    let deadline = of_update.min(service.active_config().progress_deadline);

    let has_exited = |task: &Task| {
        task.status.state.is_terminal() || task.status.containers().any(|it| it.phase == ContainerPhase::Restarting)
    };
    let mut own = only.live().filter(|task| task.spec_version == service.serving_version());
    own.any(|task| !has_exited(task) && !plan.has_elapsed(task.meta.updated_at, deadline, now))
}
