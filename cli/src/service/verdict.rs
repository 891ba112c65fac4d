//! Decides whether services have converged to their desired state. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use model::{Availability, Node, NodeState, Service, ServiceId, Task, TaskId, TaskState, Timestamp, UpdateState};

use super::course::{Asked, Course};
use super::wait::Unfinished;
use crate::compose::View;

/// The convergence status of a task or a set of services.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Verdict {
    /// Every task is in its desired state.
    Reached,
    /// Not converged yet. Holds the time at which to evaluate again even if nothing changes, if there is one.
    Pending(Option<Duration>),
    /// The services will not converge without intervention.
    Over(Unfinished),
}

impl Verdict {
    /// Returns a failed status with the given reason.
    pub fn failed(reason: String) -> Self {
        Self::Over(Unfinished::Failed(reason))
    }

    /// Combines two statuses. The worse one wins.
    fn and(self, other: Self) -> Self {
        match (self, other) {
            (Self::Pending(one), Self::Pending(other)) => Self::Pending(one.into_iter().chain(other).min()),
            (one, other) if other.weight() > one.weight() => other,
            (one, _) => one,
        }
    }

    fn weight(&self) -> u8 {
        match self {
            Self::Reached => 0,
            Self::Pending(_) => 1,
            // A failed job ranks highest, because it is the reason why its dependents do not start.
            Self::Over(Unfinished::Ended(..)) => 3,
            Self::Over(_) => 2,
        }
    }
}

/// Tracks the convergence of services across successive views. Times are relative to the start of the wait.
#[derive(Debug)]
pub struct Judge {
    /// The state version that includes the command's change.
    since: u64,
    /// Whether the command requested a rollback.
    back: bool,
    courses: BTreeMap<TaskId, Course>,
    /// The reasons for which the managers rolled updates back.
    reasons: BTreeMap<ServiceId, String>,
    /// The completion times of updates that are known to have finished and do not count as a failure of this change.
    before: BTreeMap<ServiceId, Timestamp>,
    /// Global services for which no node is eligible.
    nowhere: BTreeSet<ServiceId>,
}

impl Judge {
    /// Creates a tracker for the change in state version `since`.
    pub fn new(since: u64, back: bool) -> Self {
        let (courses, reasons, before, nowhere) = Default::default();
        Self { since, back, courses, reasons, before, nowhere }
    }

    /// Sets the completion times of updates that finished before the change. Their outcome is ignored.
    pub fn knowing(self, before: BTreeMap<ServiceId, Timestamp>) -> Self {
        Self { before, ..self }
    }

    /// Records the global services for which none of `nodes` is eligible. Such a service has converged with zero tasks.
    pub fn among(self, services: &[Service], nodes: &[Node]) -> Self {
        // A node that has not reported its description yet may turn out to be eligible.
        let may_have = |service: &Service, node: &Node| {
            let fits = || service.spec.placement.unmet(node).is_none();
            node.state == NodeState::Unknown || node.spec.availability == Availability::Active && fits()
        };
        let is_nowhere = |service: &&Service| {
            service.spec.mode.is_global() && !nodes.is_empty() && !nodes.iter().any(|node| may_have(service, node))
        };
        Self { nowhere: services.iter().filter(is_nowhere).map(|service| service.id).collect(), ..self }
    }

    /// Returns the minimum number of tasks that a converged service has.
    fn least(&self, service: &Service) -> usize {
        let of_nodes = usize::from(!self.nowhere.contains(&service.id));
        service.spec.mode.slots().map_or(of_nodes, |slots| slots as usize)
    }

    /// Evaluates the services `ids` in `view` and returns their combined status.
    pub fn judge(&mut self, view: &View, ids: &[ServiceId], now: Duration) -> Verdict {
        if view.version < self.since {
            return Verdict::Pending(None);
        }
        ids.iter().fold(Verdict::Reached, |verdict, id| verdict.and(self.service(view, *id, now)))
    }

