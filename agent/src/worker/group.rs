//! Starts and stops the containers of a task group in order, and combines their statuses.
//!
//! [`reconcile`](super::reconcile) sees only the main container. The members follow its state machine.

use std::time::Duration;

use model::{
    ContainerId, ContainerPhase, ContainerSpec, ContainerStatus, ErrorText, GROUP_MEMBER_LABEL, GroupMember, Health,
    HealthTest, Healthcheck, RestartPolicy, TaskGroup, TaskState, TaskStatus,
};

use crate::record::machine_status;
use crate::task::{ContainerState, DesiredState, Event, MainEvent, MemberEvent, MemberSummary, StateMachine};

/// The number of restarts after which a sidecar that cannot start fails its task, which may then move to another node.
const SIDECAR_START_ATTEMPTS: u64 = 5;

/// The delay before a completing sidecar is retried. The usual backoff would use up its attempts within seconds.
const COMPLETION_RETRY_DELAY: Duration = Duration::from_secs(10);

/// The containers of one task.
pub struct Group<'a> {
    spec: &'a TaskGroup,
    main: &'a StateMachine,
    /// The members that have a container, in start order.
    members: Vec<Member<'a>>,
}

/// A change that a group needs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum GroupAction {
    /// Create the container of the member with this name, with the desired state `Ready`.
    Create(String),
    /// Send an event to the main container.
    Main(MainEvent),
    /// Send an event to the container of a member.
    Member(ContainerId, Event),
}

struct Member<'a> {
    index: usize,
    spec: &'a GroupMember,
    id: ContainerId,
    machine: &'a StateMachine,
}

impl Member<'_> {
    /// Returns whether the member has had its turn in this round. Otherwise its exit status is that of an earlier one.
    fn has_begun(&self) -> bool {
        self.machine.desired_state() == DesiredState::Run
    }

    fn has_ended(&self) -> bool {
        self.has_begun() && self.machine.task_state().is_terminal()
    }

    fn has_succeeded(&self) -> bool {
        self.machine.task_state() == TaskState::Complete
    }

    fn is_busy(&self) -> bool {
        self.has_begun() || has_process(self.machine)
    }

    fn is_being_removed(&self) -> bool {
        matches!(self.machine.desired_state(), DesiredState::Remove { .. })
    }

    fn is_rejected(&self) -> bool {
        self.machine.state() == ContainerState::Rejected
    }

    fn is_prepared(&self) -> bool {
        !matches!(self.machine.state(), ContainerState::New | ContainerState::Preparing | ContainerState::Rejected)
    }

    fn has_failed_to_start(&self) -> bool {
        let has_not_run = self.machine.last_exit().is_some_and(|exit| !exit.started_at.is_set());
        self.has_begun() && self.machine.task_state() == TaskState::Failed && has_not_run
    }

    fn send(&self, event: MemberEvent) -> GroupAction {
        GroupAction::Member(self.id, Event::Member(event))
    }

    fn error(&self) -> ErrorText {
        let title = self.spec.describe();
        match (self.machine.error(), self.machine.last_exit()) {
            (Some(error), _) => error.quote(|error| format!("{title} failed: {error}")),
            (None, Some(exit)) if !self.machine.is_stopped() => {
                ErrorText::public(format!("{title} exited with code {}", exit.code))
            }
            (None, _) => ErrorText::public(format!("{title} was stopped")),
        }
    }
}

impl<'a> Group<'a> {
    /// The most calls of [`next_actions`](Self::next_actions) that one event may cause.
    pub const MAX_PASSES: usize = 16 * TaskGroup::MAX_MEMBERS;

