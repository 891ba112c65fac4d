//! Drops leftover objects from an import, so that they neither fail validation nor change the import's ID between two
//! attempts.

use std::collections::BTreeSet;

use model::{Attribute, LocalState, ServiceSpec};

use crate::state::BRIDGE;

/// Drops services that are being removed, objects of stacks without services, and earlier versions that refer to a
/// network, secret or config that no longer exists.
pub(super) fn prune(projects: &mut LocalState) {
    projects.services.retain(|service| !service.removing);
    let stacks: BTreeSet<String> = projects.stacks().into_iter().map(str::to_owned).collect();
    let LocalState { networks, secrets, configs, services, tasks: _, firewall: _, releases } = projects;
    let is_current = |stack: &Option<String>| stack.as_ref().is_none_or(|stack| stacks.contains(stack));
    networks.retain(|network| is_current(&network.spec.stack));
    secrets.retain(|secret| is_current(&secret.spec.stack));
    configs.retain(|config| is_current(&config.spec.stack));

    let networks: BTreeSet<&str> = networks.iter().map(|it| it.spec.name.as_str()).chain([BRIDGE]).collect();
    let secrets: BTreeSet<&str> = secrets.iter().filter(|it| !it.superseded).map(|it| it.spec.name.as_str()).collect();
    let configs: BTreeSet<&str> = configs.iter().filter(|it| !it.superseded).map(|it| it.spec.name.as_str()).collect();
    let is_complete = |spec: &ServiceSpec| {
        spec.network.attachments().iter().all(|on| on.local || networks.contains(on.network.as_str()))
            && spec.container.secrets.iter().all(|file| secrets.contains(file.secret.as_str()))
            && spec.route_secrets().all(|name| secrets.contains(name.as_str()))
            && spec.container.configs.iter().all(|file| configs.contains(file.config.as_str()))
    };
    for service in services {
        service.previous = service.previous.take().filter(|previous| is_complete(&previous.spec));
        remove_node_id_constraints(&mut service.spec);
        service.previous.iter_mut().for_each(|previous| remove_node_id_constraints(&mut previous.spec));
    }
    releases.retain(|release| stacks.contains(&release.stack) && release.services.iter().all(is_complete));
    releases.iter_mut().flat_map(|release| &mut release.services).for_each(remove_node_id_constraints);
}

/// Removes `node.id` constraints. The node gets a new ID when it joins, and its services are pinned to it anyway.
fn remove_node_id_constraints(spec: &mut ServiceSpec) {
    spec.placement.constraints.retain(|constraint| constraint.attribute != Attribute::Id);
}
