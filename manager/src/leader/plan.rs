//! Computes the leader's next commands. Pure.
//!
//! The orchestrators, the allocator and the scheduler run in turn on a draft of the state until none produces more
//! commands. A whole `up` therefore fits into one log entry.

use std::collections::BTreeMap;
use std::time::Duration;

use model::{ServiceId, Timestamp};

use crate::orchestrator::{self, Plan, Terms};
use crate::scope::Scope;
use crate::state::{Command, Entry, IdSource, Refusal, State, apply};
use crate::{allocator, scheduler};

/// Maximum number of rounds per plan. Several are needed because tasks need networks, networks need leases, and
/// scheduling needs both. Remaining work goes into the next plan.
const ROUNDS: usize = 8;
/// The initial soft limit on commands per log entry. It bounds the entry's size and lets other proposals through.
const COMMANDS: usize = 4096;
/// How far the wall clock may drift from the monotonic clock between two plans, in addition to 1% of the elapsed time.
/// A larger difference counts as a clock jump.
const APART: Duration = Duration::from_secs(1);

/// A plan, and any error that occurred while applying it to the draft state.
#[derive(Debug, Default)]
pub struct Outcome {
    /// The commands to propose as one log entry.
    pub plan: Plan,
    /// The error if the draft state rejected a reconciler's commands. This is always a bug in the reconciler, never a
    /// user error.
    pub refused: Option<Refusal>,
}

/// The objects that the leader still has to reconcile. It starts with all objects, and then holds those that changed
/// since the previous plan.
#[derive(Debug, Clone)]
pub struct Agenda {
    /// The state that the previous plan was based on.
    seen: State,
    /// Objects that have not been reconciled yet, or whose plan was not committed.
    due: Scope,
    /// Objects that remain dirty after the previous plan is committed.
    rest: Scope,
    /// The time at which to reconcile each service even if nothing changes.
    wakes: BTreeMap<ServiceId, Timestamp>,
    /// The previous readings of the wall clock and the monotonic clock.
    told: Option<(Timestamp, Duration)>,
    /// The time since which the wall clock has not jumped.
    since: Timestamp,
    /// The current soft limit on commands per log entry.
    most: usize,
}

impl Default for Agenda {
    fn default() -> Self {
        let (due, rest) = (Scope::everything(), Scope::default());
        let (seen, wakes, since) = (State::default(), BTreeMap::new(), Timestamp::NEVER);
        Self { seen, due, rest, wakes, told: None, since, most: COMMANDS }
    }
}

impl Agenda {
    /// Records the wall clock time `now` and the monotonic time `steady`.
    ///
    /// On the first call, and whenever the wall clock has jumped, all objects are marked dirty and rolling updates
    /// restart their timers. A clock jump therefore cannot shorten or extend a monitoring period.
    pub fn tell_time(&mut self, now: Timestamp, steady: Duration) {
        let told = self.told.replace((now, steady));
        let is_even = told.is_some_and(|(then, before)| {
            let passed = steady.saturating_sub(before);
            let expected = then.plus(passed);
            now.since(expected).max(expected.since(now)) <= APART + passed / 100
        });
        if !is_even {
            self.since = now;
            self.start_over();
        }
    }

    /// Marks all objects as dirty.
    pub(crate) fn start_over(&mut self) {
        self.due = Scope::everything();
    }

    /// Computes a plan for the dirty objects. They stay dirty until [`taken`](Self::taken) is called.
    pub fn plan(&mut self, state: &State, now: Timestamp, ids: &mut IdSource) -> Outcome {
        self.due.follow(&self.seen, state);
        self.seen = state.clone();
        let woken = self.wakes.iter().filter(|(_, at)| **at <= now);
        woken.for_each(|(service, _)| self.due.add(*service));
        let terms = Terms { most: Some(self.most), since: self.since };
        let mut outcome = look(state, &self.due, terms, now, ids);
        for (service, wake) in &outcome.plan.wakes {
            self.wakes.remove(service);
            self.wakes.extend(wake.map(|at| (*service, at)));
        }
        self.wakes.retain(|service, _| state.services.contains_key(service));
        self.rest = std::mem::take(&mut outcome.plan.rest);
        outcome.plan.wake_at = self.wakes.values().min().copied();
        outcome
    }