    /// Describes a group. `find` returns the container of the member with a given name.
    pub fn new(
        spec: &'a TaskGroup,
        main: &'a StateMachine,
        find: impl Fn(&str) -> Option<(ContainerId, &'a StateMachine)>,
    ) -> Self {
        let members = spec.members().enumerate().filter_map(|(index, spec)| {
            let (id, machine) = find(&spec.name)?;
            Some(Member { index, spec, id, machine })
        });
        Self { spec, main, members: members.collect() }
    }

    /// Returns the next changes. After each event for one of the containers, apply them and ask again until there are
    /// none. No other event may come in between.
    pub fn next_actions(&self) -> Vec<GroupAction> {
        let summary = self.summary();
        if self.main.members() != Some(&summary) {
            return vec![GroupAction::Main(MainEvent::Observed(Box::new(summary)))];
        }

        let is_new = self.main.generation() == 0 && !self.main.task_state().is_terminal() && !self.main.is_ending();
        if !is_new && !self.main.needs_members() {
            if let Some(member) = self.main.unfinished_member() {
                let error = ErrorText::public(format!("{member} was interrupted"));
                return vec![GroupAction::Main(MainEvent::MemberFailed(error))];
            }
            return Vec::from_iter(self.remove().or_else(|| self.stop()));
        }

        if let Some((member, failure)) = self.members.iter().find_map(|it| Some((it, self.failure_of(it)?))) {
            return vec![GroupAction::Main(failure), member.send(MemberEvent::Halt(None))];
        }
        Vec::from_iter(self.prepare().or_else(|| self.restart_sidecar()).or_else(|| self.start()))
    }

    fn member(&self, index: usize) -> Option<&Member<'a>> {
        self.members.iter().find(|member| member.index == index)
    }

    fn is_later(&self, index: usize) -> bool {
        index >= self.spec.before.len()
    }

    fn is_main_running(&self) -> bool {
        matches!(self.main.state(), ContainerState::Running { .. })
    }

    /// Returns the sidecars, and the init steps that have yet to succeed in this round, with their indexes.
    fn needed(&self) -> impl Iterator<Item = (usize, &'a GroupMember)> + use<'a> {
        let passed = self.main.round().unwrap_or_default().passed;
        self.spec.members().enumerate().filter(move |(index, spec)| spec.is_sidecar() || *index >= passed)
    }

    fn is_sidecar_up(&self, index: usize, needs_health: bool) -> bool {
        let Some(member) = self.member(index).filter(|it| it.spec.is_sidecar() && it.has_begun()) else { return false };
        // A completing sidecar may fail because it needs a later container.
        let has_run = member.has_succeeded() || !needs_health && member.machine.restart_count() > 0;
        // As in Kubernetes, only these hold back others with a startup probe. The rest may need a later container.
        let is_prerequisite = !self.is_later(index) && !member.spec.is_completing();
        let is_starting_up = is_prerequisite && !member.machine.has_started_up();
        is_up(member.machine, needs_health) && !is_starting_up || member.spec.is_completing() && has_run
    }

    /// Returns whether a member that has ended starts again in place.
    fn may_restart(&self, member: &Member<'_>) -> bool {
        if !member.spec.is_completing() {
            return member.spec.is_sidecar();
        }
        !member.has_succeeded() && self.main.policy().should_restart(true, member.machine.restart_count().into())
    }

    /// Returns the first completing sidecar that has not succeeded. After the round, its container may be pruned.
    fn unfinished(&self) -> Option<&'a GroupMember> {
        let is_done = |index| self.member(index).map_or(self.main.round().is_none(), Member::has_succeeded);
        self.needed().find(|(index, spec)| spec.is_completing() && !is_done(*index)).map(|(_, spec)| spec)
    }

    /// Returns the first member that holds back the containers after it.
    fn current(&self) -> Option<(usize, &'a GroupMember)> {
        self.needed().find(|(index, spec)| !self.is_sidecar_up(*index, spec.is_health_awaited))
    }

    fn summary(&self) -> MemberSummary {
        let status = |member: &Member<'_>| {
            let health = member.machine.task_health();
            (member.spec.name.clone(), ContainerStatus { health, ..machine_status(member.id, member.machine) })
        };
        let unprepared = self.needed().find(|(index, _)| !self.member(*index).is_some_and(Member::is_prepared));
        let unready = self.needed().find(|(index, spec)| spec.is_sidecar() && !self.is_sidecar_up(*index, true));
        let working = self.members.iter().find(|it| it.spec.is_completing() && it.has_begun() && !it.has_ended());

        let awaited = match self.main.state() {
            ContainerState::Prepared => unprepared,
            ContainerState::Starting if self.main.awaits_members() => self.current(),
            ContainerState::Running { .. } if self.main.needs_members() => unready,
            _ => None,
        };

