//! Decides what happens to orphans: the services that their stack no longer declares.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::model::{Mount, PortSpec, SHARED_VOLUME_LABEL, Service, ServiceSpec, Timestamp};

use super::conflicts::fixed_addresses;
use super::handover::can_hand_over;
use super::{ApplyError, Draft};
use crate::state::running::is_running_migration;
use crate::state::succession::has_same_process;
use crate::state::{ApplyStack, State};

/// Services that are created one by one within this time count as coming from the same stack file.
const DEPLOYMENT_SPAN: Duration = Duration::from_secs(60);

impl Draft<'_> {
    /// Retires the orphans of a stack that are pruned, and checks that the others can stay. `before` is the state
    /// before `specs` were applied.
    pub(super) fn settle_orphans(
        &mut self,
        before: &State,
        stack: &str,
        specs: &[ServiceSpec],
        is_pruned: impl Fn(&ServiceSpec) -> bool,
    ) -> Result<(), ApplyError> {
        let names = BTreeSet::from_iter(specs.iter().map(|spec| &spec.name));
        let members = self.state.services_of_stack(stack).filter(|service| !service.removing).cloned();
        let (declared, orphans): (Vec<_>, Vec<_>) = members.partition(|service| names.contains(&service.spec.name));

        let mut added = declared.iter().filter(|service| !before.services.contains_key(&service.id));
        let adds_migration = added.any(|service| self.state.is_one_off(service) && !service.is_scheduled());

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
                declared.iter().try_for_each(|service| check_one_writer(before, &orphan, service))?;
                continue;
            }

            // Nothing is served by a job, or by a service that has not started, and neither may start now.
            let retiring = orphan.spec.is_swarm()
                && !before.is_one_off(&orphan)
                && (orphan.has_started() || orphan.has_candidate())
                && specs.iter().any(ServiceSpec::is_swarm)
                && !declared.iter().any(|service| is_in_the_way(before, &orphan, &service.spec));
            let mut after = Service { retiring, removing: !retiring, ..orphan.clone() };
            let is_wanted = |held: &PortSpec| specs.iter().flat_map(|it| &it.ports).any(|it| can_hand_over(held, it));
            after.spec.ports.retain(|held| !retiring || !is_wanted(held));
            self.waive_handshakes(before, &after, &declared);
            if after != orphan {
                self.put_service(after);
            }
        }

        Ok(())
    }

    /// Lets the services that displace a working orphan serve without a first handshake. The orphan is gone by then, so
    /// a failure would only take their other routes down too.
    fn waive_handshakes(&mut self, before: &State, leaving: &Service, declared: &[Service]) {
        for new in declared.iter().filter(|new| new.awaits_first_handshake) {
            if before.has_serving_task(leaving) && displaces(before, &self.state, leaving, new) {
                self.amend_service(new.id, |service| service.awaits_first_handshake = false);
            }
        }
    }
}

/// Rejects the new services of a deployment that would write to the same files as the services that they replace.
pub(super) fn check_renames(before: &State, after: &State, apply: &ApplyStack) -> Result<(), ApplyError> {
    let declared = BTreeSet::from_iter(apply.stack.services.iter().map(|spec| &spec.name));
    let is_orphan = |old: &ServiceSpec| {
        !declared.contains(&old.name) && (old.is_swarm() || apply.orphans.iter().any(|key| key == old.key()))
    };

    let mut added = apply.stack.services.iter().filter(|spec| before.service_named(&spec.name).is_none());
    added.try_for_each(|spec| {
        check_no_twin(after, spec, |twin, storage| {
            if is_same_stack(&twin.spec, spec) {
                return is_orphan(&twin.spec);
            }
            // The whole stack may have been renamed, or may replace a Compose project.
            spec.is_swarm() && is_exclusive(spec, storage)
        })
    })
}

/// Rejects a service that is created on its own, and may be a renamed one. Docker's CLI neither says which services a
/// stack file has dropped, nor shows warnings.
pub(super) fn check_created_service(state: &State, spec: &ServiceSpec, now: Timestamp) -> Result<(), ApplyError> {
    check_no_twin(state, spec, |twin, storage| {
        let is_identical = has_same_process(&twin.spec.container, &spec.container);
        let is_established = now.since(twin.meta.created_at) > DEPLOYMENT_SPAN && !state.is_one_off(twin);
        (is_identical || is_established) && is_exclusive(spec, storage)
    })
}