    fn service(&mut self, view: &View, id: ServiceId, now: Duration) -> Verdict {
        let Some(service) = view.services.iter().find(|service| service.id == id && !service.removing) else {
            return Verdict::failed("the service was removed".into());
        };
        if let Some(verdict) = self.update(service) {
            return verdict;
        }
        let is_current = |task: &&Task| task.service == id && task.spec_version == service.spec_version;
        let tasks: Vec<&Task> = view.tasks.iter().filter(is_current).collect();
        if service.spec.mode.is_job() {
            self.job(view, service, &tasks, now)
        } else {
            self.tasks(view, service, &tasks, now)
        }
    }

    /// Returns the status that follows from an update that is in progress, paused or rolled back. Returns `None` if the
    /// tasks decide the status.
    fn update(&mut self, service: &Service) -> Option<Verdict> {
        let update = service.update.as_ref()?;
        let name = &service.spec.name;
        match update.state {
            UpdateState::Updating => Some(Verdict::Pending(None)),
            UpdateState::RollbackStarted => {
                let reason = update.message.split_once(": ").map(|(_, reason)| reason.to_owned());
                self.reasons.extend(reason.map(|reason| (service.id, reason)));
                Some(Verdict::Pending(None))
            }
            UpdateState::Paused | UpdateState::RollbackPaused => {
                Some(Verdict::failed(format!("service {name}: {}", update.message)))
            }
            // A rollback that finished before this change is not a failure of this change.
            UpdateState::RollbackCompleted
                if !self.back
                    && service.meta.version > self.since
                    && self.before.get(&service.id) != Some(&update.completed_at) =>
            {
                let why = self.reasons.get(&service.id).map(|reason| format!(": {reason}")).unwrap_or_default();
                let words = format!("service {name}: the update failed and was rolled back{why}");
                Some(Verdict::Over(Unfinished::RolledBack(words)))
            }
            UpdateState::Completed | UpdateState::RollbackCompleted => {
                self.before.insert(service.id, update.completed_at);
                None
            }
        }
    }

    fn tasks(&mut self, view: &View, service: &Service, tasks: &[&Task], now: Duration) -> Verdict {
        let slots = service.spec.mode.slots();
        let live = || tasks.iter().filter(|task| task.is_live());
        let is_surplus = |task: &&Task| slots.is_some_and(|slots| task.slot > slots);
        let are_there = live().count() >= self.least(service) && !live().any(is_surplus);
        let begin = if are_there { Verdict::Reached } else { Verdict::Pending(None) };
        live().fold(begin, |verdict, task| verdict.and(self.look(view, service, task, now)))
    }

    fn job(&mut self, view: &View, service: &Service, tasks: &[&Task], now: Duration) -> Verdict {
        let mut next = Verdict::Pending(None);
        for task in tasks.iter().filter(|task| task.is_live()) {
            next = match self.look(view, service, task, now) {
                Verdict::Over(Unfinished::Failed(reason)) => {
                    let code = task.status.container.as_ref().and_then(|container| container.exit_code);
                    let code = code.and_then(|code| u8::try_from(code).ok()).filter(|code| *code > 0).unwrap_or(1);
                    let words = format!("job {} failed: {reason}", service.spec.name);
                    return Verdict::Over(Unfinished::Ended(words, code));
                }
                verdict => next.and(verdict),
            };
        }
        let done = tasks.iter().filter(|task| task.status.state == TaskState::Complete).count();
        let wanted = service.spec.mode.slots().map_or(tasks.len(), |_| 0).max(self.least(service));
        if done >= wanted { Verdict::Reached } else { next }
    }

    fn look(&mut self, view: &View, service: &Service, task: &Task, now: Duration) -> Verdict {
        let why = || view.waiting.get(&task.id).map_or("a dependency has failed", String::as_str);
        let asked = Asked {
            ends: service.spec.mode.is_job() || view.is_awaited(service),
            monitor: service.spec.update.unwrap_or_default().monitor,
            watched: service.update.as_ref().map_or(Timestamp::NEVER, |update| update.completed_at),
            hopeless: view.hopeless.contains(&task.id).then(why),
        };
        self.courses.entry(task.id).or_insert_with(|| Course::begin(task)).look(task, &asked, now)
    }
}

