//! A simulated node: the daemon that drives the agent's pure logic, and the state that survives a daemon restart.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use agent::clock::Now;
use agent::health::Check;
use agent::record::{GroupRole, exclusive_storage};
use agent::task::{ContainerState, DesiredState, Event as TaskEvent, HookCounts, PersistedState, Policy, StateMachine};
use agent::worker::{self, Action, Observed, ObservedContainer, VolumeWriter, first_revision};
use model::{
    Assignments, AttachmentSpec, ContainerId, ContainerStatus, MoveId, NodeId, PortSpec, PublishMode, RunRequest,
    Service, ServiceId, Task, TaskId, TaskState, TaskStatus, Timestamp,
};
use testkit::Random;

use super::World;
use super::clock::Clock;
use super::executor::Shim;
use super::observation::Observation;
use super::removal::Membership;
use crate::event::{Event, short_id};
use crate::mutant::Mutant;
use crate::stacks::{IMAGE_VOLUME_LABEL, named_volumes};

/// A simulated cluster node.
#[derive(Debug)]
pub struct Node {
    pub id: NodeId,
    /// A counter that increases each time the daemon is killed.
    pub incarnation: u64,
    pub alive: bool,
    /// Whether every container fails to start on this node.
    pub fails_starts: bool,
    /// Whether the node is partitioned from the managers.
    pub partitioned: bool,
    /// The conditions that the node reports.
    pub conditions: model::NodeConditions,
    /// The time at which the daemon last became running and reachable, or `None` if it currently is not.
    pub reachable_since: Option<Duration>,
    /// The container database. Survives daemon restarts.
    pub containers: BTreeMap<ContainerId, ContainerRecord>,
    /// The shims and their exit records. They survive daemon restarts.
    pub shims: BTreeMap<ContainerId, Shim>,
    /// The tasks to which new connections are routed. This is kernel state, so it survives daemon restarts.
    pub backends: BTreeSet<TaskId>,
    /// The last assignments received. They survive daemon restarts.
    pub saved_assignments: Option<Assignments>,
    /// The expiry time of the node's lease for singletons. It survives daemon restarts, and the shims can read it.
    pub lease: Duration,
    /// The node's named volumes, which only a move removes.
    pub volumes: BTreeSet<String>,
    /// The identity of the data in each volume that a container has started on.
    pub volume_ids: BTreeMap<String, model::VolumeId>,
    /// The number of writes that each volume contains. A process writes when it starts and when it exits.
    pub volume_writes: BTreeMap<String, u64>,
    /// When a file in each volume last changed, by the node's clock.
    pub volumes_changed_at: BTreeMap<String, Timestamp>,
    pub move_files: MoveFiles,
    pub standby_files: BTreeMap<model::StandbyId, StandbyFiles>,
    pub membership: Membership,
    pub clock: Clock,
    pub daemon: Daemon,
}

/// A container's persisted record.
#[derive(Debug, Clone)]
pub struct ContainerRecord {
    pub name: String,
    pub task: TaskId,
    /// Set if the task has init steps or sidecars.
    pub group: Option<GroupRole>,
    pub service: ServiceId,
    pub slot: u32,
    /// The fencing token, if the container is a singleton.
    pub fencing_token: Option<u64>,
    pub spec: model::ContainerSpec,
    pub intent: RunRequest,
    pub persisted: PersistedState,
    pub status: TaskStatus,
    /// The networks that the container is attached to.
    pub networks: Vec<AttachmentSpec>,
    /// The container's addresses on those networks.
    pub addresses: Vec<IpAddr>,
    /// The host ports that the container publishes.
    pub ports: Vec<u16>,
    /// Whether the container must listen on the targets of its routes before it serves.
    pub must_listen: bool,
    /// Whether the container belongs to a Compose project.
    pub is_compose: bool,
    /// Whether the container belongs to a service with rolling updates.
    pub is_swarm: bool,
    /// Whether the container belongs to a job and runs once to completion.
    pub is_job: bool,
    /// The number of times that the container has actually been started. Singleton starts are not counted, because a
    /// singleton starts again with each new lease regardless of its restart policy.
    pub runs: u64,
    /// The number of times that a user has requested another run.
    pub requested_runs: u64,
}

