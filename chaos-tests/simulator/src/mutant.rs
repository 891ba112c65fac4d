//! Deliberate bugs for mutation testing. The simulator must detect each one, which shows that its checks are effective.

pub mod canary;
mod hosts;
pub mod placement;
pub mod recovery;
pub mod releases;
pub mod schedules;
pub mod shutdown;
pub mod tenants;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use agent::task;
use agent::worker;
use manager::nodes::orphaned::OrphanPlan;
use manager::state::{Command, Entry, State, codec};
use model::{AssignmentsDiff, Availability, Node, NodeState, Service, ServiceId, Task, TaskId, TaskState};

/// A bug injected by altering the inputs or outputs of the manager and agent logic. The logic itself is never modified.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mutant {
    /// The orchestrator never removes a task.
    KeepsTasks,
    /// The task reaper never deletes a task.
    KeepsHistory,
    /// The reaper never removes networks.
    LeaksNetworks,
    /// Tasks start without waiting for their dependencies.
    SkipsDependencies,
    /// The orchestrator creates one more task than there are slots.
    SurplusTask,
    /// The scheduler never assigns a task.
    NeverSchedules,
    /// Task statuses are applied in arrival order, ignoring their revisions.
    TakesStaleStatus,
    /// Assignment updates omit removed tasks.
    SendsNoRemovals,
    /// The leader never rebuilds the tables that sessions share.
    KeepsStaleTables,
    /// The agent does not remove the containers of removed tasks.
    KeepsContainers,
    /// The agent keeps running containers that a user has stopped.
    IgnoresStop,
    /// The agent treats every health check as passed.
    IgnoresHealth,
    /// The agent treats a task as listening as soon as it has started.
    ServesBeforeListening,
    /// The agent never learns that a process has exited.
    MissesExits,
    /// A restarted daemon does not look for running shims.
    ForgetsShims,
    /// The agent does not resend task statuses on a new session.
    ReportsOnce,
    /// The agent never sends SIGKILL.
    NeverKills,
    /// The agent starts tasks whose desired state is only `Ready`.
    StartsEarly,
    /// Old tasks are never shut down during an update.
    KeepsOldTasks,
    /// Tasks in the `Ready` state are never allowed to run.
    NeverStartsReadyTasks,
    /// Rolling updates never complete.
    NeverFinishes,
    /// A global service gets no task on one node.
    ForgetsNode,
    /// The scheduler assigns tasks to a drained node.
    IgnoresAvailability,
    /// The scheduler fills the first node, ignoring resource reservations.
    Overbooks,
    /// The scheduler prefers nodes with conditions.
    IgnoresConditions,
    /// The scheduler never uses a node with a condition, even for a task that can run nowhere else.
    ExcludesNodesWithConditions,
    /// Load balancers keep routing to nodes whose mesh is unreachable.
    RoutesThroughBrokenMesh,
    /// Load balancers drop the backends on such nodes even if they are local or the last ones.
    DropsLastBackends,
    /// The scheduler ignores host port conflicts.
    SharesPorts,
    /// The managers keep no volume records, and choose any node that has a volume of the same name.
    ForgetsVolumes,
    /// The agent starts a task on a volume whose data was replaced.
    IgnoresVolumeIds,
    /// The target of a move does not copy what was written after its first copy.
    SkipsFinalCopy,
    /// The source of a move keeps the identity of its copy.
    KeepsMovedIdentity,
    /// A move waits for a target that was lost after the verification. Only [`crate::standby`] detects this.
    WaitsForLostTarget,
    /// A move waits for a source that was lost after the verification. Only [`crate::standby`] detects this.
    WaitsForLostSource,
    /// A standby node gives its standby copy a new date without new data. Only [`crate::standby`] detects this.
    SkipsTransfers,
    /// A node keeps the copy that a failover has replaced. Only [`crate::standby`] detects this.
    KeepsReplacedCopy,
    /// A daemon does not announce that it exits on purpose. Only [`crate::standby`] detects this.
    ExitsSilently,
    /// A node does not report that a restore has replaced a volume's files. Only [`crate::standby`] detects this.
    HidesRestore,
    /// A task that fails to start is never replaced.
    NeverRetriesStarts,
    /// A task that moves to another node starts before its predecessor has stopped.
    MovesStartFirst,
    /// A placement rule is broken. [`crate::placement`] has a scenario for each rule.
    Breaks(placement::Rule),
    /// A bug in canary releases.
    Canary(canary::Bug),
    /// A bug in the recovery from failures.
    Recovery(recovery::Bug),
    /// A release rule is broken. [`crate::sequences`] detects each of these.
    Release(releases::Bug),
    /// A bug in scheduled jobs.
    Schedule(schedules::Bug),
    /// A bug in the shutdown of a node.
    Shutdown(shutdown::Bug),
    /// A bug in the confinement of a deployer.
    Tenant(tenants::Bug),
    /// The leader stops the tasks of a quarantined service. Only [`crate::quarantine`] detects this.
    StopsQuarantinedTasks,
    /// The agent treats a successful exit as a failure.
    TreatsSuccessAsFailure,
    /// The log loses its last entries when the leader changes.
    LosesEntries,
    /// Log entries omit the objects that were deleted.
    LogsNoDeletions,
    /// A new leader removes and recreates every task.
    RestartsAll,
    /// Agents allocate addresses from other nodes' address blocks.
    IgnoresAddressBlocks,
    /// Tasks are stopped while load balancers still route to them.
    SkipsDrain,
    /// Tasks are stopped while HTTP proxies still send requests to them.
    SkipsProxyDrain,
    /// The leader does not wait for leases to expire.
    IgnoresLeases,
    /// Shims do not stop singleton containers when the lease expires, so a lease is enforced only while the agent is
    /// running.
    OutlivesLease,
    /// The agent reports a task as stopped before its process has exited.
    ReportsEarly,
    /// Removed services stop before the services that depend on them.
    IgnoresRemovalOrder,
    /// The reaper deletes secrets that only have a stack's label. Only [`crate::labelled_stack`] detects this.
    ReapsLabelledSecrets,
    /// An automatic rollback restores a host that another stack has taken. Only [`crate::hosts`] detects this.
    ReclaimsHosts,
    /// An update ends the maintenance of its service. Only [`crate::hosts`] detects this.
    EndsMaintenance,
    /// A group continues after its init step has failed. Only [`crate::recovery::simulate_groups`] detects this.
    IgnoresFailedStep,
    /// Every node gets the registry credentials of all tasks. Only [`crate::pull_credentials`] detects this.
    BroadcastsCredentials,
    /// Proxies trust only the newest version of a `backend_ca`. Only [`crate::backend_cas`] detects this.
    DropsFormerCas,
    /// A target's tasks serve without a TLS handshake. Only [`crate::backend_cas`] detects this.
    SkipsHandshake,
    /// Users with the same name have the same credential. Only [`crate::access`] detects this.
    IdentifiesUsersByName,
    /// A removed node keeps its assignments. Only [`crate::simulate_removal`] detects this.
    IgnoresRemoval,
    /// A node forgets its removal when it reboots. Only [`crate::simulate_removal`] detects this.
    ForgetsRemoval,
    /// Failed rolling updates are neither paused nor rolled back.
    IgnoresFailures,
    /// A rolling update stops all old tasks together with the first one.
    IgnoresParallelism,
    /// One stale replica causes all replicas of its service to be replaced.
    RecreatesAllReplicas,
}

