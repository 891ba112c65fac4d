//! Property test that applies random actions by users, agents, and leaders that plan from stale state. It checks that:
//!
//! - the invariants hold (see `TestCluster::try_apply`) and nothing panics, whether commands are applied or rejected
//! - after every step, each node's incremental assignments match its full assignments
//! - the cluster converges at the end

use model::{AttachmentSpec, NetworkMode, NodeState, ServiceSpec, Stack, TaskState};
use proptest::prelude::*;

use crate::nodes::assignment::test_agents::TestAgents;
use crate::state::{Command, IdSource, IntentAction, Recreate};
use crate::test_fixture::{
    NET, STACK, TestCluster, description, network, node, on, port, replicas, secret, secret_file, service, stack,
};

/// One random action in the property test. Numbers are indexes into the available choices.
#[derive(Debug, Clone)]
enum Step {
    Up {
        services: Vec<ServiceParams>,
        subnet: usize,
        secret_value: u8,
        recreate: usize,
        orphans: bool,
        start: bool,
    },
    Remove(Vec<usize>),
    Intent {
        task: usize,
        action: usize,
    },
    Report {
        task: usize,
        state: usize,
        stale: bool,
    },
    Agents,
    Plan,
    /// Applies a plan that was computed from an earlier state.
    StalePlan,
    Orphan(usize),
    Node {
        node: u128,
        down: bool,
    },
}

/// The randomized parameters of one service in a stack.
#[derive(Debug, Clone)]
struct ServiceParams {
    key: usize,
    replicas: u32,
    image: u8,
    fixed: bool,
    secret: bool,
    port: Option<Option<u16>>,
}

const KEYS: [&str; 3] = ["web", "db", "job"];
const SUBNETS: [&[&str]; 5] =
    [&[], &["10.1.0.0/24"], &["10.1.0.0/25"], &["10.1.0.0/29"], &["10.1.0.0/16", "10.9.0.0/28"]];

fn service_params() -> impl Strategy<Value = ServiceParams> {
    let port = proptest::option::of(proptest::option::of(30_000u16..30_003));
    (0usize..3, 0u32..4, 0u8..2, any::<bool>(), any::<bool>(), port).prop_map(
        |(key, replicas, image, fixed, secret, port)| ServiceParams { key, replicas, image, fixed, secret, port },
    )
}

fn step() -> impl Strategy<Value = Step> {
    let up =
        (proptest::collection::vec(service_params(), 0..4), 0usize..5, 0u8..2, 0usize..3, any::<bool>(), any::<bool>());
    prop_oneof![
        4 => up.prop_map(|(services, subnet, secret_value, recreate, orphans, start)| {
            Step::Up { services, subnet, secret_value, recreate, orphans, start }
        }),
        1 => proptest::collection::vec(0usize..3, 0..2).prop_map(Step::Remove),
        2 => (0usize..9, 0usize..3).prop_map(|(task, action)| Step::Intent { task, action }),
        3 => (0usize..9, 0usize..14, any::<bool>()).prop_map(|(task, state, stale)| Step::Report { task, state, stale }),
        3 => Just(Step::Agents),
        4 => Just(Step::Plan),
        2 => Just(Step::StalePlan),
        1 => (0usize..9).prop_map(Step::Orphan),
        1 => (1u128..4, any::<bool>()).prop_map(|(node, down)| Step::Node { node, down }),
    ]
}

impl ServiceParams {
    fn spec(&self) -> ServiceSpec {
        let mut spec = ServiceSpec { mode: replicas(self.replicas), ..service(KEYS[self.key]) };
        spec.container.image = format!("image-{}", self.image);
        if self.fixed {
            let address = Some([10, 1, 0, 2 + self.key as u8].into());
            spec.network = NetworkMode::Networks(vec![AttachmentSpec { ipv4_address: address, ..on(NET) }]);
        }
        spec.container.secrets.extend(self.secret.then(|| secret_file("shop_key")));
        spec.ports.extend(self.port.map(port));
        spec
    }
}