/// A daemon's in-memory state.
#[derive(Debug, Default)]
pub struct Daemon {
    pub session: Option<u64>,
    pub assignments: Option<Assignments>,
    pub machines: BTreeMap<ContainerId, StateMachine>,
    /// The last statuses of tasks that have no container.
    pub reports: BTreeMap<TaskId, TaskStatus>,
    /// The last status revision sent on the current session, per task.
    pub sent_revisions: BTreeMap<TaskId, u64>,
    /// The moves that a manager has sent to this daemon.
    pub moves: Vec<model::VolumeMove>,
    pub move_reports: BTreeMap<model::MoveId, model::MoveReport>,
    /// The standby copies that a manager has sent to this daemon.
    pub standbys: Vec<model::StandbyAssignment>,
    pub transfer_due: bool,
    pub report_due: bool,
    /// Whether groups must not change, because containers are being recovered or a group is changing already.
    pub defers_groups: bool,
    reconcile_due: bool,
    tick_at: Option<Duration>,
}

impl Node {
    pub fn new(random: &mut Random) -> Self {
        Self {
            id: NodeId::from_random(random.next_u128()),
            clock: Clock::new(random),
            incarnation: 1,
            membership: Membership::Member,
            alive: false,
            fails_starts: false,
            partitioned: false,
            conditions: model::NodeConditions::default(),
            reachable_since: None,
            containers: BTreeMap::new(),
            shims: BTreeMap::new(),
            backends: BTreeSet::new(),
            saved_assignments: None,
            lease: Duration::ZERO,
            volumes: BTreeSet::new(),
            volume_ids: BTreeMap::new(),
            volume_writes: BTreeMap::new(),
            volumes_changed_at: BTreeMap::new(),
            move_files: Default::default(),
            standby_files: BTreeMap::new(),
            daemon: Daemon::default(),
        }
    }

    pub fn observed(&self, now: Duration) -> Observed {
        let container = |(id, record): (&ContainerId, &ContainerRecord)| {
            let machine = self.daemon.machines.get(id).filter(|_| record.member_name().is_none())?;
            let is_idle = !machine.is_active();
            let name = record.name.clone();
            let task = Some(record.task);
            let intent = record.intent;
            let desired_state = machine.desired_state();
            let writer = writer(record, machine.may_run());
            Some((*id, ObservedContainer { name, task, desired_state, intent, is_idle, keeps_volumes: false, writer }))
        };

        Observed {
            containers: self.containers.iter().filter_map(container).collect(),
            reports: self.daemon.reports.iter().map(|(task, status)| (*task, status.state)).collect(),
            leased: now < self.lease,
        }
    }

    /// Returns the containers whose process is running.
    pub fn running(&self) -> impl Iterator<Item = (ContainerId, &ContainerRecord)> {
        let running = self.shims.iter().filter(|(_, shim)| shim.is_running());
        running.filter_map(|(id, _)| Some((*id, self.containers.get(id)?)))
    }

    /// Returns the latest status of every task.
    pub fn statuses(&self) -> impl Iterator<Item = (TaskId, &TaskStatus)> {
        let mains = self.containers.values().filter(|record| record.member_name().is_none());
        let of_containers = mains.map(|record| (record.task, &record.status));
        of_containers.chain(self.daemon.reports.iter().map(|(task, status)| (*task, status)))
    }

    pub fn unsent_statuses(&self) -> Vec<(TaskId, TaskStatus)> {
        let new = |(task, status): &(TaskId, &TaskStatus)| {
            self.daemon.sent_revisions.get(task).is_none_or(|sent| *sent < status.revision)
        };
        self.statuses().filter(new).map(|(task, status)| (task, status.clone())).collect()
    }
}

