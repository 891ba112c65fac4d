//! Computes the leader's next commands. Pure.
//!
//! The orchestrators, the allocator and the scheduler run in turn on a draft of the state until none produces more
//! commands. A whole `up` therefore fits into one log entry.

use std::collections::BTreeMap;
use std::time::Duration;

use imbl::ordmap::DiffItem;
use model::{Service, ServiceId, Task, Timestamp};

use super::apply::apply;
use super::reconcile;
use crate::scheduling::allocator;
use crate::scheduling::dirty_set::DirtySet;
use crate::scheduling::scheduler::{self, Scheduler};
use crate::services::reconcile::{OpenSlots, Plan, ReconcileLimits};
use crate::state::{ApplyError, Command, Entry, IdSource, ServiceProperty, State};

/// Maximum number of rounds per plan. Several are needed because tasks need networks, networks need leases, and
/// scheduling needs both. Remaining work goes into the next plan.
const MAX_ROUNDS: usize = 8;
/// The initial soft limit on the [cost](Plan::cost) of a log entry. It limits the entry's size, so that other proposals
/// do not wait long behind it.
const MAX_COMMANDS: usize = 4096;
/// How far the wall clock may drift from the monotonic clock between two plans, in addition to 1% of the elapsed time.
/// A larger difference counts as a clock jump.
const MAX_CLOCK_DRIFT: Duration = Duration::from_secs(1);

/// A plan, and any error that occurred while applying it to the draft state.
#[derive(Debug, Default)]
pub struct PlanOutcome {
    /// The commands to propose as one log entry.
    pub plan: Plan,
    /// The error if the draft state rejected a reconciler's commands. This is always a bug in the reconciler, never a
    /// user error.
    pub refused: Option<ApplyError>,
}

/// The objects that the leader still has to reconcile. Initially these are all objects. Later they are only the objects
/// that changed since the previous plan.
#[derive(Debug, Clone)]
pub struct WorkQueue {
    /// The state that the previous plan was based on.
    last_state: State,
    /// Objects that have not been reconciled yet, or whose plan was not committed.
    dirty: DirtySet,
    /// Objects that remain dirty after the previous plan is committed.
    remaining: DirtySet,
    /// The time at which to reconcile each service even if nothing changes.
    wakes: BTreeMap<ServiceId, Timestamp>,
    /// The previous readings of the wall clock and the monotonic clock.
    last_clocks: Option<(Timestamp, Duration)>,
    /// The time since which the wall clock has not jumped.
    clock_stable_since: Timestamp,
    /// The current soft limit on commands per log entry.
    max_commands: usize,
    /// The open slots as of the last committed plan.
    open: OpenSlots,
    /// The open slots once the previous plan is committed.
    planned_open: OpenSlots,
    scheduler: Scheduler,
    /// See [`ReconcileLimits::defers_releases`].
    pub(super) defers_releases: bool,
}

impl Default for WorkQueue {
    fn default() -> Self {
        let dirty = DirtySet::everything();
        let remaining = DirtySet::default();
        let last_state = State::default();
        let wakes = BTreeMap::new();
        let clock_stable_since = Timestamp::NEVER;
        let (open, planned_open, scheduler) = Default::default();

        Self {
            last_state,
            dirty,
            remaining,
            wakes,
            last_clocks: None,
            clock_stable_since,
            max_commands: MAX_COMMANDS,
            open,
            planned_open,
            scheduler,
            defers_releases: false,
        }
    }
}

impl WorkQueue {
    /// Records the wall clock time `now` and the monotonic time `steady`.
    ///
    /// On the first call, and whenever the wall clock has jumped, all objects are marked dirty and rolling updates
    /// restart their timers. A clock jump therefore cannot shorten or extend a monitoring period.
    pub fn set_clock(&mut self, now: Timestamp, steady: Duration) {
        let previous = self.last_clocks.replace((now, steady));
        let is_stable = previous.is_some_and(|(then, before)| {
            let passed = steady.saturating_sub(before);
            let expected = then.plus(passed);
            now.since(expected).max(expected.since(now)) <= MAX_CLOCK_DRIFT + passed / 100
        });
        if !is_stable {
            self.clock_stable_since = now;
            self.mark_all_dirty();
        }
    }

