//! Starts and ends the maintenance of services.

use model::{Maintenance, Service, ServiceId};

use super::service_writes;
use crate::routes::checks;
use crate::state::{ApplyError, Draft};

pub(crate) fn set_maintenance(
    draft: &mut Draft,
    services: &[ServiceId],
    maintenance: Option<&Maintenance>,
) -> Result<(), ApplyError> {
    for id in services {
        let service = draft.state.services.get(id).filter(|service| !service.removing);
        let service = service.ok_or_else(|| ApplyError::NotFound { kind: "service", name: id.to_string() })?;

        if service.maintenance.as_ref() != maintenance {
            maintenance.map_or(Ok(()), |maintenance| check(service, maintenance))?;
            service_writes::put_service(draft, Service { maintenance: maintenance.cloned(), ..service.clone() });
        }
    }
    checks::check_size_of_routes(&draft.state)
}

fn check(service: &Service, maintenance: &Maintenance) -> Result<(), ApplyError> {
    let invalid = |reason| ApplyError::Invalid { kind: "service", name: service.spec.name.clone(), reason };
    if !service.is_routed() {
        return Err(invalid("it has no route that could show a maintenance page; see `orca route ls`".to_owned()));
    }
    maintenance.validate().map_err(|error| invalid(error.reason))
}