impl Mutant {
    /// The mutants that only the rollout scenarios can detect, because only those scenarios know the expected outcome
    /// of an update.
    pub const ROLLOUT_ONLY: [Self; 2] = [Self::IgnoresFailures, Self::IgnoresParallelism];

    /// The mutants that the random simulation must detect.
    pub const ALL: [Self; 47] = [
        Self::KeepsTasks,
        Self::KeepsHistory,
        Self::LeaksNetworks,
        Self::SkipsDependencies,
        Self::SurplusTask,
        Self::NeverSchedules,
        Self::TakesStaleStatus,
        Self::SendsNoRemovals,
        Self::KeepsStaleTables,
        Self::KeepsContainers,
        Self::IgnoresStop,
        Self::IgnoresHealth,
        Self::ServesBeforeListening,
        Self::MissesExits,
        Self::ForgetsShims,
        Self::ReportsOnce,
        Self::NeverKills,
        Self::StartsEarly,
        Self::KeepsOldTasks,
        Self::NeverStartsReadyTasks,
        Self::NeverFinishes,
        Self::ForgetsNode,
        Self::IgnoresAvailability,
        Self::Overbooks,
        Self::IgnoresConditions,
        Self::ExcludesNodesWithConditions,
        Self::RoutesThroughBrokenMesh,
        Self::DropsLastBackends,
        Self::SharesPorts,
        Self::ForgetsVolumes,
        Self::IgnoresVolumeIds,
        Self::SkipsFinalCopy,
        Self::KeepsMovedIdentity,
        Self::NeverRetriesStarts,
        Self::MovesStartFirst,
        Self::TreatsSuccessAsFailure,
        Self::LosesEntries,
        Self::LogsNoDeletions,
        Self::RestartsAll,
        Self::IgnoresAddressBlocks,
        Self::SkipsDrain,
        Self::SkipsProxyDrain,
        Self::IgnoresLeases,
        Self::OutlivesLease,
        Self::ReportsEarly,
        Self::IgnoresRemovalOrder,
        Self::RecreatesAllReplicas,
    ];

