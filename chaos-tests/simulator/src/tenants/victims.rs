//! The two stacks under attack, and what they rely on.

use std::time::Duration;

use manager::state::{Command, State};
use model::preview::PreviewSettings;
use model::{PortSpec, PublishMode, Service, ServiceMode, ServiceSpec, Stack, Task};
use testkit::Random;

use super::{ADMIN, NEIGHBOUR, SHARED, grants, ids, network, on, private_network, route, service, stack, submit};
use crate::event::Author;
use crate::shutdown::poll;
use crate::stacks::deployment;
use crate::world::World;

/// The names that their containers look up. The last two belong to no service.
pub const NAMES: [&str; 10] = [
    "db",
    "web",
    "tasks.db",
    "web.front",
    "wiki_db",
    "wiki_web",
    "shop_eu_db",
    "shop_eu_web",
    "cache",
    "smtp.example.com",
];
/// A port of the host, one that is granted but unused, and those of the services. The last is assigned by the leader.
pub const PORTS: [u16; 5] = [22, 7000, 8080, 9090, 30_000];
/// The hosts of the two routes, and one that is granted but unused.
pub const HOSTS: [&str; 3] = ["wiki.example.test", "eu.example.test", "next.example.test"];
/// Machines outside the cluster that the stacks connect to.
pub const OUTSIDE_SUBNET: &str = "198.51.100.0/24";
pub const SHARED_SUBNET: &str = "10.50.0.0/16";

const RELEASE_TIMEOUT: Duration = Duration::from_secs(600);

/// Returns the settings for the previews of the deployer's stack. Some expire between two requests.
pub fn preview_settings() -> PreviewSettings {
    PreviewSettings { domain: "preview.test".into(), ttl: Duration::from_secs(20), max: 3, ..Default::default() }
}

/// Returns the services of both stacks.
pub fn services(state: &State) -> impl Iterator<Item = &Service> {
    state.services.values().filter(|service| matches!(service.spec.owning_stack(), Some(ADMIN | NEIGHBOUR)))
}

/// Creates the shared network and the grants.
pub fn prepare(world: &mut World) -> Result<(), String> {
    let spec = Box::new(network(SHARED, Some(SHARED_SUBNET)));
    let shared = format!("network {SHARED}");
    let previews = format!("route *.{}", preview_settings().domain);
    let commands = vec![
        Command::CreateNetwork { spec, ids: ids(&mut world.random) },
        Command::ChangeGrants(grants(
            NEIGHBOUR,
            &[shared.as_str(), &previews, "port 7000", "route next.example.test"],
        )?),
    ];

    world.commit(Author::User, commands);
    Ok(())
}

/// Deploys both stacks with `image`, and waits until only that image serves.
pub fn release(world: &mut World, image: &str) -> Result<(), String> {
    let port = |published, mode| vec![PortSpec { published, target: 80, mode, ..PortSpec::default() }];

    let [mut web, mut db] = specs(ADMIN, HOSTS[0], image, &mut world.random);
    web.ports = port(Some(8080), PublishMode::Ingress);
    db.ports = port(Some(9090), PublishMode::Host);
    let command = deploy(stack(ADMIN, vec![web, db]), &mut world.random);
    world.commit(Author::User, vec![command]);

    let [mut web, db] = specs(NEIGHBOUR, HOSTS[1], image, &mut world.random);
    web.ports = port(None, PublishMode::Ingress);
    let previews = Some(preview_settings());
    let command = deploy(Stack { previews, ..stack(NEIGHBOUR, vec![web, db]) }, &mut world.random);
    submit(world, NEIGHBOUR, command).map_err(|refusal| format!("stack {NEIGHBOUR} cannot be deployed: {refusal}"))?;

    if services(world.state()).filter(|service| service.spec.container.image == image).count() != 4 {
        return Err(format!("stack {ADMIN} cannot be deployed"));
    }
    if !poll(world, RELEASE_TIMEOUT, |world| services(world.state()).all(|it| is_released(world.state(), it)))? {
        return Err(format!("the release of {image} has not finished"));
    }
    Ok(())
}

/// Returns a routed service on the shared network, and a private one.
fn specs(stack: &str, host: &str, image: &str, random: &mut Random) -> [ServiceSpec; 2] {
    let private = on(&private_network(stack));
    let mut web = service(stack, "web", vec![on(SHARED), private.clone()], random);
    web.mode = ServiceMode::Replicated { replicas: 2 };
    web.routes = vec![route(host)];

    let mut specs = [web, service(stack, "db", vec![private], random)];
    specs.iter_mut().for_each(|spec| spec.container.image = image.into());
    specs
}

fn deploy(stack: Stack, random: &mut Random) -> Command {
    Command::ApplyStack(Box::new(deployment(stack, ids(random))))
}

fn is_released(state: &State, service: &Service) -> bool {
    let serves = |task: &&Task| task.is_live() && task.status.is_serving() && task.spec_version == service.spec_version;
    state.tasks_of(service.id).filter(serves).count() == service.spec.mode.slots().unwrap_or(0) as usize
}
