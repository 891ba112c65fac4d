//! Warns about what a change of services or nodes means for data (ADR 80) and releases (ADR 83). Pure.

mod routes;

use imbl::ordmap::DiffItem;
use model::{Availability, Mount, SHARED_VOLUME_LABEL, Service, ServiceSpec, Standby, UpdateOrder};

use self::routes::{dropped_auth_route, missing_auth_service, swapped_routes};
use crate::scheduler::anti_affinity::Neighbours;
use crate::scheduler::standby::check_holder;
use crate::state::State;

/// Returns the warnings for the services and nodes that were created or changed between two states.
pub fn between(before: &State, after: &State) -> Vec<String> {
    let mut warnings = Vec::new();
    for change in before.services.diff(&after.services) {
        if let DiffItem::Update { old: (_, old), new: (_, new) } = change {
            warnings.extend(dropped_auth_route(before, after, old, new));
        }

        match change {
            DiffItem::Add(_, new) => {
                warnings.extend(forced_stop_first(&new.spec));
                warnings.extend(unmet_anti_affinity(after, new));
                warnings.extend(failover_lease(after, new));
                warnings.extend(stale_standbys(&new.spec));
                warnings.extend(unreachable_ports(after, &new.spec));
                warnings.extend(no_supported_node(after, &new.spec).or_else(|| no_granted_node(after, new)));
                warnings.extend(foreign_writer(after, &new.spec));
            }
            DiffItem::Update { old: (_, old), new: (_, new) } if old.spec != new.spec => {
                warnings.extend(
                    forced_stop_first(&new.spec).filter(|it| Some(it) != forced_stop_first(&old.spec).as_ref()),
                );
                warnings.extend(failover_lease(after, new).filter(|_| failover_lease(before, old).is_none()));
                warnings.extend(stale_standbys(&new.spec));
                warnings.extend(stop_first_for_anonymous_volume(old, new));
                warnings.extend(unmet_anti_affinity(after, new));
                warnings.extend(dropped_volume_policies(&old.spec, &new.spec));
                if old.spec.routes != new.spec.routes {
                    warnings.extend(swapped_routes(before, after, new));
                }
                warnings.extend(missing_auth_service(after, old, new));
                warnings.extend(unreachable_ports(after, &new.spec));
                warnings.extend(no_supported_node(after, &new.spec).or_else(|| no_granted_node(after, new)));
                warnings
                    .extend(foreign_writer(after, &new.spec).filter(|_| foreign_writer(before, &old.spec).is_none()));
            }
            DiffItem::Update { .. } | DiffItem::Remove(..) => {}
        }
    }

    let mut retired = after.services.values().filter(|service| service.retiring);
    warnings.extend(retired.find_map(|service| kept_reservation(before, service)));
    warnings.extend(missing_leases(before, after));
    warnings.extend(of_nodes(before, after));
    warnings
}