    /// Mutates the commands of a leader's plan.
    pub fn mutate_plan(self, state: &State, commands: &mut Vec<Command>) {
        match self {
            Self::IgnoresAvailability => assign_to_drained_node(state, commands),
            Self::IgnoresConditions => redirect_assignments(state, commands, |service, node| {
                // Leave out the services for which other invariants would notice the wrong node.
                let spec = &service.spec;
                node.description.conditions.disk_pressure
                    && spec.ports.is_empty()
                    && spec.mounts().next().is_none()
                    && spec.placement == model::Placement::default()
                    && spec.container.resources.reservations == model::Reservations::default()
            }),
            Self::WaitsForLostSource => {
                commands.retain(|it| !matches!(it, Command::PutMove(next) if next.warning().is_some()));
            }
            Self::WaitsForLostTarget => {
                commands
                    .retain(|it| !matches!(it, Command::PutMove(next) if next.phase == model::MovePhase::Returning));
            }
            Self::ReapsLabelledSecrets => {
                let labelled = state.secrets.values().filter(|it| it.spec.labels.contains_key(model::STACK_LABEL));
                commands.extend(
                    labelled.map(|it| Command::RemoveSecret { secret: it.id, expected_version: it.meta.version }),
                );
            }
            Self::ExcludesNodesWithConditions => commands.retain(|command| match command {
                Command::AssignTask { node, .. } => {
                    state.nodes.get(node).is_none_or(|node| node.description.conditions.is_empty())
                }
                _ => true,
            }),
            Self::Overbooks => {
                redirect_assignments(state, commands, |service, _| {
                    service.spec.container.resources.reservations.nano_cpus > 0
                });
            }
            Self::SharesPorts => redirect_assignments(state, commands, |service, _| !service.spec.ports.is_empty()),
            Self::KeepsTasks => {
                commands.retain(|c| !matches!(c, Command::SetDesired { desired: TaskState::Remove, .. }))
            }
            Self::KeepsHistory => {
                // Also drop the service removal, which would be rejected while the service's tasks exist.
                let is_deletion = |c: &Command| matches!(c, Command::DeleteTask { .. } | Command::RemoveService { .. });
                commands.retain(|c| !is_deletion(c));
            }
            Self::KeepsOldTasks => {
                commands.retain(|c| !matches!(c, Command::SetDesired { desired: TaskState::Shutdown, .. }))
            }
            Self::NeverStartsReadyTasks => {
                commands.retain(|c| !matches!(c, Command::SetDesired { desired: TaskState::Running, .. }))
            }
            Self::NeverRetriesStarts => drop_retries(state, commands),
            Self::MovesStartFirst => start_moved_tasks(state, commands),
            Self::Canary(bug) => bug.break_plan(state, commands),
            Self::Recovery(bug) => bug.break_plan(state, commands),
            Self::Release(bug) => bug.break_plan(state, commands),
            Self::Schedule(bug) => bug.break_plan(state, commands),
            Self::Shutdown(bug) => bug.break_plan(state, commands),
            Self::StopsQuarantinedTasks => {
                let quarantined = state.services.values().filter(|it| it.quarantine.is_some());
                stop_first(quarantined.flat_map(|it| state.tasks_of(it.id)), TaskState::Shutdown, commands);
            }
            Self::Breaks(rule) => rule.break_plan(state, commands),
            Self::NeverFinishes => commands.retain(|c| !matches!(c, Command::SetUpdate { .. })),
            Self::ForgetsNode => drop_global_task(commands),
            Self::LeaksNetworks => commands.retain(|c| !matches!(c, Command::RemoveNetwork { .. })),
            Self::NeverSchedules => commands.retain(|c| !matches!(c, Command::AssignTask { .. })),
            Self::SkipsDependencies => {
                for command in commands {
                    if let Command::CreateTask { task, .. } = command {
                        task.desired = TaskState::Running;
                    }
                }
            }
            Self::SurplusTask => add_surplus_task(commands),
            Self::IgnoresRemovalOrder => {
                let removed = state.services.values().filter(|service| service.removing);
                stop_first(removed.flat_map(|service| state.tasks_of(service.id)), TaskState::Remove, commands);
            }
            Self::IgnoresFailures => commands.retain(|command| match command {
                Command::SetUpdate { status, .. } => !status.state.is_paused(),
                Command::RollbackService { failed, .. } => failed.is_none(),
                _ => true,
            }),
            Self::IgnoresParallelism => stop_all_old_tasks(state, commands),
            _ => {}
        }
    }

