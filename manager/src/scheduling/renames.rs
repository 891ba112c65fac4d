//! Finds the service that a new one replaces, as after a rename. The two must never run together.

use std::collections::BTreeSet;

use model::{Mount, NetworkMode, Service, ServiceSpec, has_shared_label};

use crate::state::{ServiceProperty, State};

impl State {
    /// Returns whether the newest revision of `new` has yet to start, and claims something that `old` is giving up.
    pub fn replaces(&self, new: &Service, old: &Service) -> bool {
        let is_same_stack = old.spec.owning_stack() == new.spec.owning_stack();
        let is_leaving = old.removing || old.retiring && is_same_stack;
        if !is_leaving || !may_replace(new) || self.is_one_off(new) {
            return false;
        }

        // Ignore what the two services have already been sharing.
        let known = new.earlier_stable().map(|stable| claims(&stable.spec)).unwrap_or_default();
        let held = &claims(&old.spec) | &claims(old.stable_spec());
        let mut wanted = &claims(&new.spec) - &known;
        if let Some(member) = new.spec.group.member(old.spec.key()).filter(|_| is_same_stack) {
            let own = member.container.mounts.iter().filter(|_| !has_shared_label(&new.spec.labels));
            wanted.extend(own.filter_map(Mount::exclusive_storage).map(Claim::Storage));
        }
        held.intersection(&wanted).any(|claim| is_same_stack || matches!(claim, Claim::Storage(_)))
    }

    /// Returns a service that must be gone before `service` starts.
    pub fn predecessor_of(&self, service: &Service) -> Option<&Service> {
        if !may_replace(service) || claims(&service.spec).is_empty() {
            return None;
        }

        let leaving = [ServiceProperty::Removing, ServiceProperty::Retiring].map(|it| self.services_with(it));
        leaving.into_iter().flatten().filter(|old| self.replaces(service, old)).min_by_key(|old| old.id)
    }
}

/// Returns whether the service could be waiting for a predecessor.
pub fn may_replace(service: &Service) -> bool {
    service.spec.is_swarm() && !service.has_started() && !service.removing && !service.retiring
}

/// Something that a service must not have together with its replacement.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Claim<'a> {
    /// A writable volume or host path.
    Storage(&'a str),
    Singleton,
    HostNetwork,
}

fn claims(spec: &ServiceSpec) -> BTreeSet<Claim<'_>> {
    let mut claims = BTreeSet::from_iter(spec.exclusive_storage().map(Claim::Storage));
    claims.extend(spec.singleton.then_some(Claim::Singleton));
    claims.extend((spec.network == NetworkMode::Host).then_some(Claim::HostNetwork));
    claims
}
