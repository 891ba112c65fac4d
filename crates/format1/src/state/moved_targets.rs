//! Finds the container ports that have moved between two revisions.

use std::collections::BTreeMap;

use crate::model::{EndpointPort, Protocol, ServiceSpec};

/// For each target of one revision's endpoints, the one that replaces it in another revision.
pub(crate) struct MovedTargets(BTreeMap<(u16, Protocol), u16>);

impl MovedTargets {
    /// Pairs the ports whose targets only one of the revisions has. A successor belongs to the same endpoint,
    /// and has the same number or name, unless both are its only port. A guess could lead to an unrelated listener.
    pub fn between(from: &ServiceSpec, to: &ServiceSpec) -> Self {
        let mut moved = BTreeMap::new();

        for old in from.endpoints.iter().filter(|it| it.needs_vip()) {
            let Some(new) = to.endpoint_named(old.name()) else { continue };
            let gained = Vec::from_iter(new.ports.iter().filter(|port| !has_target(from, port)));
            let is_only = old.ports.len() == 1 && new.ports.len() == 1;

            for port in old.ports.iter().filter(|port| !has_target(to, port)) {
                let is_like = |it: &EndpointPort| it.port == port.port || it.name.is_some() && it.name == port.name;
                let successor = gained.iter().find(|it| it.protocol == port.protocol && (is_only || is_like(it)));
                moved.extend(successor.map(|it| ((port.target, port.protocol), it.target)));
            }
        }
        Self(moved)
    }

    /// Returns a target that only `from` has, and that has no successor in `to`.
    pub fn unpaired(from: &ServiceSpec, to: &ServiceSpec) -> Option<u16> {
        let moved = Self::between(from, to);
        let mut ports = from.endpoints.iter().filter(|it| it.needs_vip()).flat_map(|it| &it.ports);
        ports.find(|port| !has_target(to, port) && moved.target_of(port) == port.target).map(|port| port.target)
    }

    /// Returns the target that `port` must have to reach the other revision.
    pub fn target_of(&self, port: &EndpointPort) -> u16 {
        self.0.get(&(port.target, port.protocol)).copied().unwrap_or(port.target)
    }
}

fn has_target(spec: &ServiceSpec, port: &EndpointPort) -> bool {
    spec.endpoints.iter().flat_map(|it| &it.ports).any(|it| it.target == port.target && it.protocol == port.protocol)
}