pub(super) fn policy(spec: &model::ContainerSpec, group: Option<&model::TaskGroup>) -> Policy {
    Policy {
        restart: spec.restart.clone(),
        stop_signal: 15,
        grace: spec.stop_grace(),
        health: Check::resolve(spec.healthcheck.as_ref(), None).filter(|_| spec.probes.is_empty()),
        probes: spec.probes.iter().map(|(kind, probe)| Check::of_probe(*kind, probe)).collect(),
        hooks: HookCounts::from_spec(spec, true),
        stops_together: group.is_some_and(|it| it.stops_together),
        auto_remove: false,
        standalone: false,
    }
}

fn status(id: ContainerId, machine: &StateMachine) -> TaskStatus {
    let exit = machine.last_exit();
    let (pid, started_at) = match machine.state() {
        ContainerState::Running { pid, started_at } => (Some(pid), started_at),
        _ => (None, exit.map_or(Timestamp::NEVER, |exit| exit.started_at)),
    };
    let container = ContainerStatus {
        id,
        phase: machine.phase(),
        pid,
        exit_code: exit.map(|exit| exit.code),
        oom_killed: false,
        health: machine.task_health(),
        restart_count: machine.restart_count(),
        restarts_done: machine.restarts_done(),
        started_at,
        finished_at: exit.map_or(Timestamp::NEVER, |exit| exit.finished_at),
        attachments: Vec::new(),
    };

    let error = machine.error().cloned();
    TaskStatus { state: machine.task_state(), error, container: Some(container), ..TaskStatus::default() }
}

impl World {
    pub(super) fn is_current_daemon(&self, node: usize, incarnation: u64) -> bool {
        self.nodes[node].alive && self.nodes[node].incarnation == incarnation
    }

    fn time(&self, node: usize) -> Now {
        Now { monotonic: self.nodes[node].clock.to_local(self.queue.now()), wall: self.node_wall_time(node) }
    }

    /// Starts the node's daemon, which recovers the existing containers.
    pub(super) fn boot(&mut self, node: usize, incarnation: u64) {
        let agent = &mut self.nodes[node];
        if agent.alive || agent.incarnation != incarnation {
            return;
        }

        agent.alive = true;
        if self.mutant == Some(Mutant::ForgetsRemoval) && agent.membership == Membership::Retired {
            agent.membership = Membership::Removed;
        }

        agent.daemon = Daemon { assignments: agent.saved_assignments.clone(), ..Daemon::default() };
        self.update_reachability(node);
        self.queue.after(Duration::from_millis(20), Event::Connect { node, incarnation });
        let found: Vec<ContainerId> = self.nodes[node].containers.keys().copied().collect();
        self.nodes[node].daemon.defers_groups = true;
        for id in &found {
            self.recover(node, *id);
        }

        self.nodes[node].daemon.defers_groups = false;
        for id in found {
            self.advance_group(node, id);
        }
        self.schedule_reconcile(node);
    }

    /// Updates `reachable_since` after the node's daemon or network state has changed.
    pub(super) fn update_reachability(&mut self, node: usize) {
        let now = self.queue.now();
        let node = &mut self.nodes[node];
        node.reachable_since = (node.alive && !node.partitioned).then(|| node.reachable_since.unwrap_or(now));
    }

    /// Recovers a container after a daemon restart by replaying its shim's state.
    fn recover(&mut self, node: usize, id: ContainerId) {
        let forgets = self.mutant == Some(Mutant::ForgetsShims);
        let now = self.queue.now();
        let agent = &mut self.nodes[node];
        let Some(record) = agent.containers.get_mut(&id) else { return };

        // Skip past any revisions that the previous daemon sent but did not persist.
        record.status.revision += 1 << 20;
        if record.fencing_token.is_some() && record.persisted.desired_state == DesiredState::Run && agent.lease <= now {
            record.persisted.desired_state = DesiredState::AwaitLease;
        }

        let shim = agent.shims.get(&id).filter(|_| !forgets).cloned();
        agent
            .daemon
            .machines
            .insert(id, StateMachine::resume(policy(&record.spec, record.group_spec()), record.persisted.clone()));
        match shim {
            Some(Shim { generation, exit: Some(exit), .. }) => {
                self.on_container_event(node, id, TaskEvent::Exited { generation, exit });
            }
            Some(Shim { generation, pid, started_at, .. }) => {
                self.on_container_event(node, id, TaskEvent::Started { generation, pid, started_at });
            }
            None => {}
        }
        self.on_container_event(node, id, TaskEvent::Tick);
    }

