//! Finds what prevents a migration on the host or in Orca. Pure.

use std::collections::BTreeSet;

use docker_types::convert::human::size;
use serde_json::Value;

use super::selection::Selection;
use super::{Facts, Handover, Plan, restrictions, subnets};
use crate::document::{Container, Inventory, MIGRATED, Port, is_migrated, items, name, text};

pub fn find(facts: &Facts<'_>, selection: &Selection<'_>, plan: &Plan) -> Vec<String> {
    let mut found = BTreeSet::new();
    if items(&facts.docker.info["SecurityOptions"]).any(|it| matches!(text(it), "name=userns" | "name=rootless")) {
        found.insert(
            "Docker remaps users, so its files have other owners than Orca needs: follow \"Move by hand\" in the migration guide.".to_owned(),
        );
    }
    if plan.bytes > facts.disks.free {
        found.insert(format!(
            "The copies need at least {}, but {} has {} free: make room, or remove the images that you do not need.",
            size(plan.bytes),
            facts.orca.root().display(),
            size(facts.disks.free)
        ));
    }

    for own in facts.orca.containers.iter().filter(|it| !is_leftover(it)) {
        if plan.needs_restart && own.is_up() && own.is_on("bridge") {
            found.insert(format!("Orca's default network needs another subnet: stop Orca's container {}.", own.name()));
        }
        found.extend(selection.containers.iter().filter_map(|container| clash(container, own)));
        for volume in selection.volumes.iter().copied().map(name).filter(|volume| facts.orca.uses_volume(own, volume)) {
            found
                .insert(format!("Orca's container {} uses a volume named {volume}: remove the container.", own.name()));
        }
    }

    if restrictions(facts.docker).iter().any(|(key, _)| *key == "icc") {
        for linked in selection.containers.iter().filter(|it| it.is_on("bridge") && it.host()["Links"][0].is_string()) {
            found.insert(format!(
                "Container {} has links, which open no ports in Orca if icc is off: recreate it without them, on a network that it shares with its peers.",
                linked.name()
            ));
        }
    }

    found.extend(taken_names(facts.orca, selection));
    let staying = facts.orca.networks.iter().filter(|it| !is_migrated(it) && name(it) != "bridge");
    found.extend(taken_subnets("Orca", staying, &plan.handovers));
    found.into_iter().collect()
}

/// Returns whether Docker has taken the subnet of Orca's default network, and that affects the migration.
pub fn is_default_subnet_taken(facts: &Facts<'_>, selection: &Selection<'_>, plan: &Plan) -> bool {
    let own: Vec<_> = facts.orca.networks.iter().filter(|it| name(it) == "bridge").flat_map(subnets).collect();
    let is_used = selection.containers.iter().any(|it| it.is_on("bridge"));
    let bridges = facts.docker.networks.iter().filter(|it| is_used && it["Driver"] == "bridge");
    let mut taken = bridges.chain(plan.handovers.iter().map(|it| &it.network)).flat_map(subnets);
    taken.any(|subnet| own.iter().any(|it| it.overlaps(&subnet)))
}

/// Returns whether an earlier attempt has created the container, and it has never run.
fn is_leftover(container: &Container) -> bool {
    container.label(MIGRATED).is_some() && container.0["State"]["Status"] == "created"
}

fn clash(container: &Container, own: &Container) -> Option<String> {
    let title = own.name();
    if let Some(project) = own.project().filter(|_| own.project() == container.project()) {
        return Some(format!("Orca already has a project {project}: run `orca compose -p {project} down`."));
    }
    if title == container.name() || own.label(MIGRATED).is_some() {
        return Some(format!("Orca already has a container {title}: remove it."));
    }

    let held = own.ports();
    let Port { number, protocol, .. } =
        container.ports().into_iter().find(|new| held.iter().any(|old| old.overlaps(new)))?;
    Some(format!(
        "Orca's container {title} has port {number}/{protocol}, which {} needs: stop one of them.",
        container.name()
    ))
}

fn taken_names(orca: &Inventory, selection: &Selection<'_>) -> Vec<String> {
    let mut found = Vec::new();
    for (kind, moved, existing) in
        [("volume", &selection.volumes, &orca.volumes), ("network", &selection.networks, &orca.networks)]
    {
        let taken = existing.iter().filter(|own| {
            // Both daemons list the volumes of a plugin.
            let has_plugin = kind == "volume" && own["Driver"].as_str().is_some_and(|driver| driver != "local");
            let mut namesakes = moved.iter().filter(|it| name(it) == name(own));
            !is_migrated(own) && namesakes.any(|it| !has_plugin || it["Driver"] != own["Driver"])
        });
        found.extend(
            taken.map(|own| format!("Orca already has a {kind} {}: remove it from Orca or Docker.", name(own))),
        );
    }
    found
}

/// Returns a blocker for each network that stays in `engine`, and overlaps one that changes its daemon.
pub fn taken_subnets<'a>(
    engine: &str,
    staying: impl Iterator<Item = &'a Value>,
    handovers: &[Handover],
) -> Vec<String> {
    let wanted: Vec<_> = handovers.iter().flat_map(|handover| subnets(&handover.network)).collect();
    let mut found = Vec::new();
    for network in staying {
        let title = name(network);
        for subnet in wanted.iter().filter(|it| subnets(network).iter().any(|own| own.overlaps(it))) {
            found.push(format!("{engine}'s network {title} overlaps {subnet}: remove it, or give it another subnet."));
        }
    }
    found
}