    /// Returns the commands that a mutated leader commits right after its election.
    pub fn on_elected(self, state: &State) -> Vec<Command> {
        let tasks = state.tasks.in_order().filter(|task| task.is_live());
        match self {
            Self::RestartsAll => {
                let end = |task: &Task| Command::SetDesired {
                    task: task.id,
                    desired: TaskState::Remove,
                    expected_version: task.meta.version,
                };
                tasks.map(end).collect()
            }
            _ => Vec::new(),
        }
    }

    /// Mutates the state after `entry` was applied.
    pub fn mutate_state(self, entry: &Entry, state: &mut State) {
        if self == Self::ReclaimsHosts {
            hosts::reclaim(entry, state);
        }
        if self == Self::EndsMaintenance {
            hosts::end_maintenance(entry, state);
        }

        if let (Self::RecreatesAllReplicas, [Command::ApplyStack(apply)]) = (self, &entry.commands[..]) {
            for stale in apply.stale_tasks.iter().filter_map(|id| state.tasks.get(id)) {
                if let Some(service) = state.services.get_mut(&stale.service).filter(|it| !it.spec.is_swarm()) {
                    service.spec_version += 1;
                }
            }
        }

        if let Self::Release(bug) = self {
            bug.break_state(state);
        }
        if let Self::Schedule(bug) = self {
            bug.break_state(entry, state);
        }
        if let Self::Breaks(rule) = self {
            rule.break_state(entry, state);
        }
        if self == Self::ForgetsVolumes {
            state.volumes = Default::default();
        }

        for command in entry.commands.iter().filter(|_| self == Self::TakesStaleStatus) {
            let Command::ReportStatuses { reports, .. } = command else { continue };
            for (task, status) in reports {
                if let Some(task) = state.tasks.get_mut(task).filter(|task| task.status != *status) {
                    Arc::make_mut(task).status = status.clone();
                    // Decoding rebuilds the indexes, which depend on the status.
                    if let Ok(indexed) = codec::decode_state(&codec::encode_state(state)) {
                        *state = indexed;
                    }
                }
            }
        }
    }

    /// Mutates the decisions about tasks on nodes that are down.
    pub fn mutate_orphaning(self, lost: &mut OrphanPlan, state: &State) {
        let skips_delay = |task: &&Arc<Task>| match task.fencing_token {
            Some(_) => self == Self::IgnoresLeases,
            None => self == Self::Breaks(placement::Rule::ShortOutage),
        };
        let tasks = lost.waiting.keys().filter_map(|task| state.tasks.get(task)).filter(skips_delay);
        lost.commands
            .extend(tasks.map(|task| Command::OrphanTask { task: task.id, expected_version: task.meta.version }));
    }

    /// Mutates the registry credentials and the CAs that a node gets.
    pub fn mutate_credentials(self, state: &State, assigned: &mut model::Assignments) {
        if self == Self::BroadcastsCredentials {
            let tasks = state.services.keys().flat_map(|service| state.tasks_of(*service));
            let all = tasks.filter_map(|task| Some((task.id, state.credentials_of_task(task)?)));
            assigned.pull_credentials.extend(all);
        }

        if self == Self::DropsFormerCas {
            for (name, file) in assigned.hosts.values_mut().flat_map(|host| &mut host.public_files) {
                state.secret_named(name).into_iter().for_each(|newest| file.clone_from(&newest.spec.data));
            }
        }
    }