    /// Kills the node's daemon for a random time.
    pub(super) fn kill_daemon(&mut self, node: usize) {
        // For this mutant, keep the daemon down for longer than a lease, because only then must the shims enforce the
        // lease.
        let max_ms = if self.mutant == Some(Mutant::OutlivesLease) { 30_000 } else { 8_000 };
        let downtime = self.random.millis(50, max_ms);
        self.kill_daemon_for(node, downtime);
    }

    /// Kills the node's daemon and restarts it after `downtime`.
    pub(super) fn kill_daemon_for(&mut self, node: usize, downtime: Duration) {
        self.manager.sessions.remove(&node);
        let agent = &mut self.nodes[node];
        if !agent.alive {
            return;
        }
        agent.alive = false;
        agent.incarnation += 1;
        agent.daemon = Daemon::default();
        let incarnation = agent.incarnation;
        self.update_reachability(node);
        self.queue.after(downtime, Event::Boot { node, incarnation });
    }

    /// Applies a lease renewal from the manager.
    pub(super) fn renew_lease(&mut self, node: usize, session: u64, until: Duration) {
        let agent = &mut self.nodes[node];
        if agent.daemon.session != Some(session) || until <= agent.lease {
            return;
        }
        agent.lease = until;
        self.schedule_reconcile(node);
        let incarnation = self.nodes[node].incarnation;
        self.queue.at(until, Event::Reconcile { node, incarnation });
    }

    /// Puts a singleton on hold if the node's lease has expired, so that it starts again with the next lease.
    pub(super) fn hold_without_lease(&mut self, node: usize, id: ContainerId) {
        let agent = &self.nodes[node];
        let now = self.queue.now();
        let is_leased = agent.containers.get(&id).is_some_and(|record| record.fencing_token.is_some());
        let runs = agent.daemon.machines.get(&id).is_some_and(|machine| machine.desired_state() == DesiredState::Run);
        if is_leased && agent.lease <= now && runs {
            self.on_container_event(node, id, TaskEvent::SetDesiredState(DesiredState::AwaitLease));
        }
    }

    /// Feeds `event` to a container's state machine and schedules the resulting actions.
    pub(super) fn on_container_event(&mut self, node: usize, id: ContainerId, event: TaskEvent) {
        let event = match self.mutant {
            Some(mutant) => mutant.mutate_event(event),
            None => Some(event),
        };
        let now = self.time(node);
        let incarnation = self.nodes[node].incarnation;
        let Some(event) = event else { return };
        if matches!(event, TaskEvent::Started { .. }) {
            self.await_listener(node, id, now);
        }

        let agent = &mut self.nodes[node];
        let Some(machine) = agent.daemon.machines.get_mut(&id) else { return };
        if agent.conditions.stopping {
            machine.suspend_starts();
        }

        let actions = machine.step(event, now);
        let is_removed = machine.state() == ContainerState::Removed;
        self.save(node, id);
        let main = self.nodes[node].containers.get(&id).and_then(|record| Some(record.group.as_ref()?.main(id)));

        if is_removed && let Some(record) = self.nodes[node].containers.remove(&id) {
            let agent = &mut self.nodes[node];
            agent.daemon.machines.remove(&id);
            if record.member_name().is_none() {
                agent.daemon.reports.insert(record.task, record.status);
            }
        }

        for action in actions {
            let delay = self.random.millis(0, 3);
            self.queue.after(delay, Event::Execute { node, incarnation, container: id, action });
        }

        if let Some(main) = main {
            self.advance_group(node, main);
        }
        self.schedule_report(node);
        self.schedule_reconcile(node);
        self.schedule_tick(node);
    }