    /// Marks all objects as dirty.
    pub(crate) fn mark_all_dirty(&mut self) {
        self.dirty = DirtySet::everything();
        (self.open, self.scheduler) = Default::default();
    }

    /// Returns a queue whose next plan visits every slot of the dirty services, and every node.
    #[cfg(test)]
    pub fn without_shortcuts(&self) -> Self {
        Self { open: OpenSlots::new(), scheduler: Scheduler::default(), ..self.clone() }
    }

    /// Computes a plan for the dirty objects. They stay dirty until [`mark_committed`](Self::mark_committed) is called.
    pub fn plan(&mut self, state: &State, now: Timestamp, ids: &mut IdSource) -> PlanOutcome {
        if self.last_state.awaits_task_reports() {
            self.mark_all_dirty();
        }

        self.dirty.mark_changes(&self.last_state, state);
        let before = std::mem::replace(&mut self.last_state, state.clone());
        let woken = self.wakes.iter().filter(|(_, at)| **at <= now);
        woken.for_each(|(service, _)| self.dirty.add(*service));

        // The tasks of other services decide whether a pending task is blocked only by its predecessor, and whether the
        // stable revision fits in its place.
        let is_replacement = |task: &&Task| {
            state.services.get(&task.service).is_some_and(Service::has_new_target)
                || state.tasks_in_slot(task.service, task.slot_key()).any(|it| it.is_live() && it.id != task.id)
        };

        // The same holds for a task that is not created until it would fit.
        let updating = state.services_with(ServiceProperty::Updating);
        let exclusive = Vec::from_iter(updating.filter(|it| it.spec.has_exclusive_container()));

        // A replica that breaks an anti-affinity rule moves as soon as a node has room.
        let kept_apart = state.services_kept_apart();
        let is_waiting = !exclusive.is_empty() || !kept_apart.is_empty() || state.unassigned_tasks().next().is_some();

        if is_waiting && scheduler::may_unblock(&before, state) {
            exclusive.iter().for_each(|service| self.dirty.add(service.id));
            kept_apart.into_iter().for_each(|service| self.dirty.add(service));
            for task in state.unassigned_tasks().filter(is_replacement) {
                self.dirty.add_slot(task.service, task.slot_key());
            }
        }

        self.planned_open = self.open.clone();
        let limits = ReconcileLimits {
            max_commands: Some(self.max_commands),
            clock_stable_since: self.clock_stable_since,
            defers_releases: self.defers_releases,
        };
        let mut outcome =
            run_reconcilers(state, &self.dirty, &mut self.planned_open, &mut self.scheduler, limits, now, ids);
        for (service, wake) in &outcome.plan.wakes {
            self.wakes.remove(service);
            self.wakes.extend(wake.filter(|_| state.services.contains_key(service)).map(|at| (*service, at)));
        }
        for change in before.services.diff(&state.services) {
            if let DiffItem::Remove(service, _) = change {
                self.wakes.remove(service);
            }
        }

        self.remaining = std::mem::take(&mut outcome.plan.remaining);
        outcome.plan.wake_at = self.wakes.values().copied().chain(outcome.plan.other_wake).min();
        outcome
    }

    /// Records that the previous plan was committed or empty, and returns whether any objects are still dirty.
    /// Follow-up work is detected from the resulting state change.
    pub fn mark_committed(&mut self) -> bool {
        self.dirty = std::mem::take(&mut self.remaining);
        self.open = self.planned_open.clone();
        self.max_commands = MAX_COMMANDS;
        !self.dirty.is_empty()
    }

    /// Halves the command limit after a plan was too large for one log entry. Returns `false` if the limit was already
    /// at its minimum.
    pub fn halve_limit(&mut self) -> bool {
        let shorter = self.max_commands / 2;
        // The limit must be at least one to make progress.
        self.max_commands = shorter.max(1);
        shorter > 0
    }
}

/// Computes a plan for all objects, including the time of the next deadline.
pub fn plan(state: &State, now: Timestamp, ids: &mut IdSource) -> PlanOutcome {
    let mut open = OpenSlots::new();
    let mut scheduler = Scheduler::default();
    run_reconcilers(state, &DirtySet::everything(), &mut open, &mut scheduler, ReconcileLimits::default(), now, ids)
}

