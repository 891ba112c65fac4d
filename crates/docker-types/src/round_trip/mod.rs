//! Lets a client read a service's spec, change it and write it back. Pure.
//!
//! Neither format can express everything in the other. [`merge`] keeps the settings that only Orca has, and
//! [`verbatim`] keeps what only Docker's format can express.

mod merge;
#[cfg(test)]
mod tests;
mod verbatim;

use model::{Network, UpdateConfig};

use crate::convert;
use crate::parse::ValueError;
use crate::parse::service::service_spec;
use crate::types::{Service, ServiceSpec};

/// Describes a service for a client. `networks` lists the cluster's networks.
pub fn show(service: &model::Service, networks: &[Network]) -> Service {
    let mut shown = convert::service(service, networks);
    verbatim::restore(&mut shown.spec, &service.spec, networks);
    if let Some((shown, stored)) = shown.previous_spec.as_mut().zip(service.previous_spec()) {
        verbatim::restore(shown, stored, networks);
    }
    shown
}

/// Returns the spec to store when a client submits `given`, for a new service or in place of `current`.
///
/// # Errors
/// Fails if `given` is invalid.
pub fn accept(
    given: &ServiceSpec,
    current: Option<&model::ServiceSpec>,
    networks: &[Network],
    warnings: &mut Vec<String>,
) -> Result<model::ServiceSpec, ValueError> {
    let mut spec = service_spec(given, networks, warnings)?;
    if let Some(current) = current {
        let mut shown = convert::service_spec(current, networks);
        verbatim::restore(&mut shown, current, networks);
        // A client must be able to replace a value that it could not have submitted.
        let unchanged = service_spec(&shown, networks, &mut Vec::new()).unwrap_or_else(|_| current.clone());
        spec = merge::service(current.clone(), &unchanged, spec);
        spec.singleton = given.singleton.unwrap_or(current.singleton);
        keep_extensions(spec.update_config_mut(), current.update_config());
        keep_extensions(spec.rollback.as_mut(), current.rollback);
    }

    spec.verbatim = verbatim::record(given, &convert::service_spec(&spec, networks));
    Ok(spec)
}

/// Copies the settings for which Docker's format has no fields.
fn keep_extensions(config: Option<&mut UpdateConfig>, current: Option<UpdateConfig>) {
    if let Some((config, current)) = config.zip(current) {
        config.canary = current.canary;
        config.progress_deadline = current.progress_deadline;
    }
}