        MemberSummary {
            statuses: self.members.iter().map(status).collect(),
            are_prepared: unprepared.is_none(),
            are_ready: unready.is_none(),
            has_later_sidecar: !self.spec.stops_together
                && self.members.iter().any(|member| self.is_later(member.index) && member.is_busy()),
            awaited: awaited.map(|(_, spec)| spec.describe()),
            unfinished: self.unfinished().map(GroupMember::describe),
            working: working.map(|member| member.spec.describe()),
        }
    }

    /// Returns the event for the main container, if `member` has failed in a way that affects the task.
    fn failure_of(&self, member: &Member<'_>) -> Option<MainEvent> {
        let is_awaited = self.main.awaits_members() && !self.is_later(member.index);
        let is_working = self.is_main_running() || self.main.unfinished_member().is_some();
        let is_in_use = is_working && self.main.passive_reason().is_none();
        let has_failed = member.has_ended() && !member.has_succeeded();

        if member.is_rejected() {
            let is_needed = is_awaited || is_in_use || self.main.state() == ContainerState::Prepared;
            return (is_needed && !member.machine.is_ending()).then(|| MainEvent::MemberFailed(member.error()));
        }
        if has_failed && member.spec.is_completing() && !self.may_restart(member) {
            return (is_awaited || is_in_use).then(|| MainEvent::MemberFailed(member.error()));
        }
        if member.has_failed_to_start() {
            let is_hopeless = is_in_use && member.machine.attempts() >= SIDECAR_START_ATTEMPTS;
            return (is_awaited || is_hopeless).then(|| MainEvent::MemberFailed(member.error()));
        }

        let exit = member.machine.last_exit().unwrap_or_default();
        (is_awaited && has_failed && !member.spec.is_sidecar())
            .then(|| MainEvent::StepFailed { exit, error: member.error() })
    }

    /// Creates a missing member, or prepares one again after another task has adopted the group.
    fn prepare(&self) -> Option<GroupAction> {
        self.needed().find_map(|(index, spec)| match self.member(index) {
            _ if self.main.are_starts_suspended() => None,
            None => Some(GroupAction::Create(spec.name.clone())),
            Some(member) => {
                let is_retry = self.main.state() == ContainerState::Prepared && member.is_rejected();
                let event = Event::Adopted { restarts: 0 };
                (is_retry && !member.is_being_removed()).then_some(GroupAction::Member(member.id, event))
            }
        })
    }

    fn restart_sidecar(&self) -> Option<GroupAction> {
        // The group's stop was called off, but a hook may have disabled the sidecar.
        if let Some(member) = self.members.iter().find(|it| it.has_begun() && it.machine.has_run_stop_hook()) {
            return Some(member.send(MemberEvent::Halt(None)));
        }

        let ended = self.members.iter().find(|it| it.has_ended() && it.is_prepared() && self.may_restart(it))?;
        Some(ended.send(MemberEvent::Restart))
    }

    fn start(&self) -> Option<GroupAction> {
        let main = self.main;
        if main.round().is_none() {
            let is_alone = self.is_main_running() && main.should_run() && !main.is_restarting();
            return is_alone.then_some(GroupAction::Main(MainEvent::Rerun));
        }

        let current = self.current().map(|(index, _)| index);
        if main.awaits_members() && current.is_none_or(|index| self.is_later(index)) {
            return Some(GroupAction::Main(MainEvent::Admit));
        }

        let member = self.member(current?)?;
        if !member.spec.is_sidecar() && member.has_begun() && member.has_succeeded() {
            return Some(GroupAction::Main(MainEvent::StepPassed(member.index)));
        }

        let is_its_turn = if self.is_later(member.index) {
            is_up(main, self.spec.awaits_main_health)
        } else {
            main.awaits_members() || self.is_main_running() || main.unfinished_member().is_some()
        };
        let is_idle = !(member.has_begun() || member.machine.has_process() || member.is_being_removed());
        (is_its_turn && is_idle).then(|| member.send(MemberEvent::Begin))
    }

    fn stop(&self) -> Option<GroupAction> {
        let main = self.main;
        let is_main_down = main.awaits_members() || !has_process(main);
        let halt = |member: &Member<'_>| member.send(MemberEvent::Halt(main.requested_grace()));

        let Some(last) = self.members.iter().rfind(|member| member.is_busy()) else {
            if main.awaits_members() {
                return Some(GroupAction::Main(MainEvent::Cancel));
            }
            return (is_main_down && main.round().is_some()).then_some(GroupAction::Main(MainEvent::Closed));
        };

        // The shims count each grace period from the end of the lease, so there is no time to take turns.
        if main.desired_state() == DesiredState::AwaitLease {
            return self.members.iter().rfind(|member| member.has_begun()).map(halt);
        }

        // As in a pod, all hooks overlap, and only the sidecars that the others rely on wait for their stop signal.
        if self.spec.stops_together && main.is_drained() {
            let is_peer = |it: &Member<'_>| self.is_later(it.index) || it.spec.is_completing();
            let begun = || self.members.iter().filter(|it| it.has_begun());

            if let Some(peer) = begun().find(|it| is_peer(it)) {
                return Some(halt(peer));
            }
            if let Some(sidecar) = begun().find(|it| it.machine.can_run_stop_hook()) {
                return Some(sidecar.send(MemberEvent::RunStopHook));
            }
            if self.members.iter().any(|it| is_peer(it) && it.is_busy()) {
                return None;
            }
        }

        let is_its_turn = if self.is_later(last.index) { main.is_drained() } else { is_main_down };
        (is_its_turn && last.has_begun()).then(|| halt(last))
    }

    fn remove(&self) -> Option<GroupAction> {
        let removal @ DesiredState::Remove { force, .. } = self.main.desired_state() else { return None };
        if !force && self.main.is_active() {
            return None;
        }

        let is_due = |it: &&Member<'_>| !it.is_being_removed() || force && it.machine.desired_state() != removal;
        self.members.iter().find(is_due).map(|member| GroupAction::Member(member.id, Event::SetDesiredState(removal)))
    }
}

