//! Tells each node which of its volumes services are bound to, and which volumes are on other nodes (ADR 80).

use std::collections::{BTreeMap, BTreeSet};

use model::{ClusterVolume, NodeId, VolumeBinding, VolumeId};

use crate::state::State;

/// Returns all volume bindings of `node`.
pub(super) fn all_bindings(state: &State, node: NodeId) -> BTreeMap<String, VolumeBinding> {
    let copies = state.volumes.values().chain(state.volumes.all_abandoned());
    bindings(state, node, &copies.map(|copy| copy.name.clone()).collect())
}

/// Returns the bindings of `node` for the volumes `names`.
pub(super) fn bindings(state: &State, node: NodeId, names: &BTreeSet<String>) -> BTreeMap<String, VolumeBinding> {
    let all = names.iter().map(|name| (name.clone(), binding(state, node, name)));
    all.filter(|(_, binding)| *binding != VolumeBinding::default()).collect()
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
    let names = copy.users.iter().map(|user| &user.service);
    names.filter(|name| state.service_named(name).is_some_and(|service| !service.removing))
}

/// Returns the newest abandoned copy that a slot of `copy` has used.
fn predecessor(state: &State, copy: &ClusterVolume) -> Option<VolumeId> {
    let lost = state.volumes.all_abandoned().filter(|it| it.name == copy.name && !it.users.is_disjoint(&copy.users));
    lost.filter_map(|it| it.id).reduce(|one, other| if other.supersedes(one) { other } else { one })
}