#[cfg(test)]
pub mod tests {
    use super::*;
    use model::{Meta, NodeDescription, NodeId, ServiceMode, ServiceSpec, UpdateConfig, UpdateStatus};

    const ID: ServiceId = ServiceId::from_random(1);

    fn service(mode: ServiceMode) -> Service {
        let spec =
            ServiceSpec { name: "web".into(), mode, update: Some(UpdateConfig::default()), ..ServiceSpec::default() };
        Service::new(ID, Meta::default(), spec, false)
    }

    /// Returns a task of the service `web`.
    pub fn task(slot: u32, state: TaskState, code: Option<i32>) -> Task {
        use model::{ContainerId, ContainerPhase, ContainerStatus, Health, RunIntent, TaskSpec, TaskStatus};
        let container = ContainerStatus {
            id: ContainerId::from_random([1; 32]),
            phase: if state == TaskState::Running { ContainerPhase::Running } else { ContainerPhase::Exited },
            pid: None,
            exit_code: code,
            oom_killed: false,
            health: Health::None,
            restart_count: 0,
            restarts_done: 0,
            started_at: Timestamp(1),
            finished_at: Timestamp::NEVER,
            attachments: Vec::new(),
        };
        Task {
            id: TaskId::from_random(slot.into()),
            meta: Meta::default(),
            service: ID,
            slot,
            name: format!("web.{slot}"),
            spec: TaskSpec::default().into(),
            spec_version: 1,
            node: None,
            desired: TaskState::Running,
            intent: RunIntent::default(),
            continues: None,
            volumes_since: None,
            tries: 0,
            bound: None,
            fence: None,
            status: TaskStatus { state, container: Some(container), ..TaskStatus::default() },
        }
    }

    /// Returns the status of a service after two seconds without changes.
    fn verdict(service: Service, tasks: Vec<Task>, back: bool) -> Verdict {
        let view = View { services: vec![service], tasks, version: 5, ..View::default() };
        let mut judge = Judge::new(5, back);
        assert_eq!(
            Judge::new(6, back).judge(&view, &[ID], Duration::ZERO),
            Verdict::Pending(None),
            "a view that predates the change"
        );
        judge.judge(&view, &[ID], Duration::ZERO);
        judge.judge(&view, &[ID], Duration::from_secs(2))
    }

    #[test]
    fn as_many_tasks_as_wanted_must_serve() {
        let two = || service(ServiceMode::Replicated { replicas: 2 });
        let running = |slot| task(slot, TaskState::Running, None);
        assert_eq!(verdict(two(), vec![running(1)], false), Verdict::Pending(None));
        assert_eq!(verdict(two(), vec![running(1), running(2)], false), Verdict::Reached);
        assert_eq!(verdict(two(), vec![running(1), running(2), running(3)], false), Verdict::Pending(None));
        let rejected = task(2, TaskState::Rejected, None);
        assert_eq!(verdict(two(), vec![running(1), rejected], false), Verdict::failed("web.2: task failed".into()));
        let gone = Service { removing: true, ..two() };
        assert_eq!(verdict(gone, vec![running(1)], false), Verdict::failed("the service was removed".into()));
    }

    #[test]
    fn what_no_node_is_to_have_is_all_there() {
        let mut node = Node::new(NodeId::from_random(1), Meta::default(), NodeDescription::default(), NodeState::Ready);
        for mode in [ServiceMode::Global, ServiceMode::GlobalJob] {
            let mut service = service(mode);
            service.spec.placement.constraints = vec!["node.labels.disk==tape".parse().unwrap()];
            let view = View { services: vec![service], version: 5, ..View::default() };
            let judge =
                |nodes: &[Node]| Judge::new(5, false).among(&view.services, nodes).judge(&view, &[ID], Duration::ZERO);
            assert_eq!(judge(std::slice::from_ref(&node)), Verdict::Reached);
            assert_eq!(judge(&[]), Verdict::Pending(None), "the list of nodes is unknown");
            node.spec.labels.insert("disk".into(), "tape".into());
            assert_eq!(judge(std::slice::from_ref(&node)), Verdict::Pending(None));
            node.spec.availability = Availability::Drain;
            assert_eq!(judge(std::slice::from_ref(&node)), Verdict::Reached);
            node.spec = Default::default();
        }
    }

