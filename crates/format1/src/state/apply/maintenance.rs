//! Starts and ends the maintenance of services.

use crate::model::{Maintenance, Service, ServiceId};

use super::{ApplyError, Draft};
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
                let ended = service.maintenance.clone().filter(|_| maintenance.is_none());
                self.forget_vacant_routes(|_, it| {
                    it.stack.as_deref() == changed.spec.owning_stack() && Some(&it.maintenance) == ended.as_ref()
                });
                self.put_service(changed);
            }
        }
        self.check_size_of_routes()
    }
}

fn check(service: &Service, maintenance: &Maintenance) -> Result<(), ApplyError> {
    let invalid = |reason| ApplyError::Invalid { kind: "service", name: service.spec.name.clone(), reason };
    if all_routes(service).next().is_none() {
        return Err(invalid("it has no route that could show a maintenance page; see `orca route ls`".to_owned()));
    }
    maintenance.validate().map_err(|error| invalid(error.reason))
}
