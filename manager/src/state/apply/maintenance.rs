//! Starts and ends the maintenance of services (ADR 111).

use std::collections::{BTreeMap, BTreeSet};

use model::{Maintenance, RouteSpec, Service, ServiceId};

use super::{ApplyError, Draft};
use crate::state::State;
use crate::state::routes::all_routes;

impl Draft<'_> {
    pub(super) fn set_maintenance(
        &mut self,
        services: &[ServiceId],
        maintenance: Option<&Maintenance>,
    ) -> Result<(), ApplyError> {
        for id in services {
            let service = self.state.services.get(id).filter(|service| !service.removing);
            let service = service.ok_or_else(|| ApplyError::NotFound { kind: "service", name: id.to_string() })?;

            if service.maintenance.as_ref() != maintenance {
                maintenance.map_or(Ok(()), |maintenance| check(service, maintenance))?;
                let changed = Service { maintenance: maintenance.cloned(), ..service.clone() };
                self.put_service(changed);
            }
        }
        self.check_size_of_routes()
    }

    /// Starts the maintenance of each service that takes a route from one in maintenance. Otherwise, a release that
    /// renames a service would open the site.
    pub(super) fn inherit_maintenance(&mut self, before: &State, stack: &str) {
        let mut closed = BTreeMap::new();
        for service in before.services_of_stack(stack).filter(|service| !service.removing) {
            if let Some(maintenance) = &service.maintenance {
                closed.extend(service.active_routes().map(|route| (route.name(), maintenance)));
            }
        }
        if closed.is_empty() {
            return;
        }

        let open = Vec::from_iter(self.state.services_of_stack(stack).filter(|it| it.maintenance.is_none()).cloned());
        for service in open {
            let served = before.services.get(&service.id).into_iter().flat_map(Service::active_routes);
            let known = BTreeSet::from_iter(served.map(RouteSpec::name));
            let mut gained = service.spec.routes.iter().map(RouteSpec::name).filter(|name| !known.contains(name));

            if let Some(maintenance) = gained.find_map(|name| closed.get(&name).copied()) {
                self.put_service(Service { maintenance: Some(maintenance.clone()), ..service });
            }
        }
    }
}

fn check(service: &Service, maintenance: &Maintenance) -> Result<(), ApplyError> {
    let invalid = |reason| ApplyError::Invalid { kind: "service", name: service.spec.name.clone(), reason };
    if all_routes(service).next().is_none() {
        return Err(invalid("it has no route that could show a maintenance page; see `orca route ls`".to_owned()));
    }
    maintenance.validate().map_err(|error| invalid(error.reason))
}