    /// Records that the previous plan was committed or empty, and returns whether any objects are still dirty.
    /// Follow-up work is detected from the resulting state change.
    pub fn taken(&mut self) -> bool {
        self.due = std::mem::take(&mut self.rest);
        self.most = COMMANDS;
        !self.due.is_empty()
    }

    /// Halves the command limit after a plan was too large for one log entry. Returns `false` if the limit was already
    /// at its minimum.
    pub fn shorten(&mut self) -> bool {
        let shorter = self.most / 2;
        // The limit must be at least one to make progress.
        self.most = shorter.max(1);
        shorter > 0
    }
}

/// Computes a plan for all objects, including the time of the next deadline.
pub fn plan(state: &State, now: Timestamp, ids: &mut IdSource) -> Outcome {
    look(state, &Scope::everything(), Terms::default(), now, ids)
}

fn look(state: &State, scope: &Scope, terms: Terms, now: Timestamp, ids: &mut IdSource) -> Outcome {
    let mut draft = state.clone();
    let mut outcome = Outcome::default();
    let mut scope = scope.clone();
    for _ in 0..ROUNDS {
        let before = draft.clone();
        let room = terms.most.map(|most| most.saturating_sub(outcome.plan.commands.len()));
        let step = orchestrator::reconcile_some(&draft, &scope, Terms { most: room, ..terms }, now, ids);
        outcome.plan.wakes.extend(step.wakes);
        outcome.plan.rest.join(step.rest);
        outcome.take(&mut draft, now, step.commands);
        scope.follow(&before, &draft);
        let allocations = allocator::allocate(&draft, &scope);
        outcome.take(&mut draft, now, allocations);
        let assignments = scheduler::schedule(&draft).commands;
        outcome.take(&mut draft, now, assignments);
        scope = Scope::default();
        scope.follow(&before, &draft);
        if scope.is_empty() {
            break;
        }
    }
    outcome.plan.rest.join(scope);
    outcome.plan.wake_at = outcome.plan.wakes.values().flatten().min().copied();
    outcome
}

impl Outcome {
    /// Applies `commands` to the draft and adds them to the plan. Object versions from the draft are newer than any in
    /// the real state. They count as versions of the entry itself, so they are never stale.
    fn take(&mut self, draft: &mut State, now: Timestamp, commands: Vec<Command>) {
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
    use crate::world::{World, replicas, service, stack};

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
    fn one_entry_brings_a_stack_to_its_nodes_and_leaves_nothing_to_do() {
        let mut state = State::default();
        let mut ids = IdSource::new(1);
        let apply_stack = ApplyStack {
            stack: shop(),
            recreate: Default::default(),
            remove_orphans: false,
            start_stopped: false,
            no_start: false,
            force: Vec::new(),
            renew_volumes: false,
            keep_replicas: Vec::new(),
            seen: None,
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
    fn entries_of_any_length_bring_tasks_to_the_same_nodes_by_any_ids() {
        let spread = |most: usize| {
            let mut world = World::new(3);
            world.ids = IdSource::new((most as u128) << 64);
            let services = ["a", "b", "c"].map(|key| ServiceSpec { mode: replicas(2), ..service(key) });
            world.up(stack(services)).unwrap();
            let (mut agenda, mut is_due) = (Agenda::default(), true);
            while is_due {
                agenda.most = most;
                let commands = agenda.plan(&world.state, NOW, &mut world.ids).plan.commands;
                let has_some = !commands.is_empty();
                if has_some {
                    world.take(commands);
                }
                is_due = agenda.taken() || has_some;
            }
            world.state.tasks.values().map(|task| (task.name.clone(), task.node)).collect::<BTreeMap<_, _>>()
        };
        let whole = spread(COMMANDS);
        assert!(whole.len() == 6 && whole.values().all(Option::is_some), "{whole:?}");
        for most in 1..6 {
            assert_eq!(spread(most), whole, "{most} at a time");
        }
    }
}
