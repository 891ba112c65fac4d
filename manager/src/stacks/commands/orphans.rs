//! Decides what happens to orphans: the services that their stack no longer declares.

use std::collections::BTreeSet;

use model::{Service, ServiceSpec};

use crate::routes::traffic::can_hand_over;
use crate::services::commands::conflicts::fixed_addresses;
use crate::services::commands::second_copies::check_orphan;
use crate::services::commands::service_writes;
use crate::state::running::is_running_migration;
use crate::state::{ApplyError, Draft, State};

/// Retires the orphans of a stack that are pruned, and checks that the others can stay. `before` is the state
/// before `specs` were applied.
pub(super) fn settle_orphans(
    draft: &mut Draft,
    before: &State,
    stack: &str,
    specs: &[ServiceSpec],
    is_pruned: impl Fn(&ServiceSpec) -> bool,
) -> Result<(), ApplyError> {
    let names = BTreeSet::from_iter(specs.iter().map(|spec| &spec.name));
    let members = draft.state.services_of_stack(stack).filter(|service| !service.removing).cloned();
    let (declared, orphans): (Vec<_>, Vec<_>) = members.partition(|service| names.contains(&service.spec.name));

    let mut added = declared.iter().filter(|service| !before.services.contains_key(&service.id));
    let adds_migration = added.any(|service| draft.state.is_one_off(service) && !service.is_scheduled());

    for orphan in orphans {
        // The file still has a service that has become a sidecar or an init step, and it must not run twice.
        let has_joined = |spec: &ServiceSpec| {
            spec.is_swarm() == orphan.spec.is_swarm() && spec.group.member(orphan.spec.key()).is_some()
        };
        let prune = is_pruned(&orphan.spec) || specs.iter().any(has_joined);
        if prune || adds_migration {
            check_not_migrating(before, &orphan)?;
        }
        if !prune && !orphan.retiring {
            declared.iter().try_for_each(|service| check_orphan(before, &orphan, service))?;
            continue;
        }

        // Nothing is served by a job, or by a service that has not started, and neither may start now.
        let retiring = orphan.spec.is_swarm()
            && !before.is_one_off(&orphan)
            && (orphan.has_started() || orphan.has_new_target())
            && specs.iter().any(ServiceSpec::is_swarm)
            && !declared.iter().any(|service| is_in_the_way(before, &orphan, &service.spec));
        let after = Service { retiring, removing: !retiring, ..orphan.clone() };
        if after != orphan {
            service_writes::put_service(draft, after);
        }
    }

    Ok(())
}

/// Rejects the removal or replacement of a stack's running migration.
pub(super) fn check_not_migrating(before: &State, orphan: &Service) -> Result<(), ApplyError> {
    let is_guarded = orphan.spec.is_swarm() && !orphan.is_scheduled();
    if !is_guarded || !before.tasks_of(orphan.id).any(|task| is_running_migration(before, orphan, task)) {
        return Ok(());
    }

    let name = orphan.spec.name.clone();
    let reason = format!(
        "it is a running migration, which this release drops. Try again when it has ended, or cancel it with \
         `orca service rm {name}`"
    );
    Err(ApplyError::Invalid { kind: "service", name, reason })
}

/// Returns whether `new` cannot even be prepared while the orphan runs.
pub(super) fn is_in_the_way(before: &State, orphan: &Service, new: &ServiceSpec) -> bool {
    let proxy = before.proxy_ports();
    let blocks_proxy = |one: &ServiceSpec, other: &ServiceSpec| {
        let mut ports = one.ports.iter().filter_map(|port| port.published);
        !other.routes.is_empty() && ports.any(|port| [proxy.http, proxy.https].contains(&port))
    };

    [&orphan.spec, orphan.stable_spec()].into_iter().any(|old| {
        let mut ports = old.ports.iter().chain(&orphan.endpoint.ports);
        let has_port =
            ports.any(|held| new.ports.iter().any(|port| held.conflicts_with(port) && !can_hand_over(held, port)));
        let has_address = fixed_addresses(&old.network).any(|held| fixed_addresses(&new.network).any(|it| it == held));
        let has_name = old.container_name.is_some() && old.container_name == new.container_name;

        has_port || has_address || has_name || blocks_proxy(old, new) || blocks_proxy(new, old)
    })
}
