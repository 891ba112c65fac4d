//! Fuzzes the session messages of a worker, from decoding through validation to the leader's reconciliation.

use std::sync::{Arc, LazyLock};
use std::time::Duration;

use api::dispatcher::agent_message::Message as Body;
use api::dispatcher::{AgentMessage, TaskReport};
use manager::nodes::assignment::assignments;
use manager::nodes::worker_input::{Sender, validate_description, validate_status};
use manager::rules::apply::apply;
use manager::rules::plan::WorkQueue;
use manager::state::{ApplyStack, Command, Entry, IdSource, Recreate, State, codec, invariants};
use model::{
    AttachmentSpec, Availability, ClusterId, NetworkId, NetworkMode, NetworkSpec, NodeDescription, NodeId, NodeRole,
    RestartCondition, RootCa, ServiceMode, ServiceSpec, Stack, StackMember, Timestamp,
};
use prost::Message;

const WORKER: Sender = Sender { node: NodeId::from_random(1), role: NodeRole::Worker };
const OTHER_NODE: NodeId = NodeId::from_random(2);
const STACK: &str = "app";
const NETWORK: &str = "app_default";
const MAX_MESSAGES: usize = 8;

pub(crate) static CLUSTER: LazyLock<Leader> = LazyLock::new(Leader::with_two_workers);

/// Decodes `data` as length-delimited `AgentMessage`s from one worker, and applies them to a simulated leader.
///
/// Random IDs would never match an existing object. The length of a task ID is therefore used as an index into the task
/// list, and an empty network ID refers to the stack's network.
pub fn run(mut data: &[u8]) {
    let mut leader = CLUSTER.clone();
    for _ in 0..MAX_MESSAGES {
        let Ok(AgentMessage { message: Some(body) }) = AgentMessage::decode_length_delimited(&mut data) else { break };
        let command = match body {
            Body::Hello(hello) => hello.description.and_then(|description| leader.register(description)),
            Body::Description(description) => leader.register(description),
            Body::Statuses(statuses) => Some(leader.report(statuses.reports)),
            Body::CanaryReport(report) => report.stats.into_iter().find_map(|stats| {
                let mut ledger = manager::nodes::worker_input::CanaryLedger::default();
                ledger.record(&leader.state, OTHER_NODE, &stats.try_into().ok()?, std::time::Duration::ZERO)
            }),
            Body::LoadReport(report) => {
                let _ = report
                    .try_into()
                    .map(|report| manager::nodes::worker_input::validate_load(&leader.state, WORKER.node, report));
                None
            }
            Body::Heartbeat(_) | Body::Acknowledge(_) | Body::ChallengeResponse(_) | Body::Barrier(_) => None,
        };

        let Some(command) = command else { continue };
        let other_node = leader.state.nodes[&OTHER_NODE].description.hostname.clone();
        leader.commit(vec![command]);
        assert_eq!(leader.state.nodes[&OTHER_NODE].description.hostname, other_node);
        leader.reconcile();
    }

    invariants::check(&leader.state).unwrap();
    let _ = (assignments(&leader.state, WORKER.node), assignments(&leader.state, OTHER_NODE));
    // A state that cannot be decoded would prevent every manager from starting.
    codec::decode_state(&codec::encode_state(&leader.state)).unwrap();
}

#[derive(Clone)]
pub(crate) struct Leader {
    pub state: State,
    work_queue: WorkQueue,
    ids: IdSource,
    pub now: Timestamp,
}

impl Leader {
    fn with_two_workers() -> Self {
        let now = Timestamp(1_700_000_000_000_000_000);
        let mut leader = Self { state: State::default(), work_queue: WorkQueue::default(), ids: IdSource::new(1), now };
        let bootstrap = Command::Bootstrap { cluster: ClusterId::from_random(1), bridge: NetworkId::from_random(2) };
        assert!(leader.commit(vec![bootstrap, Command::SetLevel { level: manager::LEVEL }]));

        let (ca, signer, ca_key, worker_secret, manager_secret, unlock_key) = Default::default();
        let identity = RootCa { ca, ca_key, signer, worker_secret, manager_secret, unlock_key, next: None };
        Arc::make_mut(leader.state.cluster.as_mut().unwrap()).identity = Some(identity);
        for (number, node) in [(1, WORKER.node), (2, OTHER_NODE)] {
            let address = format!("192.0.2.{number}");
            let availability = Availability::Active;
            let admit = Command::AdmitNode { node, key: vec![number], role: NodeRole::Worker, address, availability };
            let description = NodeDescription { nano_cpus: 1 << 32, memory: 1 << 32, ..NodeDescription::default() };
            assert!(leader.commit(vec![admit, Command::RegisterNode { node, description }]));
        }

        assert!(leader.commit(vec![deploy()]));
        leader.reconcile();
        assert!(leader.state.tasks_on(WORKER.node).count() > 1);
        leader
    }

