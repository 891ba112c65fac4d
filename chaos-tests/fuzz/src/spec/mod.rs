//! Fuzzes whole stacks, from the wire through validation, planning and scheduling to bundles and output.

mod bundle;
#[cfg(test)]
mod tests;
mod wire;

use std::time::Duration;

use docker_types::{convert, parse, round_trip};
use explain::ClusterState;
use explain::why::Explainer;
use manager::nodes::assignment::assignments;
use manager::rules::admit::admit;
use manager::rules::dry_run::dry_run;
use manager::server::control::validate_service;
use manager::state::{Command, IdSource, codec, invariants};
use manager::users::deployer::Scope;
use model::{ContainerId, ContainerPhase, ContainerStatus, Health, ServiceSpec, Stack, Task, TaskState, Timestamp};
use serde_json::Value;

use crate::worker::{CLUSTER, Leader, apply_stack};

/// A stack with a larger service is stored and shown but not scheduled, to keep each run short.
const SCHEDULED_REPLICAS_MAX: u32 = 8;

/// Deploys, updates and removes the stack in `data`, which is the message `Stack` written as JSON (see [`wire`]).
pub fn run(data: &[u8]) {
    if let Ok(message) = serde_json::from_slice::<Value>(data) {
        run_message(&message);
    }
}

/// Returns whether the stack was accepted.
fn run_message(message: &Value) -> bool {
    let Some(mut stack) = wire::stack(message) else { return false };
    let mut leader = CLUSTER.clone();
    if stack.services.iter().any(|spec| validate_service(spec).is_err()) || !deploy(&mut leader, &stack, 1 << 32) {
        return false;
    }

    for spec in &mut stack.services {
        bundle::generate(spec);
        spec.force_update = spec.force_update.wrapping_add(1);
    }

    deploy(&mut leader, &stack, 2 << 32);
    show(&leader, &stack.name);
    invariants::check(&leader.state).unwrap();
    codec::decode_state(&codec::encode_state(&leader.state)).unwrap();

    assert!(leader.commit(vec![Command::RemoveStack { stack: stack.name, services: Vec::new() }]));
    true
}

/// Deploys `stack` as an admin, who can do all that a deployer can. Returns whether it was accepted.
fn deploy(leader: &mut Leader, stack: &Stack, first_id: u128) -> bool {
    let command = apply_stack(stack.clone(), IdSource::new(first_id));
    let before = leader.state.clone();
    let scope = Scope([stack.name.clone()].into());
    let _ = admit(&before, &scope, &mut [command.clone()], leader.now);
    if !leader.commit(vec![command.clone()]) {
        return false;
    }

    let replicas = |spec: &ServiceSpec| spec.mode.slots().unwrap_or(0).max(spec.canary_replicas());
    if stack.services.iter().all(|spec| replicas(spec) <= SCHEDULED_REPLICAS_MAX) {
        let _ = dry_run(&before, &stack.name, command, leader.now, &mut IdSource::new(3 << 32));
        leader.reconcile();
        start_tasks(leader);
        leader.reconcile();

        // Let ordinary delays and deadlines pass.
        leader.now = leader.now.plus(Duration::from_secs(3600));
        leader.reconcile();
    }
    true
}

/// Reports every task that should start as running and healthy.
fn start_tasks(leader: &mut Leader) {
    let now = leader.now;
    let report = |task: &Task| {
        let mut status = task.status.clone();
        status.state = TaskState::Running;
        status.revision += 1;
        status.container = Some(running_container(now));
        Some(Command::ReportStatuses { node: task.node?, reports: vec![(task.id, status)] })
    };

    let should_start = |task: &&Task| task.desired == TaskState::Running && task.status.state < TaskState::Running;
    let reports = leader.state.tasks.in_order().filter(should_start).filter_map(report).collect();
    assert!(leader.commit(reports));
}

fn running_container(started_at: Timestamp) -> ContainerStatus {
    ContainerStatus {
        id: ContainerId::from_random([1; 32]),
        phase: ContainerPhase::Running,
        pid: None,
        exit_code: None,
        oom_killed: false,
        health: Health::Healthy,
        restart_count: 0,
        restarts_done: 0,
        started_at,
        finished_at: Timestamp::NEVER,
        attachments: Vec::new(),
    }
}

/// Computes what nodes and users receive: assignments, Docker's JSON, differences and explanations.
fn show(leader: &Leader, stack: &str) {
    let state = &leader.state;
    let networks: Vec<_> = state.networks.values().cloned().collect();
    let mut cluster = ClusterState::default();
    state.services.values().for_each(|service| cluster.put_service(service.clone()));
    state.tasks.in_order().for_each(|task| cluster.put_task(task.clone(), None));
    for id in state.nodes.keys() {
        cluster.put_node(model::Node::clone(&state.nodes[id]));
        let _ = assignments(state, *id);
    }

    for service in state.services_of_stack(stack) {
        let tasks: Vec<&Task> = state.tasks_of(service.id).collect();
        let why = Explainer::new(&cluster, leader.now).service(service, &tasks);
        assert!(!why.to_string().is_empty());
        let _ = explain::canary::settings(&service.spec);
        let _ = explain::canary::report(service);
        let _ = ServiceSpec::default().differences(&service.spec);

        let mut shown = round_trip::show(service, &networks, model::access::Role::Admin);
        round_trip::insert_defaults(&mut shown["Spec"], &service.spec);
        let _ =
            parse::service::service_spec(&convert::service_spec(&service.spec, &networks), &networks, &mut Vec::new());
        for task in tasks {
            serde_json::to_string(&convert::swarm_task(task, service, &networks, leader.now)).unwrap();
        }
    }
}
