//! A service behind an HTTPS route gets new certificates, new CA files or both, and is rolled back in between.

use std::collections::BTreeSet;
use std::time::Duration;

use manager::state::{Command, IdSource, State};
use model::{
    AttachmentSpec, ContainerSpec, FailureAction, NetworkMode, NetworkSpec, RollbackSecrets, SecretData, SecretSpec,
    Service, ServiceKind, ServiceMode, ServiceSpec, Stack, StackMember, TaskId, UpdateConfig, UpdateOrder,
};
use testkit::Random;

use crate::RunConfig;
use crate::event::Author;
use crate::mutant::Mutant;
use crate::rollout::converge;
use crate::stacks::{deployment, is_issued_by};
use crate::world::World;
use crate::world::invariants::{Invariant, Observation};

const STACK: &str = "shop";
const NAME: &str = "shop_web";
const NETWORK: &str = "shop_default";
const CA_SECRET: &str = "ca";
const HOST: &str = "a.test";
/// Each name is also valid Base64, and so the content of its certificate.
const CAS: [&str; 3] = ["cone", "ctwo", "csix"];
const CHANGES: u128 = 12;

/// Runs the scenario.
///
/// # Errors
/// Returns the violated invariant.
pub fn run(seed: u64, mutant: Option<Mutant>) -> Result<(), String> {
    let mut world = World::new(RunConfig { seed, nodes: Some(2), mutant });
    world.disable_chaos();
    world.run_until(Duration::from_secs(1));

    let mut random = Random::new(seed);
    succeed(&mut world, CAS[0], &mut random)?;
    world.invariants.push(Box::new(StaysTrusted::default()));

    for number in 1..=CHANGES {
        let command = next_change(world.state(), &mut random, IdSource::new(number));
        world.commit(Author::User, vec![command]);

        // Some changes interrupt the update that the last one has started.
        let pause = if random.chance(40) { random.millis(1, 1000) } else { random.millis(1000, 40_000) };
        world.run_until(world.now() + pause);
    }
    succeed(&mut world, CAS[2], &mut random)
}

/// Deploys a matching certificate and CA. Afterwards, the nodes must trust no other CA.
fn succeed(world: &mut World, ca: &str, random: &mut Random) -> Result<(), String> {
    let ids = IdSource::new(random.next_u128());
    world.commit(Author::User, vec![deploy(ca, &[ca], random, ids)]);

    converge(world, |world| {
        let is_served = |web: &Service| {
            let mut tasks = world.state().tasks_of(web.id).filter(|task| task.is_live());
            !web.has_new_target() && web.has_started() && tasks.all(|task| task.status.is_serving())
        };
        if !world.state().service_named(NAME).is_some_and(is_served) {
            return Some("the release has not converged".into());
        }

        let files = Vec::from_iter((0..world.nodes.len()).filter_map(|node| sent_file(world, node)));
        let stale = CAS.into_iter().find(|other| *other != ca && files.iter().any(|file| file.contains(other)));
        stale.map(|other| format!("the replaced CA {other} is still trusted"))
    })
}

fn next_change(state: &State, random: &mut Random, ids: IdSource) -> Command {
    let issuer = random.pick(&CAS).unwrap_or_default();
    let other = random.pick(&CAS).unwrap_or_default();

    match (state.service_named(NAME), random.below(7)) {
        (Some(web), 0) => {
            Command::RollbackService { service: web.id, failed: None, expected_version: web.meta.version }
        }
        (_, 1) => Command::RollbackStack {
            stack: STACK.into(),
            release: random.below(4),
            secrets: RollbackSecrets::Restore,
            ids,
        },
        (_, 2 | 3) => deploy(issuer, &[other], random, ids),
        (_, 4) => deploy(issuer, &[other, issuer], random, ids),
        _ => deploy(issuer, &[issuer], random, ids),
    }
}

/// Returns the deployment of an image whose certificate is from `issuer`, with a `backend_ca` that has the `cas`.
fn deploy(issuer: &str, cas: &[&str], random: &mut Random, ids: IdSource) -> Command {
    let failure_action = if random.chance(50) { FailureAction::Rollback } else { FailureAction::Pause };
    Command::ApplyStack(Box::new(deployment(stack(issuer, cas, failure_action), ids)))
}

fn stack(issuer: &str, cas: &[&str], failure_action: FailureAction) -> Stack {
    let update = UpdateConfig {
        order: UpdateOrder::StartFirst,
        failure_action,
        monitor: Duration::from_secs(1),
        progress_deadline: Duration::from_secs(20),
        ..UpdateConfig::default()
    };
    let route = format!("host={HOST},tls=off,target=443,protocol=https,backend-ca={CA_SECRET},backend-name=web");
    let web = ServiceSpec {
        name: NAME.into(),
        stack: Some(StackMember { stack: STACK.into(), key: "web".into() }),
        mode: ServiceMode::Replicated { replicas: 3 },
        container: ContainerSpec { image: format!("image:{issuer}"), ..ContainerSpec::default() },
        network: NetworkMode::Networks(vec![AttachmentSpec { network: NETWORK.into(), ..AttachmentSpec::default() }]),
        routes: route.parse().into_iter().collect(),
        kind: ServiceKind::Swarm(update),
        rollback: Some(UpdateConfig { failure_action: FailureAction::Pause, ..update }),
        ..ServiceSpec::default()
    };

    let pem = |ca: &&str| format!("-----BEGIN CERTIFICATE-----\n{ca}\n-----END CERTIFICATE-----\n");
    let secret = SecretSpec {
        name: CA_SECRET.into(),
        labels: Default::default(),
        stack: Some(STACK.into()),
        data: SecretData::new(String::from_iter(cas.iter().map(pem)).into_bytes()),
        template: false,
    };

    let networks = vec![NetworkSpec { name: NETWORK.into(), stack: Some(STACK.into()), ..NetworkSpec::default() }];
    Stack { name: STACK.into(), services: vec![web], secrets: vec![secret], networks, ..Stack::default() }
}

/// Returns the CAs with which the leader has configured the route on the node's proxy.
fn sent_file(world: &World, node: usize) -> Option<String> {
    let sent = &world.manager.sessions.get(&node)?.sent;
    let route = sent.endpoints.values().flat_map(|endpoint| &endpoint.routes).find(|route| route.host == HOST)?;
    let file = sent.hosts.get(HOST)?.public_files.get(route.options.backend_ca.as_ref()?)?;
    Some(String::from_utf8_lossy(file.reveal()).into_owned())
}

/// Every proxy accepts the certificate of every task that gets requests.
#[derive(Debug, Default)]
struct StaysTrusted(BTreeSet<TaskId>);

impl Invariant for StaysTrusted {
    fn check(&mut self, world: &World, observation: &Observation<'_>) -> Result<(), String> {
        let Observation::Dispatched(node) = *observation else { return Ok(()) };
        let Some((session, file)) = world.manager.sessions.get(&node).zip(sent_file(world, node)) else {
            return Ok(());
        };

        let backends = session.sent.endpoints.values().flat_map(|endpoint| &endpoint.backends);
        for task in backends.filter(|it| it.is_serving).filter_map(|it| world.state().tasks.get(&it.task)) {
            let is_new = self.0.insert(task.id);
            if !is_issued_by(&task.spec.container, &file) {
                let fault = if is_new { "serves with an untrusted certificate" } else { "has lost its CA" };
                return Err(format!("task {} {fault}", task.name));
            }
        }
        Ok(())
    }
}