fn app(services: &[ServiceParams], subnet: usize, secret_value: u8) -> Stack {
    let mut specs: Vec<ServiceSpec> = Vec::new();
    for spec in services.iter().map(ServiceParams::spec) {
        if !specs.iter().any(|other| other.name == spec.name) {
            specs.push(spec);
        }
    }
    let secrets = vec![secret("shop_key", &secret_value.to_string())];
    Stack { networks: vec![network(NET, SUBNETS[subnet])], secrets, ..stack(specs) }
}

fn walk(world: &mut TestCluster, old: &mut TestCluster, step: Step) {
    let tasks: Vec<_> = world.state.tasks.values().cloned().collect();
    let chosen = |index: usize| (!tasks.is_empty()).then(|| tasks[index % tasks.len()].clone());
    match step {
        Step::Up { services, subnet, secret_value, recreate, orphans, start } => {
            let recreate = [Recreate::Changed, Recreate::Force, Recreate::Never][recreate];
            let _ = world.up_with(app(&services, subnet, secret_value), |apply| {
                (apply.recreate, apply.remove_orphans, apply.start_stopped) = (recreate, orphans, start);
                apply.no_start = !start && !orphans;
            });
        }
        Step::Remove(keys) => {
            let services = keys.into_iter().map(|key| KEYS[key].to_owned()).collect();
            let _ = world.try_apply([Command::RemoveStack { stack: STACK.into(), services }]);
        }
        Step::Intent { task, action } => {
            let action = [IntentAction::Stop, IntentAction::Start, IntentAction::Restart][action];
            let ids = IdSource::new(world.ids.next_id());
            let tasks = chosen(task).map(|task| task.id).into_iter().collect();
            let _ = world.try_apply([Command::SetIntent { tasks, action, ids }]);
        }
        Step::Report { task, state, stale } => {
            let Some(task) = chosen(task).filter(|task| task.node.is_some()) else { return };
            let state = TaskState::ALL[state];
            world.report(&task, state, |status| status.revision -= u64::from(stale && status.revision > 1));
        }
        Step::Agents => world.run_agents(),
        Step::Plan => world.reconcile(),
        Step::StalePlan => {
            let plan = crate::rules::plan::plan(&old.state, world.now, &mut world.ids).plan;
            let _ = world.try_apply(plan.commands);
            *old = world.clone();
        }
        Step::Orphan(task) => {
            let Some(task) = chosen(task) else { return };
            let _ = world.try_apply([Command::OrphanTask { task: task.id, expected_version: task.meta.version }]);
        }
        Step::Node { node: id, down } => {
            let state = if down { NodeState::Down } else { NodeState::Ready };
            let _ = world.try_apply([Command::SetNodeState { node: node(id), state }]);
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 500, ..ProptestConfig::default() })]

    #[test]
    fn random_commands_keep_invariants_and_converge(steps in proptest::collection::vec(step(), 1..40)) {
        let mut world = TestCluster::new(2);
        let mut old = world.clone();
        let mut agents = TestAgents::new((1..=2).map(node));
        agents.sync(&world.state);
        for step in steps {
            walk(&mut world, &mut old, step);
            agents.sync(&world.state);
        }
        for id in 1..=2 {
            world.apply([Command::RegisterNode { node: node(id), description: description() }]);
        }
        world.converge();
        let bytes = crate::state::codec::encode_state(&world.state);
        prop_assert_eq!(&crate::state::codec::decode_state(&bytes).unwrap(), &world.state);
        world.apply([Command::RemoveStack { stack: STACK.into(), services: Vec::new() }]);
        world.converge();
        prop_assert!(world.state.services.is_empty() && world.state.tasks.is_empty() && world.state.secrets.is_empty());
        prop_assert_eq!(world.state.networks.len(), 1);
    }
}