    #[test]
    fn an_updates_end_is_the_verdict_unless_it_was_before() {
        use UpdateState::{Completed, Paused, RollbackCompleted, RollbackPaused, Updating};
        for (state, version, back, said) in [
            (Updating, 6, false, '?'),
            (Completed, 6, false, '+'),
            (Paused, 6, false, '-'),
            (RollbackCompleted, 6, false, '<'),
            (RollbackCompleted, 5, false, '+'),
            (RollbackCompleted, 6, true, '+'),
            (RollbackPaused, 6, true, '-'),
        ] {
            let update = Some(UpdateStatus::begin(state, Timestamp(1)));
            let meta = Meta { version, ..Meta::default() };
            let service = Service { update, meta, ..service(ServiceMode::Replicated { replicas: 1 }) };
            let found = match verdict(service, vec![task(1, TaskState::Running, None)], back) {
                Verdict::Pending(_) => '?',
                Verdict::Reached => '+',
                Verdict::Over(Unfinished::RolledBack(_)) => '<',
                Verdict::Over(_) => '-',
            };
            assert_eq!(found, said, "{state} in version {version}");
        }
    }

    #[test]
    fn why_an_update_was_taken_back_is_remembered() {
        let mut judge = Judge::new(5, false);
        let mut view = |state, message: &str| {
            let update = Some(UpdateStatus { message: message.into(), ..UpdateStatus::begin(state, Timestamp(1)) });
            let meta = Meta { version: 6, ..Meta::default() };
            let service = Service { update, meta, ..service(ServiceMode::default()) };
            judge.judge(&View { services: vec![service], version: 6, ..View::default() }, &[ID], Duration::ZERO)
        };
        view(UpdateState::RollbackStarted, "rollback in progress: web.1: it ended with code 3");
        let Verdict::Over(Unfinished::RolledBack(words)) = view(UpdateState::RollbackCompleted, "rollback completed")
        else {
            panic!("not rolled back")
        };
        assert_eq!(words, "service web: the update failed and was rolled back: web.1: it ended with code 3");
    }

    #[test]
    fn a_job_ends_with_its_containers_code() {
        let job = || service(ServiceMode::ReplicatedJob { max_concurrent: 1, total_completions: 2 });
        let done = |slot| task(slot, TaskState::Complete, Some(0));
        assert_eq!(verdict(job(), vec![done(1)], false), Verdict::Pending(None));
        assert_eq!(verdict(job(), vec![done(1), task(2, TaskState::Running, None)], false), Verdict::Pending(None));
        assert_eq!(verdict(job(), vec![done(1), done(2)], false), Verdict::Reached);
        let failed = task(2, TaskState::Failed, Some(7));
        assert!(matches!(verdict(job(), vec![done(1), failed], false), Verdict::Over(Unfinished::Ended(_, 7))));
    }

    #[test]
    fn the_worst_of_several_counts_and_a_failed_job_most() {
        let ended = || Verdict::Over(Unfinished::Ended("job".into(), 7));
        let failed = || Verdict::failed("web".into());
        let at = |seconds| Verdict::Pending(Some(Duration::from_secs(seconds)));
        for (one, other, both) in [
            (Verdict::Reached, Verdict::Reached, Verdict::Reached),
            (Verdict::Reached, at(3), at(3)),
            (at(3), at(2), at(2)),
            (Verdict::Pending(None), at(2), at(2)),
            (at(2), failed(), failed()),
            (failed(), ended(), ended()),
        ] {
            assert_eq!(one.clone().and(other.clone()), both);
            assert_eq!(other.and(one), both);
        }
    }
}