fn is_same_stack(one: &ServiceSpec, other: &ServiceSpec) -> bool {
    one.stack.as_ref().map(|member| &member.stack) == other.stack.as_ref().map(|member| &member.stack)
}

fn is_exclusive(spec: &ServiceSpec, volume: &str) -> bool {
    spec.mounts().any(|mount| mount.exclusive_volume() == Some(volume))
}

fn check_no_twin(
    state: &State,
    spec: &ServiceSpec,
    is_dropped: impl Fn(&Service, &str) -> bool,
) -> Result<(), ApplyError> {
    let twin = state.twins_of(spec).find(|(twin, storage)| is_dropped(twin, storage));
    twin.map_or(Ok(()), |(twin, storage)| Err(second_writer(spec, storage, twin)))
}

fn second_writer(spec: &ServiceSpec, volume: &str, writer: &Service) -> ApplyError {
    let remedy = match (is_same_stack(spec, &writer.spec), spec.is_swarm()) {
        (true, true) => "add `--prune`",
        (true, false) => "add `--remove-orphans`",
        (false, _) => "remove that one first",
    };
    let reason = format!(
        "it would write to volume {volume} together with service {}. If it replaces that service, {remedy}. \
         Otherwise allow both writers with the label {SHARED_VOLUME_LABEL}=true",
        writer.spec.name
    );
    ApplyError::Invalid { kind: "service", name: spec.name.clone(), reason }
}

/// Rejects a service that starts to write a volume of an orphan, as after a rename. Compose projects are exempt,
/// because `up` may declare only some of their services.
fn check_one_writer(before: &State, orphan: &Service, service: &Service) -> Result<(), ApplyError> {
    let declared = before.service_named(&service.spec.name).filter(|it| !it.retiring);
    let known = declared.map(exclusive_volumes).unwrap_or_default();
    let added = &exclusive_volumes(service) - &known;
    let volume = (&added & &exclusive_volumes(orphan)).pop_first();
    volume.map_or(Ok(()), |volume| Err(second_writer(&service.spec, volume, orphan)))
}

/// Returns the volumes that a revision of a swarm service writes, and that are not marked as shared.
pub(super) fn exclusive_volumes(service: &Service) -> BTreeSet<&str> {
    let runs = service.may_have_containers() && service.spec.is_swarm();
    let writers =
        [&service.spec, service.serving_spec()].into_iter().filter(|spec| runs && spec.has_exclusive_volume());
    writers.flat_map(|spec| spec.mounts()).filter_map(Mount::exclusive_volume).collect()
}

/// Rejects the removal or replacement of a stack's running migration.
fn check_not_migrating(before: &State, orphan: &Service) -> Result<(), ApplyError> {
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

/// Returns whether a pruned orphan must stop before `new` starts. Both services are as in `after`.
pub(super) fn displaces(before: &State, after: &State, leaving: &Service, new: &Service) -> bool {
    let old = before.services.get(&leaving.id);
    old.is_some_and(|old| is_in_the_way(before, old, &new.spec)) || after.is_successor(new, leaving)
}

/// Returns whether `new` cannot even be prepared while the orphan runs.
fn is_in_the_way(before: &State, orphan: &Service, new: &ServiceSpec) -> bool {
    let proxy = before.proxy_ports();
    let blocks_proxy = |one: &ServiceSpec, other: &ServiceSpec| {
        let mut ports = one.ports.iter().filter_map(|port| port.published);
        !other.routes.is_empty() && ports.any(|port| [proxy.http, proxy.https].contains(&port))
    };

    [&orphan.spec, orphan.serving_spec()].into_iter().any(|old| {
        let mut ports = old.ports.iter().chain(&orphan.endpoint.ports);
        let has_port =
            ports.any(|held| new.ports.iter().any(|port| held.conflicts_with(port) && !can_hand_over(held, port)));
        let has_address = fixed_addresses(&old.network).any(|held| fixed_addresses(&new.network).any(|it| it == held));
        let has_name = old.container_name.is_some() && old.container_name == new.container_name;

        has_port || has_address || has_name || blocks_proxy(old, new) || blocks_proxy(new, old)
    })
}