    /// Updates the container's persisted record and task status from its state machine.
    fn save(&mut self, node: usize, id: ContainerId) {
        let wall = self.node_wall_time(node);
        let early = self.mutant == Some(Mutant::ReportsEarly);
        let agent = &mut self.nodes[node];
        let (Some(machine), Some(record)) = (agent.daemon.machines.get(&id), agent.containers.get_mut(&id)) else {
            return;
        };
        record.persisted = machine.save();

        let mut next = worker::group_status(machine, status(id, machine), &record.status);
        let names = record.group_specs().flat_map(|spec| named_volumes(spec, record.slot));
        next.volumes = names.filter_map(|name| Some((name.clone(), *agent.volume_ids.get(&name)?))).collect();
        next.storage = record.status.storage;
        next.has_anonymous_volume = record.spec.labels.contains_key(IMAGE_VOLUME_LABEL);
        if early && machine.is_stopping() {
            next.state = TaskState::Shutdown;
        }

        (next.revision, next.at) = (record.status.revision, record.status.at);
        if next != record.status {
            record.status = TaskStatus { revision: next.revision + 1, at: wall, ..next };
        }
    }

    pub(super) fn schedule_report(&mut self, node: usize) {
        let agent = &mut self.nodes[node];
        if agent.alive && !std::mem::replace(&mut agent.daemon.report_due, true) {
            self.queue.after(Duration::from_millis(5), Event::SendStatuses { node, incarnation: agent.incarnation });
        }
    }

    pub(super) fn schedule_reconcile(&mut self, node: usize) {
        let agent = &mut self.nodes[node];
        if agent.alive
            && agent.daemon.assignments.is_some()
            && !std::mem::replace(&mut agent.daemon.reconcile_due, true)
        {
            self.queue.after(Duration::from_millis(2), Event::Reconcile { node, incarnation: agent.incarnation });
        }
    }

    fn schedule_tick(&mut self, node: usize) {
        let agent = &mut self.nodes[node];
        let Some(at) = agent.daemon.machines.values().filter_map(StateMachine::deadline).min() else { return };
        let at = agent.clock.to_real(at);
        if agent.daemon.tick_at.is_none_or(|sooner| at < sooner) {
            agent.daemon.tick_at = Some(at);
            self.queue.at(at, Event::Tick { node, incarnation: agent.incarnation });
        }
    }

    pub(super) fn tick(&mut self, node: usize) {
        let now = self.time(node).monotonic;
        let daemon = &mut self.nodes[node].daemon;
        // A future tick is already in the queue.
        daemon.tick_at = daemon.tick_at.filter(|at| *at > self.queue.now());
        let is_due = |machine: &StateMachine| machine.deadline().is_some_and(|at| at <= now);
        let due: Vec<ContainerId> =
            daemon.machines.iter().filter(|(_, machine)| is_due(machine)).map(|(id, _)| *id).collect();
        for id in due {
            self.on_container_event(node, id, TaskEvent::Tick);
        }
        self.schedule_tick(node);
    }

    pub(super) fn reconcile(&mut self, node: usize) {
        let now = self.queue.now();
        let agent = &mut self.nodes[node];
        agent.daemon.reconcile_due = false;
        let Some(assignments) = agent.daemon.assignments.take() else { return };
        let mut actions = worker::reconcile(&assignments, &agent.observed(now));
        if let Some(mutant) = self.mutant {
            mutant.mutate_actions(&mut actions);
        }

        let incarnation = agent.incarnation;
        let acted = !actions.is_empty();
        for action in actions {
            self.trace.record(self.queue.now(), format!("  node {node} {action:?}"));
            self.apply_action(node, &assignments, action);
            if self.chaos && self.random.below(400) == 0 {
                self.trace.record(self.queue.now(), "killed between two actions");
                self.kill_daemon(node);
            }
            if !self.is_current_daemon(node, incarnation) {
                return;
            }
        }

        self.check_storage(node, &assignments);
        self.nodes[node].daemon.assignments = Some(assignments);
        if acted {
            self.schedule_reconcile(node);
        }
    }

