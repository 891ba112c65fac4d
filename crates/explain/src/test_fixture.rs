//! Builds cluster states for tests.

use api::types::AuditEvent;
use model::{
    Meta, Node, NodeDescription, NodeId, NodeState, Service, ServiceId, Task, TaskId, TaskSpec, TaskState, TaskStatus,
    Timestamp,
};

use crate::state::ClusterState;

/// The contents of a state, in a form that is easy to change.
#[derive(Default)]
pub struct Objects {
    pub services: Vec<Service>,
    pub nodes: Vec<Node>,
    pub tasks: Vec<Task>,
    pub audit_log: Vec<AuditEvent>,
}

impl Objects {
    pub fn into_state(self) -> ClusterState {
        let mut state = ClusterState::default();
        self.services.into_iter().for_each(|service| state.put_service(service));
        self.nodes.into_iter().for_each(|node| state.put_node(node));
        self.tasks.into_iter().for_each(|task| state.put_task(task, None));
        self.audit_log.into_iter().for_each(|event| state.push_event(event));
        state
    }
}

pub fn node(number: u128, name: &str) -> Node {
    let description = NodeDescription { hostname: name.into(), memory: 1000, ..NodeDescription::default() };
    Node::new(NodeId::from_random(number), Meta::default(), description, NodeState::Ready)
}

/// Returns the status of a container that has started.
pub fn started_container() -> model::ContainerStatus {
    model::ContainerStatus {
        id: model::ContainerId::from_random([1; 32]),
        phase: model::ContainerPhase::Running,
        pid: None,
        exit_code: None,
        oom_killed: false,
        health: model::Health::None,
        restart_count: 0,
        restarts_done: 0,
        started_at: Timestamp(1),
        finished_at: Timestamp::NEVER,
        attachments: Vec::new(),
    }
}

/// Returns a task of the service `web`.
pub fn task(number: u128, slot: u32, node: Option<NodeId>) -> Task {
    let id = TaskId::from_random(number);
    Task {
        id,
        meta: Meta { created_at: Timestamp(1), ..Meta::default() },
        service: ServiceId::from_random(1),
        slot,
        name: format!("web.{slot}.{id}"),
        spec: TaskSpec::default().into(),
        spec_version: 1,
        node,
        desired: TaskState::Running,
        intent: Default::default(),
        predecessor: None,
        volumes_since: None,
        is_replica: false,
        failed_attempts: 0,
        pinned_node: None,
        fencing_token: None,
        home: None,
        storage_check_since: None,
        run: None,
        volumes: Default::default(),
        status: TaskStatus { state: TaskState::Running, ..TaskStatus::default() },
    }
}
