//! Decides which CAs vouch for the tasks behind a route with `protocol: https`.

use std::collections::BTreeSet;

use crate::model::{Secret, SecretId, Service, Task};

use crate::state::State;

/// Returns the versions of `backend_ca` secrets that verify the service's candidate and its serving revision.
pub(crate) fn cas_of_revisions(service: &Service) -> BTreeSet<SecretId> {
    service.spec.backend_ca_ids().chain(service.serving_spec().backend_ca_ids()).collect()
}

/// Returns the versions of `backend_ca` secrets that the task still needs.
pub(crate) fn cas_of_task(task: &Task) -> impl Iterator<Item = SecretId> {
    task.spec.backend_cas.iter().copied().filter(|_| !task.status.state.is_terminal())
}

impl State {
    /// Returns the versions of `backend_ca` secrets that verify a task of the service, or will verify the next one.
    pub(crate) fn trusted_cas(&self, service: &Service) -> BTreeSet<SecretId> {
        let mut trusted = cas_of_revisions(service);
        trusted.extend(self.tasks_of(service.id).flat_map(cas_of_task));
        trusted
    }

    /// Returns the replaced versions of the `backend_ca` with this name that are still trusted for the service.
    pub(crate) fn former_cas(&self, service: &Service, name: &str) -> impl Iterator<Item = &Secret> {
        let versions = self.trusted_cas(service).into_iter().filter_map(|id| self.secret(id));
        versions.filter(move |ca| ca.superseded && ca.spec.name == name)
    }

    /// Computes `TlsChecks::is_advisory`. A failed candidate that has written to the volumes of all replicas must
    /// serve, because no revision can take its place.
    pub(crate) fn has_advisory_checks(&self, service: &Service) -> bool {
        service.is_paused()
            && service.has_candidate()
            && !service.spec.tls_targets().is_empty()
            && [service.serving_spec(), &service.spec].iter().all(|spec| spec.has_exclusive_volume())
            && !service.keeps_writers()
            && self.replicas_of(service, service.serving_version()).next().is_none()
    }
}