    fn apply_action(&mut self, node: usize, assignments: &Assignments, action: Action) {
        match action {
            Action::Create(task) => {
                if let Some(task) = assignments.tasks.get(&task) {
                    self.create(node, assignments, task);
                }
            }
            Action::Adopt { task, container } => {
                if let Some(task) = assignments.tasks.get(&task) {
                    self.adopt(node, task, container);
                }
            }
            Action::SetDesiredState { container, desired_state } => {
                self.on_container_event(node, container, TaskEvent::SetDesiredState(desired_state))
            }
            Action::SetRunRequest { container, intent } => self.set_intent(node, container, intent),
            Action::ReportShutdown(task) => {
                let Some(task) = assignments.tasks.get(&task) else { return };
                let at = self.node_wall_time(node);
                let revision = first_revision(task, at);
                let status = TaskStatus { state: TaskState::Shutdown, revision, at, ..TaskStatus::default() };
                self.nodes[node].daemon.reports.insert(task.id, status);
                self.schedule_report(node);
            }
            Action::DropReport(task) => {
                self.nodes[node].daemon.reports.remove(&task);
            }
        }
    }

    pub(super) fn new_container_id(&mut self) -> ContainerId {
        let mut bits = [0; 32];
        for chunk in bits.chunks_mut(8) {
            chunk.copy_from_slice(&self.random.next_u64().to_le_bytes());
        }
        ContainerId::from_random(bits)
    }

    fn create(&mut self, node: usize, assignments: &Assignments, task: &Task) {
        if task.spec.secret_files().any(|file| file.id.is_none_or(|id| !assignments.secrets.contains_key(&id))) {
            self.record_violation(format!("task {} is assigned without its secret", short_id(&task.id)));
        }

        let id = self.new_container_id();
        let group = GroupRole::main_of(&task.spec.group);
        let goal = worker::desired_state_of(task, self.queue.now() < self.nodes[node].lease);
        let persisted = PersistedState {
            desired_state: self.mutant.map_or(goal, |mutant| mutant.mutate_goal(goal)),
            round: group.is_some().then(Default::default),
            task_state: TaskState::Accepted,
            stopped: task.intent.stopped,
            restarts_done: task.intent.restarts,
            ..PersistedState::default()
        };

        let machine = StateMachine::resume(policy(&task.spec.container, Some(&task.spec.group)), persisted.clone());
        let service = self.state().services.get(&task.service);
        let record = ContainerRecord {
            name: task.name.clone(),
            task: task.id,
            group,
            service: task.service,
            slot: task.slot,
            fencing_token: task.fencing_token,
            spec: task.spec.container.clone(),
            intent: task.intent,
            persisted,
            status: TaskStatus { revision: first_revision(task, self.node_wall_time(node)), ..TaskStatus::default() },
            networks: task.spec.network.attachments().to_vec(),
            addresses: Vec::new(),
            ports: service.map(|service| host_ports(service, task)).unwrap_or_default(),
            must_listen: !task.spec.required_ports.is_empty(),
            is_compose: task.is_compose_container(),
            is_swarm: service.is_some_and(|service| service.spec.is_swarm()),
            is_job: service.is_some_and(|service| service.spec.mode.is_job()),
            runs: 0,
            requested_runs: 0,
        };

        let volumes: Vec<String> = record
            .group_specs()
            .flat_map(|spec| named_volumes(spec, record.slot))
            .filter(|name| !self.nodes[node].is_reserved(name))
            .collect();
        let agent = &mut self.nodes[node];
        if agent.containers.values().any(|other| other.name == record.name) {
            self.record_violation(format!("two containers are named {}", record.name));
            return;
        }

        agent.containers.insert(id, record);
        agent.daemon.machines.insert(id, machine);
        agent.volumes.extend(volumes);
        self.check_invariants(&Observation::Created { node, container: id });
        self.schedule_description(node);
        self.on_container_event(node, id, TaskEvent::Tick);
    }