fn run_reconcilers(
    state: &State,
    scope: &DirtySet,
    open: &mut OpenSlots,
    scheduler: &mut Scheduler,
    limits: ReconcileLimits,
    now: Timestamp,
    ids: &mut IdSource,
) -> PlanOutcome {
    if state.awaits_task_reports() {
        return PlanOutcome::default();
    }

    let mut draft = state.clone();
    let mut outcome = PlanOutcome::default();
    let mut scope = scope.clone();
    for _ in 0..MAX_ROUNDS {
        let before = draft.clone();
        let capacity = limits.max_commands.map(|limit| limit.saturating_sub(outcome.plan.cost()));
        let step = reconcile::reconcile_some(
            &draft,
            &scope,
            open,
            ReconcileLimits { max_commands: capacity, ..limits },
            now,
            ids,
        );

        outcome.plan.wakes.extend(step.wakes);
        outcome.plan.spec_kib += step.spec_kib;
        outcome.plan.other_wake = step.other_wake;
        outcome.plan.remaining.merge(step.remaining);
        outcome.apply_to_draft(&mut draft, now, step.commands);
        scope.mark_changes(&before, &draft);

        let allocations = allocator::allocate(&draft, &scope);
        outcome.apply_to_draft(&mut draft, now, allocations);
        let assignments = scheduler.assign(&draft);
        outcome.apply_to_draft(&mut draft, now, assignments);
        scope = DirtySet::default();
        scope.mark_changes(&before, &draft);
        if scope.is_empty() {
            break;
        }
    }
    outcome.plan.remaining.merge(scope);
    outcome.plan.wake_at = outcome.plan.wakes.values().flatten().min().copied();
    outcome
}