/// Returns the warnings for the standbys that a change of nodes has weakened (ADR 119).
pub fn of_nodes(before: &State, after: &State) -> Vec<String> {
    if after.standbys.is_empty() || before.nodes == after.nodes {
        return Vec::new();
    }

    let wanted = after.standbys.values().filter(|it| it.is_wanted());
    wanted.filter_map(|it| cancelled_failover(before, after, it).or_else(|| lost_holder(before, after, it))).collect()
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
fn lost_holder(before: &State, after: &State, standby: &Standby) -> Option<String> {
    let has_holder = |state: &State| {
        // The volumes of a drained source take one of the suitable nodes.
        let is_drained = state.nodes.get(&standby.source).is_some_and(|it| it.spec.availability == Availability::Drain);
        let others = state.nodes.values().filter(|node| node.id != standby.source);
        others.filter(|node| check_holder(state, standby, node).is_ok()).nth(usize::from(is_drained)).is_some()
    };

    (!has_holder(after) && has_holder(before)).then(|| {
        format!(
            "no node is left for the standby copy of volume {}, so it cannot fail over: add a node on which its \
             services can run, or make one active",
            standby.names()
        )
    })
}

/// Warns about the backups and standby copies that a change turns off, which is easy to miss in a rollback or a rename.
fn dropped_volume_policies(old: &ServiceSpec, new: &ServiceSpec) -> Vec<String> {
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
fn stale_standbys(spec: &ServiceSpec) -> impl Iterator<Item = String> {
    let policies = spec.volume_policies.iter();
    policies.filter(|(_, policy)| policy.standby.is_some_and(|it| it.loss_limit() <= it.interval)).map(|(name, _)| {
        format!(
            "the standby copy of volume {name} becomes stale between transfers, and a stale copy is not promoted \
             automatically; set max_loss to at least twice the interval"
        )
    })
}

/// Warns that `failover: auto` makes a service depend on the managers (ADR 119).
fn failover_lease(state: &State, service: &Service) -> Option<String> {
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
fn missing_leases(before: &State, after: &State) -> Vec<String> {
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

/// Warns if the host cannot forward the service's published ports to any of its networks.
fn unreachable_ports(state: &State, spec: &ServiceSpec) -> Option<String> {
    let attachments = spec.network.attachments();
    let network = &attachments.first()?.network;
    let bypasses_host = attachments.iter().all(|on| state.network_of(on).is_some_and(|it| it.spec.bypasses_host()));

    (bypasses_host && !spec.ports.is_empty()).then(|| {
        format!(
            "the published ports of service {} reach no task: on network {network}, clients connect to each task's \
             own address; to publish them, also attach the service to an overlay network",
            spec.name
        )
    })
}

/// Warns if an anti-affinity rule names no service, or a task breaks a required one.
fn unmet_anti_affinity(state: &State, service: &Service) -> Option<String> {
    let name = &service.spec.name;
    let rules = &service.spec.placement.anti_affinity;
    if let Some(rule) = rules.iter().find(|rule| state.avoided_service(service, rule).is_none()) {
        return Some(format!("service {name} has anti-affinity with {}, but finds no such service", rule.service));
    }

    rules.iter().find(|rule| rule.is_required)?;
    let mut tasks = state.tasks_of(service.id).filter(|task| task.is_live()).peekable();
    let newest = model::Task { spec_version: service.spec_version, ..model::Task::clone(tasks.peek()?) };
    let neighbours = Neighbours::of(state, &newest);
    tasks.any(|task| neighbours.is_too_close(task)).then(|| {
        format!(
            "service {name} does not meet its anti-affinity rules yet: replicas move when another node suits them, \
             but those with volumes need `orca volume move --to NODE VOLUME`"
        )
    })
}

/// Warns if the image is for no node's platform. A global service would have no task to show that.
fn no_supported_node(state: &State, spec: &ServiceSpec) -> Option<String> {
    let platforms = spec.placement.platforms.join(", ");
    let has_node = platforms.is_empty() || state.nodes.values().any(|node| spec.placement.supports_platform(node));
    (!has_node).then(|| {
        format!("no node can run service {}: its image is only for {platforms}; build it for your nodes", spec.name)
    })
}

/// Warns if the node grant of the service's stack leaves it no node.
fn no_granted_node(state: &State, service: &Service) -> Option<String> {
    let grant = service.describe_node_grant()?;
    let has_node = state.nodes.values().any(|node| service.may_run_on(node));
    (!has_node).then(|| format!("no node can run service {}: {grant}", service.spec.name))
}

/// Warns if a service has just been pruned, and keeps resources that the release may need.
fn kept_reservation(before: &State, retiring: &Service) -> Option<String> {
    let name = &retiring.spec.name;
    let is_new = before.services.get(&retiring.id).is_some_and(|old| !old.retiring);
    (is_new && retiring.spec.reservations() != Default::default()).then(|| {
        format!(
            "service {name} keeps its reserved resources until the release has succeeded; if new tasks wait for them, \
             run `orca service rm {name}`"
        )
    })
}

/// Returns whether a service has routes or asks for start-first, and would get it without exclusive storage.
fn expects_start_first(spec: &ServiceSpec) -> bool {
    let Some(order) = spec.update_config().map(|config| config.order) else { return false };
    let asks = order == UpdateOrder::StartFirst || spec.rollback.is_some_and(|it| it.order == UpdateOrder::StartFirst);
    let is_default = order == UpdateOrder::Auto && !spec.routes.is_empty();

    // A service with an exclusive container always stops first, whatever its mounts and labels are.
    (asks || is_default) && !spec.at_max_scale().has_exclusive_container()
}

/// Warns if an update stops first only because of an anonymous volume, which the user's file may not show.
fn stop_first_for_anonymous_volume(old: &Service, new: &Service) -> Option<String> {
    let is_only_reason = new.has_exclusive_anonymous_volume() && !new.spec.has_exclusive_storage();
    (is_only_reason && old.spec_version != new.spec_version && expects_start_first(&new.spec)).then(|| {
        format!(
            "service {} uses stop-first instead of start-first, because its replicas keep an anonymous volume or an \
             image's VOLUME, so each is down while it is replaced; if those files need not last, mount a tmpfs or a \
             scratch volume there, and later updates start first",
            new.spec.name
        )
    })
}

/// Warns if exclusive storage makes a service update stop-first, although it has routes or asks for start-first.
fn forced_stop_first(spec: &ServiceSpec) -> Option<String> {
    let storage = spec.exclusive_storage().next().filter(|_| expects_start_first(spec))?;
    let (kind, owner) = if storage.contains('/') { ("host path", "service") } else { ("volume", "volume") };
    Some(format!(
        "service {} uses stop-first instead of start-first, because two containers would write to {kind} {storage}, \
         so each replica is down while it is replaced; if sharing is safe, give the {owner} the label \
         {SHARED_VOLUME_LABEL}=true",
        spec.name
    ))
}

/// Warns if a swarm service of another stack writes to one of the service's local volumes.
fn foreign_writer(state: &State, spec: &ServiceSpec) -> Option<String> {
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

#[cfg(test)]
mod tests {
    use model::{MountSource, TaskState, VolumeSpec};

    use super::*;
    use crate::test_fixture::{TestCluster, replicas, rolling, stack};

    #[test]
    fn start_first_falls_back_only_for_exclusive_storage() {
        for (kind, read_only, shared, expected) in [
            ("none", false, false, Some("stop-first instead")),
            ("none", true, false, None),
            ("none", false, true, None),
            ("tmpfs", false, false, None),
            ("nfs", false, false, Some("stop-first instead")),
        ] {
            let spec = VolumeSpec {
                labels: [(SHARED_VOLUME_LABEL.into(), shared.to_string())].into(),
                driver_opts: [("type".into(), kind.into())].into(),
                ..VolumeSpec::default()
            };
            let source = MountSource::Volume { name: Some("data".into()), no_copy: false, subpath: None, spec };
            let mut db = rolling("db", |update| update.order = UpdateOrder::StartFirst);
            db.container.mounts.push(Mount { target: "/data".into(), read_only, source });

            assert_eq!(db.has_exclusive_storage(), expected == Some("stop-first instead"));
            match expected {
                Some(text) => assert!(forced_stop_first(&db).unwrap().contains(text)),
                None => assert_eq!(forced_stop_first(&db), None),
            }
        }
    }

    #[test]
    fn singleton_never_overlaps() {
        let spec = VolumeSpec { driver_opts: [("type".into(), "nfs".into())].into(), ..VolumeSpec::default() };
        let source = MountSource::Volume { name: Some("data".into()), no_copy: false, subpath: None, spec };
        let mut db = rolling("db", |update| update.order = UpdateOrder::StartFirst);
        db.container.mounts.push(Mount { target: "/data".into(), read_only: false, source });
        assert!(forced_stop_first(&db).is_some());

        db.singleton = true;
        assert_eq!(forced_stop_first(&db), None);
    }

    #[test]
    fn routed_service_with_a_volume_is_warned_once() {
        let source = MountSource::Volume {
            name: Some("data".into()),
            no_copy: false,
            subpath: None,
            spec: VolumeSpec::default(),
        };
        let mut web = rolling("web", |update| update.order = UpdateOrder::Auto);
        web.container.mounts.push(Mount { target: "/data".into(), read_only: false, source });
        assert_eq!(forced_stop_first(&web), None);

        web.routes = vec!["a.test:80".parse().unwrap()];
        let mut world = TestCluster::new(1);
        for (image, expected) in [("one", 1), ("two", 0)] {
            let before = world.state.clone();
            web.container.image = image.into();
            world.up(stack([web.clone()])).unwrap();

            let warnings = between(&before, &world.state);
            assert_eq!(warnings.iter().filter(|it| it.contains(SHARED_VOLUME_LABEL)).count(), expected);
        }
    }

    #[test]
    fn swapped_routes_warn_once() {
        let routed = |key, route: &str| ServiceSpec { routes: vec![route.parse().unwrap()], ..rolling(key, |_| ()) };
        let mut world = TestCluster::new(1);
        world.up(stack([routed("api", "a.test:80"), routed("web", "b.test:80")])).unwrap();
        world.finish();

        let before = world.state.clone();
        world.up(stack([routed("api", "b.test:80"), routed("web", "a.test:80")])).unwrap();
        assert_eq!(between(&before, &world.state).iter().filter(|it| it.contains("swap the routes")).count(), 1);
    }

    #[test]
    fn max_loss_within_one_interval_warns() {
        let default = model::StandbyPolicy::default();
        for (max_loss, expected) in [(None, 0), (Some(default.interval), 1)] {
            let mut db = rolling("db", |_| ());
            db.volume_policies.entry("data".into()).or_default().standby =
                Some(model::StandbyPolicy { max_loss, ..default });
            assert_eq!(stale_standbys(&db).count(), expected);
        }
    }

    #[test]
    fn only_turning_backups_off_warns() {
        let plain = rolling("db", |_| ());
        let mut saved = plain.clone();
        saved.volume_policies.entry("data".into()).or_default().backup = Some(model::BackupPolicy::new("offsite"));

        assert_eq!(dropped_volume_policies(&saved, &plain).len(), 1);
        assert!(dropped_volume_policies(&saved, &saved).is_empty());
        assert!(dropped_volume_policies(&plain, &saved).is_empty());
    }

    #[test]
    fn anonymous_volume_explains_stop_first_when_tasks_are_replaced() {
        for (has_volume, image, count, expected) in
            [(true, Some("v2"), 1, 1), (true, None, 0, 0), (false, Some("v2"), 1, 0)]
        {
            let mut world = TestCluster::new(1);
            world.up(stack([rolling("db", |update| update.order = UpdateOrder::StartFirst)])).unwrap();
            world.finish();
            world.report(&world.task("db"), TaskState::Running, |status| status.has_anonymous_volume = has_volume);

            let before = world.state.clone();
            world.update("db", |spec| {
                spec.mode = replicas(count);
                if let Some(image) = image {
                    spec.container.image = image.into();
                }
            });
            assert_eq!(between(&before, &world.state).len(), expected);
        }
    }
}
