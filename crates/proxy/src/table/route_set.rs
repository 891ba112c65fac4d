//! Divides the routes and tasks of a service by revision.

use std::collections::BTreeSet;
use std::sync::Arc;

use model::proxy::{ProxyBackend, RoutedService};
use model::{RouteSpec, ServiceId, host_covers};

use crate::counts::Counter;
use crate::headers::canonical_name;
use crate::path::Prefix;

/// The routes through which requests reach some of a service's tasks. Revisions with equal routes share a set.
pub struct RouteSet {
    pub service: ServiceId,
    /// Sorted by host and path, so that the sets of consecutive configurations can be compared.
    pub specs: Vec<RouteSpec>,
    /// The revisions that have these routes. Empty if all have them.
    pub versions: Vec<u64>,
    pub is_stable: bool,
    /// Whether no revision of the service has succeeded yet.
    pub is_new: bool,
    /// The percentage of the service's requests that its canary gets.
    pub canary_weight: u8,
    /// Counts the choices among the sets of the service.
    pub turn: Arc<Counter>,
}

impl RouteSet {
    /// Returns the sets of `service` on a node that serves `routes`, beginning with the stable one.
    pub fn split(service: &RoutedService, routes: &[RouteSpec], turn: &Arc<Counter>) -> Vec<Self> {
        let new = |mut specs: Vec<RouteSpec>, is_stable| {
            specs.sort_by(|one, other| (&one.host, &one.path).cmp(&(&other.host, &other.path)));
            Self {
                service: service.id,
                specs,
                versions: Vec::new(),
                is_stable,
                is_new: service.route_state.is_new,
                canary_weight: service.canary.map_or(0, |split| split.weight.min(100)),
                turn: Arc::clone(turn),
            }
        };
        let is_added_by_node = |spec| service.revisions.iter().all(|revision| !revision.routes.contains(spec));

        let mut sets: Vec<Self> = Vec::new();
        for revision in &service.revisions {
            let own = routes.iter().filter(|spec| revision.routes.contains(spec) || is_added_by_node(spec));
            let mut set = new(own.cloned().collect(), sets.is_empty());
            set.specs.dedup();
            set.versions.push(revision.spec_version);

            match sets.iter_mut().find(|known| known.specs == set.specs) {
                Some(known) => known.versions.push(revision.spec_version),
                None => sets.push(set),
            }
        }

        if sets.len() > 1 {
            return sets;
        }
        vec![new(sets.pop().map_or_else(|| routes.to_vec(), |only| only.specs), true)]
    }

    /// Returns whether all revisions of the service have these routes.
    pub fn is_only(&self) -> bool {
        self.versions.is_empty()
    }

    /// Returns whether these routes lead to `task`. A revision that is not listed has the stable routes.
    pub fn has_task(&self, service: &RoutedService, task: &ProxyBackend) -> bool {
        let is_listed = || service.revisions.iter().any(|revision| revision.spec_version == task.spec_version);
        self.is_only() || self.versions.contains(&task.spec_version) || (self.is_stable && !is_listed())
    }

    /// Returns the percentage of this set's requests that its canary tasks must get to reach their share of all.
    pub fn own_canary_weight(&self, service: &RoutedService) -> u8 {
        if !service.backends.iter().any(|task| task.is_canary && self.has_task(service, task)) {
            return 0;
        }

        let replicas = service.backends.iter().filter(|task| !task.is_canary);
        let weight = usize::from(self.canary_weight);
        let canary_share = weight * replicas.clone().count();
        let replica_share = (100 - weight) * replicas.filter(|task| self.has_task(service, task)).count();

        let percentage = (100 * canary_share).checked_div(canary_share + replica_share);
        percentage.and_then(|it| it.try_into().ok()).unwrap_or(self.canary_weight)
    }

    /// Collects the copied fields of all routes, because a task does not know which route a request took. Credentials
    /// are exempt: clients must be able to send them, and the receiver verifies them.
    pub fn identity_fields(&self) -> BTreeSet<Vec<u8>> {
        let names = self.specs.iter().flat_map(|route| &route.options.forward_auth_headers);
        let trusted = names.filter(|name| !matches!(name.as_str(), "authorization" | "cookie"));
        trusted.map(|name| canonical_name(name).collect()).collect()
    }

    /// Returns whether a request that `route` of the `earlier` set has matched could belong to another route here.
    pub fn adds_route_before(&self, route: &RouteSpec, earlier: &Self) -> bool {
        let depth = Prefix::new(&route.path).depth();
        let precedes = |other: &&RouteSpec| {
            host_covers(&route.host, &other.host)
                && (other.host != route.host || Prefix::new(&other.path).depth() > depth)
        };
        let is_known = |new: &RouteSpec| {
            earlier.specs.iter().any(|old| old.has_same_name(new) && old.is_protected() == new.is_protected())
        };
        !self.specs.iter().filter(precedes).all(is_known)
    }
}
