//! Decides which requests reach the tasks of a service's reserve (ADR 83).

use model::route_lookup::matching_names;
use model::{NodeState, ReserveTraffic, Revision, RevisionOutcome, RouteSpec, Service, ServiceId, StandIn, Task};

use super::Draft;
use crate::state::State;

impl Draft<'_> {
    /// Computes [`Service::reserve_traffic`].
    pub(super) fn choose_reserve_traffic(&mut self, id: ServiceId) {
        let Some(service) = self.state.services.get(&id) else { return };
        let traffic = service.reserve.as_deref().map(|it| traffic(&self.state, service, it)).unwrap_or_default();

        if traffic != service.reserve_traffic {
            self.amend_service(id, |it| it.reserve_traffic = traffic);
        }
    }
}

fn traffic(state: &State, service: &Service, reserve: &Revision) -> ReserveTraffic {
    let live = state.tasks_of(service.id).filter(|task| task.is_live());
    let (own, others): (Vec<&Task>, Vec<&Task>) = live.partition(|task| task.spec_version == reserve.spec_version);
    let is_current = [service.spec_version, service.serving_version()].contains(&reserve.spec_version);
    if own.is_empty() || is_current || !service.is_routed() && service.endpoint.ports.is_empty() {
        return ReserveTraffic::Shared;
    }

    let serves = |task: &&Task| {
        let node = task.node.and_then(|id| state.nodes.get(&id));
        task.status.is_serving() && node.is_some_and(|it| it.state != NodeState::Down)
    };
    // A revision that keeps crashing serves for moments, and must not take all requests each time.
    let is_down =
        service.is_paused() && service.update.as_ref().is_some_and(|it| it.repair.serving_down_since.is_some());
    let works = |version| !(service.withholds_requests(version) || is_down && version == service.serving_version());

    if own.iter().any(serves) && !others.iter().any(|task| serves(task) && works(task.spec_version)) {
        ReserveTraffic::Alone
    } else if stand_in(service, reserve, &service.guarded_routes()).is_stricter {
        ReserveTraffic::Withheld
    } else {
        ReserveTraffic::Shared
    }
}

/// Returns the routes that replace or narrow those `in_force` while the reserve is [alone](ReserveTraffic::Alone).
pub(super) fn reserve_routes(state: &State, service: &Service, in_force: &[RouteSpec]) -> Vec<RouteSpec> {
    let reserve = service.reserve.as_deref().filter(|_| service.reserve_traffic == ReserveTraffic::Alone);
    let Some(reserve) = reserve else { return Vec::new() };

    // A path that is closed, or that another service has taken since, does not reach the reserve.
    let gets_requests = |route: &RouteSpec| {
        let names = matching_names(&route.name());
        let mut narrower = names.iter().take_while(|name| in_force.iter().all(|it| it.name() != **name));
        !narrower.any(|name| service.closed_routes.contains(name) || is_served_by_other(state, service, name))
    };
    stand_in(service, reserve, in_force).routes.into_iter().filter(gets_requests).collect()
}

fn stand_in(service: &Service, reserve: &Revision, in_force: &[RouteSpec]) -> StandIn {
    let is_newest = service
        .previous
        .as_deref()
        .is_some_and(|it| it.outcome == RevisionOutcome::Rejected && it.spec_version == reserve.spec_version);
    StandIn::new(in_force, &reserve.spec.routes, is_newest)
}

fn is_served_by_other(state: &State, service: &Service, name: &str) -> bool {
    let named = RouteSpec::named(name);
    let serves = |other: &Service| other.guarded_routes().iter().any(|it| it.has_same_name(&named));
    let mut claims = state.routes_of_host(&named.host).filter(|(_, it)| it.path == named.path);
    claims.any(|(other, _)| other.id != service.id && !other.removing && serves(other))
}
