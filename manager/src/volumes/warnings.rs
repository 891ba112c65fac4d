//! Warns about what a change of services or nodes means for data and its standby copies.

use imbl::ordmap::DiffItem;
use model::{Availability, Mount, SHARED_VOLUME_LABEL, Service, ServiceSpec, Standby};

use crate::scheduling::scheduler::standby::check_standby_node;
use crate::state::State;

/// Returns the warnings for the standbys that a change of nodes has weakened.
pub fn of_nodes(before: &State, after: &State) -> Vec<String> {
    if after.standbys.is_empty() || before.nodes == after.nodes {
        return Vec::new();
    }

    let wanted = after.standbys.values().filter(|it| it.is_wanted());
    wanted
        .filter_map(|it| cancelled_failover(before, after, it).or_else(|| lost_standby_node(before, after, it)))
        .collect()
}

/// Warns if the source has left or was removed before its automatic failover began.
fn cancelled_failover(before: &State, after: &State, standby: &Standby) -> Option<String> {
    let source = before.nodes.get(&standby.source)?;
    let has_gone = after.nodes.get(&source.id).is_none_or(|node| after.has_left(node) && !before.has_left(source));
    let name = standby.volumes.keys().find(|name| after.volumes.get(name, source.id).is_some())?;
    let is_promoting = after.move_of_standby(standby).is_some_and(|it| it.promotion.is_some());

    (has_gone && standby.settings.is_automatic && !is_promoting).then(|| {
        format!(
            "volume {} will not fail over automatically, because node {} is no longer in the cluster: its services \
             stay down until you run `orca volume promote {name}`, or the machine joins again",
            standby.names(),
            source.name()
        )
    })
}

/// Warns if the last node that could hold a standby copy no longer can.
fn lost_standby_node(before: &State, after: &State, standby: &Standby) -> Option<String> {
    let has_standby_node = |state: &State| {
        // The volumes of a drained source take one of the suitable nodes.
        let is_drained = state.nodes.get(&standby.source).is_some_and(|it| it.spec.availability == Availability::Drain);
        let others = state.nodes.values().filter(|node| node.id != standby.source);
        others.filter(|node| check_standby_node(state, standby, node).is_ok()).nth(usize::from(is_drained)).is_some()
    };

    (!has_standby_node(after) && has_standby_node(before)).then(|| {
        format!(
            "no node is left for the standby copy of volume {}, so it cannot fail over: add a node on which its \
             services can run, or make one active",
            standby.names()
        )
    })
}

/// Warns about the backups and standby copies that a change turns off, which is easy to miss in a rollback or a rename.
pub(crate) fn dropped_volume_policies(old: &ServiceSpec, new: &ServiceSpec) -> Vec<String> {
    let mut warnings = Vec::new();
    for (volume, before) in &old.volume_policies {
        let after = new.volume_policies.get(volume);
        if before.backup.is_some() && after.is_none_or(|it| it.backup.is_none()) {
            warnings.push(format!("service {} no longer schedules backups of volume {volume}", new.name));
        }
        if before.standby.is_some() && after.is_none_or(|it| it.standby.is_none()) {
            warnings.push(format!("service {} no longer keeps a standby copy of volume {volume}", new.name));
        }
    }
    warnings
}

/// Warns about standby copies that become stale before their next transfer.
pub(crate) fn stale_standbys(spec: &ServiceSpec) -> impl Iterator<Item = String> {
    let policies = spec.volume_policies.iter();
    policies.filter(|(_, policy)| policy.standby.is_some_and(|it| it.loss_limit() <= it.interval)).map(|(name, _)| {
        format!(
            "the standby copy of volume {name} becomes stale between transfers, and a stale copy is not promoted \
             automatically; set max_loss to at least twice the interval"
        )
    })
}

/// Warns that `failover: auto` makes a service depend on the managers.
pub(crate) fn failover_lease(state: &State, service: &Service) -> Option<String> {
    let name = &service.spec.name;
    if !state.needs_failover_lease(service, service.spec.mounts()) {
        return None;
    }

    Some(format!(
        "service {name} writes to a volume with `failover: auto`, so it stops whenever its node cannot reach a leader, \
         and a failover loses its latest writes"
    ))
}

/// Names the services that prevent an automatic failover. They may be unchanged, and only share volumes with a service
/// that has changed.
pub(crate) fn missing_leases(before: &State, after: &State) -> Vec<String> {
    let changed = before.services.diff(&after.services).find_map(|change| match change {
        DiffItem::Add(_, new) | DiffItem::Update { new: (_, new), .. } => failover_lease(after, new).map(|_| new),
        DiffItem::Remove(..) => None,
    });
    let Some(changed) = changed else { return Vec::new() };

    // A deployer must not learn the services of other stacks.
    let is_visible =
        |it: &Service| changed.confined_to().is_none() || it.spec.owning_stack() == changed.spec.owning_stack();
    let describe = |service: &Service| {
        format!(
            "automatic failover will not work until you run `orca service update --force {}`: that service shares \
             volumes that fail over, and its running tasks have no lease",
            service.spec.name
        )
    };
    after.services.values().filter(|it| is_visible(it) && lacks_lease(after, it)).map(describe).collect()
}

/// Returns whether a service keeps a task that was assigned before it needed a lease.
fn lacks_lease(state: &State, service: &Service) -> bool {
    let mut kept = state.tasks_of(service.id).filter(|it| it.is_live() && it.spec_version == service.spec_version);
    !service.removing
        && !service.retiring
        && !service.spec.mode.is_job()
        && kept.any(|task| !task.volumes.is_empty() && task.fencing_token.is_none())
        && state.needs_failover_lease(service, service.spec.mounts())
}

/// Warns if a swarm service of another stack writes to one of the service's local volumes.
pub(crate) fn foreign_writer(state: &State, spec: &ServiceSpec) -> Option<String> {
    written_volumes(spec).find_map(|volume| {
        let others = state.services_sharing(volume).filter(|other| !other.removing).map(|other| &other.spec);
        let mut foreign = others.filter(|other| other.owning_stack() != spec.owning_stack());
        let writer = foreign.find(|other| other.name != spec.name && written_volumes(other).any(|it| it == volume))?;
        Some(format!(
            "service {} writes to volume {volume} together with service {}; if that is safe, give either of them the \
             label {SHARED_VOLUME_LABEL}=true",
            spec.name, writer.name
        ))
    })
}

fn written_volumes(spec: &ServiceSpec) -> impl Iterator<Item = &str> {
    let writes = spec.has_exclusive_storage() && spec.max_slots() != Some(0);
    spec.mounts().filter(move |_| writes).filter_map(Mount::exclusive_volume)
}
