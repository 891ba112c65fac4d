//! Warns about changes after which a route does not answer as a user would expect.

use model::Service;

use crate::state::State;

/// Warns if `service` and another one of its stack each take a route from the other. Neither can then wait for the
/// other to succeed. Only the service whose name comes first gets the warning.
pub(crate) fn swapped_routes(before: &State, after: &State, service: &Service) -> Option<String> {
    let taken = |taker: &Service, giver: &Service| {
        let held = before.services.get(&giver.id)?.served_routes();
        let mut given_up = held.filter(|route| giver.spec.routes.iter().all(|it| !it.has_same_name(route)));
        given_up.find(|route| taker.spec.routes.iter().any(|it| it.has_same_name(route))).map(|route| route.name())
    };

    let siblings = after.services_of_stack(service.spec.owning_stack()?);
    siblings.filter(|other| other.spec.name > service.spec.name).find_map(|other| {
        let (one, two) = taken(service, other).zip(taken(other, service))?;
        Some(format!(
            "services {} and {} swap the routes {one} and {two}, so one of these may not answer until both have \
             succeeded; to avoid the gap, move one route in each release",
            service.spec.name, other.spec.name
        ))
    })
}

/// Warns if an update or a rollback names an authentication service that a route cannot use.
pub(crate) fn missing_auth_service(state: &State, old: &Service, new: &Service) -> Option<String> {
    let changed = new.spec.routes.iter().filter(|route| !old.spec.routes.contains(route));
    let mut declared = changed.filter_map(|route| route.options.forward_auth.as_ref());
    // The same release may add the route that answers.
    let is_declared = |name| state.permitted_auth_service(new, name).is_some_and(|it| it.spec.auth_check().is_some());
    let name =
        &declared.find(|auth| state.auth_service(new, &auth.service).is_none() && !is_declared(&auth.service))?.service;

    Some(format!(
        "service {} cannot use forward_auth service {name}, which is missing, is not shared or has no route with \
         answers_forward_auth; the routes that ask it deny every request until you deploy that service",
        new.spec.name
    ))
}

/// Warns if a service that routes still ask is removed, or rolled back to a version without `answers_forward_auth`.
pub(crate) fn dropped_auth_route(before: &State, after: &State, old: &Service, new: &Service) -> Option<String> {
    let answers = |service: &Service| !service.removing && !service.retiring && service.spec.auth_check().is_some();
    let still_asks = |user: &Service| {
        let mut declared = user.spec.routes.iter().filter_map(|route| route.options.forward_auth.as_ref());
        let selects = |name: &str| before.permitted_auth_service(user, name).is_some_and(|it| it.id == new.id);
        !user.removing && !user.retiring && declared.any(|auth| selects(&auth.service))
    };

    (answers(old) && !answers(new) && after.routed_services().any(still_asks)).then(|| {
        format!(
            "service {} stops answering forward_auth, so the routes that still ask it may deny every request; \
             `orca route ls` lists them",
            new.spec.name
        )
    })
}