    /// Mutates the backends that are unready, or on nodes whose mesh is unreachable.
    pub fn mutate_backends(self, state: &State, assigned: &mut model::Assignments) {
        if let Self::Recovery(bug) = self {
            bug.break_backends(state, assigned);
        }
        if let Self::Release(bug) = self {
            bug.break_endpoints(assigned);
        }
        if !matches!(self, Self::RoutesThroughBrokenMesh | Self::DropsLastBackends) {
            return;
        }
        for backend in assigned.endpoints.values_mut().flat_map(|endpoint| &mut endpoint.backends) {
            if state.nodes.get(&backend.node).is_some_and(|node| node.description.conditions.mesh_unreachable) {
                let original = state.tasks.get(&backend.task).and_then(|task| model::Backend::from_task(task));
                backend.is_serving = self == Self::RoutesThroughBrokenMesh && original.is_some_and(|it| it.is_serving);
            }
        }
    }

    /// Returns the state that the drain barrier sees, if this mutant changes it.
    pub fn state_for_drain(self, state: &State) -> Option<State> {
        let mut mutated = (self == Self::SkipsProxyDrain).then(|| state.clone())?;
        for service in state.routed_services() {
            let service = mutated.services.get_mut(&service.id)?;
            service.spec.routes.clear();
            service.revisions.iter_mut().for_each(|revision| revision.spec.routes.clear());
        }
        Some(mutated)
    }

    /// Mutates an assignment update.
    pub fn mutate_diff(self, diff: &mut AssignmentsDiff) {
        if self == Self::SendsNoRemovals {
            diff.removed_tasks.clear();
        }
    }

    /// Mutates the actions that an agent's reconciler returns.
    pub fn mutate_actions(self, actions: &mut Vec<worker::Action>) {
        let removes = |action: &worker::Action| {
            matches!(action, worker::Action::SetDesiredState { desired_state: task::DesiredState::Remove { .. }, .. })
        };
        match self {
            Self::KeepsContainers => actions.retain(|action| !removes(action)),
            Self::IgnoresStop => {
                actions
                    .retain(|action| !matches!(action, worker::Action::SetRunRequest { intent, .. } if intent.stopped));
            }
            _ => {}
        }
    }

    /// Mutates an event for a container's state machine. Returns `None` to drop the event.
    pub fn mutate_event(self, event: task::Event) -> Option<task::Event> {
        match event {
            task::Event::Exited { .. } if self == Self::MissesExits => None,
            task::Event::Exited { generation, exit } if self == Self::TreatsSuccessAsFailure => {
                Some(task::Event::Exited { generation, exit: task::Exit { code: 1, ..exit } })
            }
            task::Event::Probed(probe) if self == Self::IgnoresHealth => {
                Some(task::Event::Probed(agent::health::Probe { exit_code: 0, ..probe }))
            }
            task::Event::Probed(mut probe) if self == Self::Recovery(recovery::Bug::RestartsUnready) => {
                if probe.exit_code != 0 {
                    probe.kind = probe.kind.and(Some(model::ProbeKind::Liveness));
                }
                Some(task::Event::Probed(probe))
            }
            task::Event::Main(task::MainEvent::StepFailed { .. }) if self == Self::IgnoresFailedStep => {
                Some(task::Event::Main(task::MainEvent::StepPassed(0)))
            }
            task::Event::SetDesiredState(goal) => Some(task::Event::SetDesiredState(self.mutate_goal(goal))),
            event => Some(event),
        }
    }

    /// Mutates a container's desired state.
    pub fn mutate_goal(self, goal: task::DesiredState) -> task::DesiredState {
        match self {
            Self::StartsEarly if goal == task::DesiredState::Ready => task::DesiredState::Run,
            Self::Recovery(bug) => bug.break_goal(goal),
            _ => goal,
        }
    }

    /// Returns whether `action` should be executed.
    pub fn allows_action(self, action: &task::Action) -> bool {
        !(self == Self::NeverKills && *action == task::Action::Kill)
    }
}

/// Prepends commands that set the desired state of `tasks` to `desired`.
fn stop_first<'a>(tasks: impl Iterator<Item = &'a Task>, desired: TaskState, commands: &mut Vec<Command>) {
    let ending = tasks.filter(|task| task.desired < desired);
    let ending = ending.map(|task| Command::SetDesired { task: task.id, desired, expected_version: task.meta.version });
    drop(commands.splice(0..0, ending));
}

