//! Lists for each node which of its volumes services are bound to, and which volumes are on other nodes.

use std::collections::{BTreeMap, BTreeSet};

use model::{ClusterVolume, NodeId, VolumeBinding, VolumeId, global_volumes};

use crate::state::State;

/// Returns all volume bindings of `node`.
pub(super) fn all_bindings(state: &State, node: NodeId) -> BTreeMap<String, VolumeBinding> {
    let copies = state.volumes.values().chain(state.volumes.all_abandoned());
    let names = copies.map(|copy| copy.name.clone()).chain(global_users(state, node).into_keys());
    bindings(state, node, &names.collect())
}

/// Returns the bindings of `node` for the volumes `names`.
pub(super) fn bindings(state: &State, node: NodeId, names: &BTreeSet<String>) -> BTreeMap<String, VolumeBinding> {
    if names.is_empty() {
        return BTreeMap::new();
    }

    let mut global = global_users(state, node);
    let all = names.iter().map(|name| {
        let mut binding = binding(state, node, name);
        binding.services.extend(global.remove(name).unwrap_or_default());
        (name.clone(), binding)
    });
    all.filter(|(_, binding)| *binding != VolumeBinding::default()).collect()
}

/// Returns the global services that mount each volume on `node`. They have no slots, so no record binds them to a copy.
pub(super) fn global_users(state: &State, node: NodeId) -> BTreeMap<String, BTreeSet<String>> {
    let mut users: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    let Some(node) = state.nodes.get(&node) else { return users };

    for service in state.services.values() {
        for name in global_volumes(service, node) {
            users.entry(name).or_default().insert(service.spec.name.clone());
        }
    }
    users
}

/// Describes one volume. It contains no ID of a copy that is in use on another node, which a worker could claim.
fn binding(state: &State, node: NodeId, name: &str) -> VolumeBinding {
    let is_used = |copy: &&ClusterVolume| services(state, copy).next().is_some();
    let own = state.volumes.get(name, node);
    let abandoned = state.volumes.abandoned(name, node).and_then(|copy| copy.id);
    let abandoned = abandoned.filter(|id| own.is_none_or(|own| own.id != Some(*id)));

    let Some(own) = own.filter(is_used) else {
        let elsewhere = state.volumes.named(name).find(is_used).map(|copy| copy.hostname.clone());
        return VolumeBinding { abandoned, elsewhere, ..VolumeBinding::default() };
    };
    VolumeBinding {
        services: services(state, own).cloned().collect(),
        id: own.id,
        replaces: predecessor(state, own),
        abandoned,
        elsewhere: None,
    }
}

fn services<'a>(state: &'a State, copy: &'a ClusterVolume) -> impl Iterator<Item = &'a String> {
    let names = state.volume_users(copy).map(|user| &user.service);
    names.filter(|name| state.service_named(name).is_some_and(|service| !service.removing))
}

/// Returns the newest abandoned copy that a slot of `copy` has used.
fn predecessor(state: &State, copy: &ClusterVolume) -> Option<VolumeId> {
    let lost = state.volumes.all_abandoned().filter(|it| it.name == copy.name && !it.users.is_disjoint(&copy.users));
    lost.filter_map(|it| it.id).reduce(|one, other| if other.supersedes(one) { other } else { one })
}

#[cfg(test)]
mod tests {
    use model::{Mount, MountSource, ServiceMode, ServiceSpec, VolumeSpec};

    use super::*;
    use crate::nodes::assignment::AffectedNodes;
    use crate::test_fixture::{TestCluster, node, rolling, stack};

    fn mount(name: &str) -> Mount {
        let source =
            MountSource::Volume { name: Some(name.into()), no_copy: false, subpath: None, spec: VolumeSpec::default() };
        Mount { target: "/data".into(), read_only: false, source }
    }

    #[test]
    fn global_service_binds_the_volumes_of_both_revisions() {
        let bound = |world: &TestCluster| Vec::from_iter(all_bindings(&world.state, node(1)).into_keys());
        let mut world = TestCluster::new(1);
        let mut db = ServiceSpec { mode: ServiceMode::Global, ..rolling("db", |_| ()) };
        db.container.mounts = vec![mount("data")];
        world.up(stack([db])).unwrap();
        assert!(all_bindings(&world.state, node(1))["data"].services.contains("shop-db"), "no task is needed");

        world.finish();
        world.update("db", |spec| spec.container.mounts = vec![mount("{{.Service.Name}}")]);
        assert_eq!(bound(&world), ["data", "shop-db"]);

        let before = world.state.clone();
        world.finish();
        assert_eq!(bound(&world), ["shop-db"]);
        assert!(AffectedNodes::between(&before, &world.state).changes.volumes.contains("data"));
    }
}