/// On a failed disk, the processes of a container may be gone although it has no exit status.
fn has_process(machine: &StateMachine) -> bool {
    machine.has_process() && !machine.is_shut_down()
}

fn is_up(machine: &StateMachine, needs_health: bool) -> bool {
    let is_healthy = matches!(machine.health(), Health::None | Health::Healthy) && !machine.is_paused();
    machine.is_started() && (is_healthy && machine.has_started_up() || !needs_health)
}

/// Returns the spec of a member's container. It has no restart policy, because the group restarts it.
pub fn member_spec(member: &GroupMember) -> ContainerSpec {
    let mut spec = member.container.clone();
    spec.labels.insert(GROUP_MEMBER_LABEL.into(), member.name.clone());
    let delay = member.is_completing().then_some(COMPLETION_RETRY_DELAY);
    spec.restart = RestartPolicy { delay, ends_unhealthy: true, ..RestartPolicy::default() };

    // A step often has the image of a server, whose health check it would fail.
    if !member.is_sidecar() {
        spec.healthcheck = Some(Healthcheck { test: Some(HealthTest::Disabled), ..Healthcheck::default() });
    }
    spec
}

/// Adds the members to the `status` of a main container, which `reported` precedes. Changes nothing outside a group.
pub fn group_status(main: &StateMachine, mut status: TaskStatus, reported: &TaskStatus) -> TaskStatus {
    let Some(members) = main.members() else {
        let is_recovering = main.leads_group() && reported.container.is_some();
        return if is_recovering { reported.clone() } else { status };
    };

    status.members.clone_from(&members.statuses);
    if let Some(member) = members.awaited.as_ref().filter(|_| main.passive_reason().is_none()) {
        status.message = format!("waiting for {member}");
    }

    // The managers may start a successor as soon as they see a terminal state.
    if let Some(member) = main.unfinished_member().or_else(|| main.working_member()) {
        status.state = reported.state.max(TaskState::Running);
        status.message = format!("waiting for {member}");
    } else if status.state.is_terminal() && main.round().is_some() {
        status.state = reported.state.max(TaskState::Starting);
        status.message = "stopping its sidecars".into();
    } else if status.state == TaskState::Ready && main.awaits_member_preparation() {
        status.state = reported.state.max(TaskState::Preparing);
    }

    if let Some(container) = status.container.as_mut().filter(|it| it.phase == ContainerPhase::Running)
        && matches!(container.health, Health::None | Health::Healthy)
        && !members.are_ready
    {
        container.health = Health::Unready;
    }
    status
}