fn stop_all_old_tasks(state: &State, commands: &mut Vec<Command>) {
    let rolling = commands.iter().filter_map(|command| match command {
        Command::SetDesired { task, desired: TaskState::Shutdown, .. } => Some(state.tasks.get(task)?.service),
        _ => None,
    });
    let rolling: BTreeSet<ServiceId> = rolling.collect();
    let services = rolling.iter().filter_map(|id| state.services.get(id));
    let is_old = |service: &Service, task: &Task| task.spec_version != service.spec_version;
    let old = services.flat_map(|service| state.tasks_of(service.id).filter(move |task| is_old(service, task)));
    stop_first(old, TaskState::Shutdown, commands);
}

/// Redirects all task assignments to a drained node, if there is one.
fn assign_to_drained_node(state: &State, commands: &mut [Command]) {
    let drained = state.nodes.values().find(|node| node.spec.availability == Availability::Drain);
    for command in commands {
        if let (Command::AssignTask { node, .. }, Some(drained)) = (command, drained) {
            *node = drained.id;
        }
    }
}

/// Redirects each task assignment to the first active node that meets the service's constraints and satisfies
/// `is_chosen`.
fn redirect_assignments(state: &State, commands: &mut [Command], is_chosen: impl Fn(&Service, &Node) -> bool) {
    let new = commands.iter().filter_map(|command| match command {
        Command::CreateTask { task, .. } => Some((task.id, task.service)),
        _ => None,
    });
    let new: BTreeMap<TaskId, ServiceId> = new.collect();

    for command in commands {
        let Command::AssignTask { task, node, .. } = command else { continue };
        let service = new.get(task).copied().or_else(|| state.tasks.get(task).map(|task| task.service));
        let service = service.and_then(|service| state.services.get(&service));
        let Some(service) = service.filter(|service| !service.spec.mode.is_global()) else { continue };
        let takes_tasks =
            |node: &&Node| node.state == NodeState::Ready && node.spec.availability == Availability::Active;
        let matches = |node: &&Node| service.may_run_on(node) && is_chosen(service, node);
        if let Some(found) = state.nodes.values().filter(takes_tasks).find(matches) {
            *node = found.id;
        }
    }
}

/// Drops the creation of the first node-pinned task, and also its assignment, which would otherwise be rejected.
fn drop_global_task(commands: &mut Vec<Command>) {
    let first = commands.iter().find_map(|command| match command {
        Command::CreateTask { task, .. } if task.pinned_node.is_some() => Some(task.id),
        _ => None,
    });
    let concerns = |command: &Command| match command {
        Command::CreateTask { task, .. } => Some(task.id) == first,
        Command::AssignTask { task, .. } => Some(*task) == first,
        _ => false,
    };
    commands.retain(|command| first.is_none() || !concerns(command));
}

/// Drops a plan that replaces a task whose container failed to start.
fn drop_retries(state: &State, commands: &mut Vec<Command>) {
    let failed = |task: &Arc<Task>| task.status.state == TaskState::Failed && task.status.failed_to_start();
    let is_retry =
        |it: &Command| matches!(it, Command::SetDesired { task, .. } if state.tasks.get(task).is_some_and(failed));
    if commands.iter().any(is_retry) {
        commands.clear();
    }
}

fn start_moved_tasks(state: &State, commands: &mut [Command]) {
    for command in commands {
        let Command::CreateTask { task, .. } = command else { continue };
        let is_same = |old: &Task| old.spec_version == task.spec_version && old.status.is_serving();
        if state.tasks_in_slot(task.service, task.slot_key()).any(is_same) {
            task.desired = TaskState::Running;
        }
    }
}

fn add_surplus_task(commands: &mut Vec<Command>) {
    let created = commands.iter().find_map(|command| match command {
        Command::CreateTask { task, expected_version } => Some((task.clone(), *expected_version)),
        _ => None,
    });
    if let Some((mut task, expected_version)) = created {
        task.id = model::TaskId::from_random(u128::from(task.slot) << 64 | u128::from(task.spec_version));
        task.slot += 1000;
        task.node = None;
        commands.push(Command::CreateTask { task, expected_version });
    }
}
