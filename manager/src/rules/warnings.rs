//! Warns about what a change of services or nodes means for data and releases. Pure.

use imbl::ordmap::DiffItem;

use crate::routes::warnings::{dropped_auth_route, missing_auth_service, swapped_routes};
use crate::services::warnings::{
    forced_stop_first, kept_reservation, no_granted_node, no_supported_node, stop_first_for_anonymous_volume,
    unmet_anti_affinity, unreachable_ports,
};
use crate::state::{ServiceProperty, State};
use crate::volumes::warnings::{
    dropped_volume_policies, failover_lease, foreign_writer, missing_leases, of_nodes, stale_standbys,
};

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

    let mut retired = after.services_with(ServiceProperty::Retiring);
    warnings.extend(retired.find_map(|service| kept_reservation(before, service)));
    warnings.extend(missing_leases(before, after));
    warnings.extend(of_nodes(before, after));
    warnings
}

#[cfg(test)]
mod tests {
    use model::{Mount, MountSource, SHARED_VOLUME_LABEL, ServiceSpec, TaskState, UpdateOrder, VolumeSpec};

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
