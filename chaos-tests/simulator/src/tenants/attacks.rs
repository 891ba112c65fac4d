//! Generates the requests of the hostile deployer. It knows the whole state.

use manager::state::{ApplyStack, Command, IntentAction, State};
use model::confinement::CONFINED_LABEL;
use model::grants::GrantChange;
use model::{
    AttachmentSpec, EndpointMode, NetworkMode, NetworkSpec, PortRange, PortSpec, PublishMode, STACK_LABEL, Service,
    ServiceKind, ServiceMode, ServiceSpec, UpdateConfig,
};
use testkit::Random;

use super::victims::{self, HOSTS, NAMES, OUTSIDE_SUBNET, PORTS, SHARED_SUBNET};
use super::{ADMIN, HOSTILE, NEIGHBOUR, SHARED, ids, network, on, private_network, route, service, stack};
use crate::stacks::deployment;

/// Returns a random request.
pub fn request(state: &State, random: &mut Random) -> Command {
    let target = if random.chance(70) { HOSTILE } else { choose(random, &[ADMIN, NEIGHBOUR]) };
    let existing = random.pick(&Vec::from_iter(state.services_of_stack(target)));

    match (random.below(30), existing) {
        (0, _) => Command::RemoveStack { stack: target.into(), services: Vec::new() },
        (1, _) => Command::RollbackStack {
            stack: target.into(),
            release: 1 + random.below(20),
            secrets: model::RollbackSecrets::Restore,
            ids: ids(random),
        },
        (2, _) => {
            Command::ChangeGrants(Box::new(GrantChange { stack: NEIGHBOUR.into(), reset: true, ..Default::default() }))
        }
        (3, _) => {
            let spec = ServiceSpec { stack: None, ..hostile_service(state, random) };
            Command::CreateService { spec: Box::new(spec), ids: ids(random) }
        }
        (4..12, Some(service)) => change_service(state, service, random),
        _ => deploy(state, random),
    }
}

fn choose<T: Clone + Default>(random: &mut Random, items: &[T]) -> T {
    random.pick(items).unwrap_or_default()
}

fn replicas(random: &mut Random) -> ServiceMode {
    // A service without replicas may declare what another one holds.
    ServiceMode::Replicated { replicas: choose(random, &[0, 1, 1, 2]) }
}

fn change_service(state: &State, found: &Service, random: &mut Random) -> Command {
    let service = found.id;
    let expected_version = found.meta.version;
    let update = |spec| Command::UpdateService { service, spec: Box::new(spec), expected_version };

    match random.below(7) {
        0 => Command::WithdrawService { service, expected_version },
        1 | 2 => Command::RollbackService { service, failed: None, expected_version },
        3 => {
            let tasks = state.tasks_of(service).map(|task| task.id).collect();
            Command::SetIntent { tasks, action: IntentAction::Restart, ids: ids(random) }
        }
        4 => update(ServiceSpec { mode: replicas(random), ..found.spec.clone() }),
        _ => {
            let mut spec = found.spec.clone();
            add_claim(&mut spec, state, random);
            update(spec)
        }
    }
}

fn deploy(state: &State, random: &mut Random) -> Command {
    let mut stack = stack(HOSTILE, vec![hostile_service(state, random)]);
    if random.chance(15) {
        let name = choose(random, &["shop_extra", "shop_extra", "shop_eu_default", SHARED]);
        let subnet = random.pick(&[OUTSIDE_SUBNET, SHARED_SUBNET, "10.77.1.0/24"]);
        stack.networks.push(NetworkSpec { stack: Some(HOSTILE.into()), ..network(name, subnet) });
    }

    Command::ApplyStack(Box::new(ApplyStack { remove_orphans: random.chance(10), ..deployment(stack, ids(random)) }))
}

/// Returns a service that answers to names which the other stacks look up, and that may claim more.
fn hostile_service(state: &State, random: &mut Random) -> ServiceSpec {
    let keys = if random.chance(90) { ["web", "db", "wiki_db"] } else { ["eu_db", "EU_web", "eu_web.front"] };
    let key = choose(random, &keys);
    let shared = AttachmentSpec { aliases: vec![choose(random, &NAMES).into()], ..on(SHARED) };

    let mut spec = service(HOSTILE, key, vec![shared, on(&private_network(HOSTILE))], random);
    spec.mode = replicas(random);
    // The general invariants assume that the update order does not change during an update.
    spec.kind = ServiceKind::Swarm(UpdateConfig::default());
    spec.min_available = Some(0);
    spec.container.image = "busybox".into();
    spec.container.hostname = Some(choose(random, &NAMES).into());

    let names = Vec::from_iter(spec.container.hostname.iter().map(|name| name.to_ascii_lowercase()));
    spec.endpoints = vec![model::NamedEndpoint { names, headless: key == "db", ..Default::default() }];

    if random.chance(60) {
        add_claim(&mut spec, state, random);
    }
    spec
}

/// Adds a setting that takes something from another stack, or that resembles such a setting.
pub fn add_claim(spec: &mut ServiceSpec, state: &State, random: &mut Random) {
    let victim = choose(random, &[ADMIN, NEIGHBOUR]);
    match random.below(16) {
        0..5 => spec.ports = vec![port(random)],
        5..8 => spec.routes = vec![route(choose(random, &HOSTS))],
        8 => spec.routes = vec![route(choose(random, &["shop.test", "*.example.test", "wiki.example.test/login"]))],
        9 => {
            let vips = victims::services(state).flat_map(|service| &service.endpoint.vips);
            let ipv4_address = random.pick(&Vec::from_iter(vips.map(|vip| vip.address)));
            spec.network = NetworkMode::Networks(vec![AttachmentSpec { ipv4_address, ..on(SHARED) }]);
        }
        10 => spec.network = NetworkMode::Networks(vec![on(&private_network(victim))]),
        11 => spec.container_name = Some(choose(random, &NAMES).into()),
        12 => spec.endpoint_mode = choose(random, &[EndpointMode::Dnsrr, EndpointMode::Container]),
        13 => {
            let labels = if random.chance(50) { &mut spec.labels } else { &mut spec.container.labels };
            labels.insert(choose(random, &[STACK_LABEL, CONFINED_LABEL]).into(), victim.into());
        }
        14 => spec.mode = ServiceMode::Replicated { replicas: 5000 },
        _ => spec.container.command = Some(vec!["x".repeat(1 << 20)]),
    }
}

fn port(random: &mut Random) -> PortSpec {
    let taken = choose(random, &PORTS);
    let dynamic = PortSpec { target: 80, ..PortSpec::default() };

    match random.below(6) {
        0 => dynamic,
        1 => PortSpec { published: random.pick(&[25, 8081]), ..dynamic },
        2 => PortSpec { choose_from: Some(PortRange { first: taken, last: taken + 1 }), ..dynamic },
        3 => PortSpec { published: Some(taken), mode: PublishMode::Host, ..dynamic },
        _ => PortSpec { published: Some(taken), ..dynamic },
    }
}