    fn network(&self) -> String {
        self.state.network_named(NETWORK).unwrap().id.to_string()
    }

    fn register(&self, mut description: api::types::NodeDescription) -> Option<Command> {
        let networks = description.attached.iter_mut().map(|attached| &mut attached.network);
        let networks = networks.chain(description.claims.iter_mut().map(|claim| &mut claim.network));
        networks.filter(|id| id.is_empty()).for_each(|id| *id = self.network());
        let description = validate_description(&self.state, WORKER, description.try_into().ok()?).ok()?;
        assert!(description.hostname.len() <= 255);
        assert!(!description.hostname.contains(char::is_control));
        Some(Command::RegisterNode { node: WORKER.node, description })
    }

    fn report(&self, reports: Vec<TaskReport>) -> Command {
        let tasks: Vec<_> = self.state.tasks.in_order().collect();
        let validate = |report: TaskReport| {
            let task = tasks.get(report.task.len())?;
            let mut status = report.status?;
            let attachments = status.container.iter_mut().flat_map(|container| &mut container.attachments);
            attachments
                .filter(|attachment| attachment.network.is_empty())
                .for_each(|attachment| attachment.network = self.network());
            let status = validate_status(&self.state, WORKER, task.id, status.try_into().ok()?)?;
            assert_eq!(task.node, Some(WORKER.node));
            assert!(!status.message.contains('\u{1b}'));
            assert!(!status.error.iter().any(|error| error.contains('\u{1b}')));
            Some((task.id, status))
        };
        Command::ReportStatuses { node: WORKER.node, reports: reports.into_iter().filter_map(validate).collect() }
    }

    /// Applies commands, and checks that their log entry gives the same state. Returns whether they were accepted.
    pub fn commit(&mut self, commands: Vec<Command>) -> bool {
        self.now = Timestamp(self.now.0 + 1_000_000_000);
        let before = self.state.clone();
        let is_accepted = apply(&mut self.state, &Entry::new(self.now, commands)).is_ok();

        let entry = prost::Message::encode_to_vec(&codec::entry_between(&before, &self.state));
        assert!(codec::apply_entry(&before, &entry).unwrap() == self.state);
        is_accepted
    }

    /// Runs the orchestrators, the allocator and the scheduler until they have nothing left to do.
    pub fn reconcile(&mut self) {
        for _ in 0..50 {
            self.work_queue.set_clock(self.now, Duration::from_nanos(self.now.0.unsigned_abs()));
            let outcome = self.work_queue.plan(&self.state, self.now, &mut self.ids);
            assert_eq!(outcome.refused, None);
            let is_idle = outcome.plan.commands.is_empty();
            assert!(is_idle || self.commit(outcome.plan.commands));
            if !self.work_queue.mark_committed() && is_idle {
                return;
            }
        }
        panic!("the leader does not converge");
    }
}

/// Returns the command that deploys one global service and two replicated services with different restart conditions.
fn deploy() -> Command {
    let service = |key: &str, mode, condition| {
        let mut spec = ServiceSpec {
            name: format!("{STACK}_{key}"),
            stack: Some(StackMember { stack: STACK.into(), key: key.into() }),
            network: NetworkMode::Networks(vec![AttachmentSpec {
                network: NETWORK.into(),
                ..AttachmentSpec::default()
            }]),
            mode,
            ..ServiceSpec::default()
        };

        spec.container.image = "app".into();
        spec.container.restart.condition = condition;
        spec.container.resources.reservations.memory = 1 << 20;
        spec
    };

    let services = vec![
        service("agent", ServiceMode::Global, RestartCondition::Always),
        service("web", ServiceMode::Replicated { replicas: 2 }, RestartCondition::Always),
        service("batch", ServiceMode::Replicated { replicas: 2 }, RestartCondition::OnFailure),
    ];

    let subnets = vec!["10.9.0.0/16".parse().unwrap()];
    let network = NetworkSpec {
        name: NETWORK.into(),
        stack: Some(STACK.into()),
        subnets,
        attachable: true,
        ..NetworkSpec::default()
    };

    let stack = Stack { name: STACK.into(), services, networks: vec![network], ..Stack::default() };
    apply_stack(stack, IdSource::new(2))
}

/// Returns the command that deploys `stack` with the default options.
pub(crate) fn apply_stack(stack: Stack, ids: IdSource) -> Command {
    Command::ApplyStack(Box::new(ApplyStack {
        stack,
        recreate: Recreate::Changed,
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
        ids,
    }))
}