impl PlanOutcome {
    /// Applies `commands` to the draft state and adds them to the plan.
    ///
    /// Later commands may expect object versions from the draft, which are newer than any in the real state. The state
    /// machine treats those as versions of the entry itself, so it never rejects them as stale.
    fn apply_to_draft(&mut self, draft: &mut State, now: Timestamp, commands: Vec<Command>) {
        if commands.is_empty() {
            return;
        }
        let entry = Entry::new(now, commands);
        match apply(draft, &entry) {
            Ok(_) => self.plan.commands.extend(entry.commands),
            Err(refusal) => self.refused = Some(refusal),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use model::{
        AttachmentSpec, ClusterId, NetworkId, NetworkMode, NetworkSpec, NodeDescription, NodeId, ServiceMode,
        ServiceSpec, Stack, StackMember,
    };

    use crate::state::ApplyStack;
    use crate::test_fixture::{TestCluster, replicas, service, stack};

    const NOW: Timestamp = Timestamp(1_000_000_000);

    fn shop() -> Stack {
        let network = NetworkSpec { name: "shop_default".into(), stack: Some("shop".into()), ..NetworkSpec::default() };
        let attachment = AttachmentSpec { network: network.name.clone(), ..AttachmentSpec::default() };
        let web = ServiceSpec {
            name: "shop-web".into(),
            stack: Some(StackMember { stack: "shop".into(), key: "web".into() }),
            mode: ServiceMode::Replicated { replicas: 5 },
            network: NetworkMode::Networks(vec![attachment]),
            ..ServiceSpec::default()
        };
        Stack { name: "shop".into(), services: vec![web], networks: vec![network], ..Stack::default() }
    }

    #[test]
    fn whole_stack_is_scheduled_in_one_log_entry() {
        let mut state = State::default();
        let mut ids = IdSource::new(1);
        let apply_stack = ApplyStack {
            stack: shop(),
            recreate: Default::default(),
            remove_orphans: false,
            start_stopped: false,
            no_start: false,
            force: Vec::new(),
            stale_tasks: Vec::new(),
            orphans: Vec::new(),
            deferred: Vec::new(),
            renew_volumes: false,
            keep_replicas: Vec::new(),
            expected_version: None,
            ids: IdSource::new(1 << 64),
        };

        let commands = vec![
            Command::Bootstrap { cluster: ClusterId::from_random(1), bridge: NetworkId::from_random(2) },
            Command::RegisterNode { node: NodeId::from_random(3), description: NodeDescription::default() },
            Command::ApplyStack(Box::new(apply_stack)),
        ];

        apply(&mut state, &Entry::new(NOW, commands)).unwrap();
        let first = plan(&state, NOW, &mut ids);
        assert_eq!(first.refused, None);
        apply(&mut state, &Entry::new(NOW, first.plan.commands)).unwrap();
        assert_eq!(state.tasks_on(NodeId::from_random(3)).count(), 5);
        assert!(state.network_named("shop_default").is_some_and(|network| network.leases.len() == 1));

        let second = plan(&state, NOW, &mut ids);
        assert_eq!(second.plan.commands, []);
    }

    #[test]
    fn large_update_visits_few_slots_and_survives_lost_proposals() {
        let mut world = TestCluster::new(3);
        let web = crate::test_fixture::rolling("web", |update| update.parallelism = 2);
        world.up(stack([ServiceSpec { mode: replicas(49), ..web }])).unwrap();
        world.finish();
        world.update("web", |spec| spec.container.image = "next".into());

        let mut queue = WorkQueue::default();
        let id = world.service("web").id;
        let mut sizes = std::collections::BTreeSet::new();
        for round in 0..200 {
            let expected = plan(&world.state, world.now, &mut { world.ids }).plan;
            let actual = queue.plan(&world.state, world.now, &mut world.ids).plan;
            assert_eq!((&actual.commands, actual.wake_at), (&expected.commands, expected.wake_at), "round {round}");
            if round % 5 != 4 {
                world.apply(actual.commands);
                queue.mark_committed();
            }
            sizes.insert(queue.open[&id].len());
            world.run_agents();
        }

        assert!(world.live("web").iter().all(|task| task.spec.container.image == "next" && task.status.is_serving()));
        assert!(sizes.contains(&0), "{sizes:?}");
        assert!(sizes.last() < Some(&16), "{sizes:?}");
    }

    #[test]
    fn plan_is_bounded_in_bytes_and_stacks_take_turns() {
        let mut world = TestCluster::new(1);
        let large = (0..20).map(|number| {
            let mut spec = service(&format!("s{number}"));
            spec.container.labels.insert("padding".into(), "x".repeat(50 << 10));
            spec
        });
        world.up(stack(large)).unwrap();
        let spec = ServiceSpec { name: "wiki".into(), stack: None, network: NetworkMode::None, ..service("wiki") };
        world.apply([Command::CreateService { spec: Box::new(spec), ids: IdSource::new(5) }]);

        let mut queue = WorkQueue::default();
        for _ in 0..2 {
            queue.max_commands = 100;
            let before = world.state.clone();
            let plan = queue.plan(&before, NOW, &mut world.ids).plan;
            world.apply(plan.commands);
            assert!(
                prost::Message::encoded_len(&crate::state::codec::entry_between(&before, &world.state)) < 150 << 10
            );
            assert!(queue.mark_committed());
        }

        let wiki = world.state.service_named("wiki").unwrap().id;
        assert_eq!(world.state.tasks_of(wiki).count(), 1);
    }

    #[test]
    fn placement_is_independent_of_entry_size_and_ids() {
        let spread = |limit: usize| {
            let mut world = TestCluster::new(3);
            world.ids = IdSource::new((limit as u128) << 64);
            let services = ["a", "b", "c"].map(|key| ServiceSpec { mode: replicas(2), ..service(key) });
            world.up(stack(services)).unwrap();
            let mut queue = WorkQueue::default();
            let mut is_due = true;
            while is_due {
                queue.max_commands = limit;
                let commands = queue.plan(&world.state, NOW, &mut world.ids).plan.commands;
                let has_some = !commands.is_empty();
                if has_some {
                    world.apply(commands);
                }
                is_due = queue.mark_committed() || has_some;
            }
            world.state.tasks.values().map(|task| (task.name.clone(), task.node)).collect::<BTreeMap<_, _>>()
        };

        let whole = spread(MAX_COMMANDS);
        assert!(whole.len() == 6, "{whole:?}");
        assert!(whole.values().all(Option::is_some), "{whole:?}");
        for limit in 1..6 {
            assert_eq!(spread(limit), whole, "{limit} at a time");
        }
    }
}