    /// Lets `task` adopt the container of its predecessor.
    fn adopt(&mut self, node: usize, task: &Task, id: ContainerId) {
        let agent = &mut self.nodes[node];
        let Some(record) = agent.containers.get_mut(&id) else { return };
        record.requested_runs += 1;
        record.fencing_token = task.fencing_token;
        record.is_compose = task.is_compose_container();

        let before = std::mem::replace(&mut record.task, task.id);
        let status = std::mem::take(&mut record.status);
        record.intent = task.intent;
        agent.daemon.reports.insert(before, status);
        for member in agent.containers.values_mut().filter(|record| record.is_member_of(id)) {
            member.task = task.id;
            member.fencing_token = task.fencing_token;
            member.is_compose = task.is_compose_container();
        }

        self.on_container_event(node, id, TaskEvent::Adopted { restarts: task.intent.restarts });
        if task.intent.stopped {
            self.on_container_event(node, id, TaskEvent::Stop(Default::default()));
        }

        let leased = self.queue.now() < self.nodes[node].lease;
        self.on_container_event(node, id, TaskEvent::SetDesiredState(worker::desired_state_of(task, leased)));
    }

    fn set_intent(&mut self, node: usize, id: ContainerId, intent: RunRequest) {
        let agent = &mut self.nodes[node];
        let (Some(record), Some(machine)) = (agent.containers.get_mut(&id), agent.daemon.machines.get(&id)) else {
            return;
        };
        record.requested_runs += 1;
        let before = std::mem::replace(&mut record.intent, intent);
        let event = TaskEvent::from_run_request(before, intent, machine.restarts_done());
        event.into_iter().for_each(|event| self.on_container_event(node, id, event));
    }
}

/// What moves leave on a node's disk.
#[derive(Debug, Default)]
pub struct MoveFiles {
    /// The volumes that no container may mount, each with its move.
    pub(super) fences: BTreeMap<String, MoveId>,
    /// The former IDs of released copies. An ID stands for the contents here, so a copy that is used again keeps it.
    pub released: BTreeMap<String, model::VolumeId>,
    /// The targets of the released copies that have not been used since.
    pub handovers: BTreeMap<String, model::NodeId>,
    /// The number of writes that each incoming copy contains.
    pub(super) copies: BTreeMap<(MoveId, String), u64>,
}

/// A complete standby copy on a node's disk.
#[derive(Debug, Default)]
pub struct StandbyFiles {
    pub(super) as_of: Timestamp,
    /// The number of writes that each volume contains.
    pub(super) writes: BTreeMap<String, u64>,
}

/// Describes the volumes that a container writes to, as the agent observes them.
pub(super) fn writer(record: &ContainerRecord, may_run: bool) -> Option<VolumeWriter> {
    let mut mounts = Vec::from_iter(record.group_specs().flat_map(|spec| spec.mounts.clone()));
    for mount in &mut mounts {
        if let model::MountSource::Volume { name: Some(name), .. } = &mut mount.source {
            *name = name.replace("{{.Task.Slot}}", &record.slot.to_string());
        }
    }

    let exclusive = mounts.iter().filter_map(|mount| exclusive_storage(mount, record.is_swarm));
    VolumeWriter::new(record.service, record.slot, &mounts, exclusive, may_run)
}

/// Returns the host-mode ports that a container of `task` publishes on its node.
pub fn host_ports(service: &Service, task: &Task) -> Vec<u16> {
    let ports =
        service.spec_for(task.spec_version).ports.iter().filter(|port: &&PortSpec| port.mode == PublishMode::Host);
    ports.filter_map(|port| port.published).collect()
}
