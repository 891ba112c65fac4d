//! Decides which CAs vouch for the tasks behind a route with `protocol: https`.

use std::collections::BTreeSet;

use model::{Secret, SecretId, Service, Task, TlsChecks};

use crate::state::State;

/// Returns the versions of `backend_ca` secrets that verify the service's target and its stable revision.
pub(crate) fn cas_of_revisions(service: &Service) -> BTreeSet<SecretId> {
    service.spec.backend_ca_ids().chain(service.stable_spec().backend_ca_ids()).collect()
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

    /// Computes [`model::RouteState::tls_checks`]. Only a revision that has yet to work has targets, so that an expired
    /// certificate does not also cost a restarted task its other ports.
    pub fn tls_checks(&self, service: &Service) -> Option<TlsChecks> {
        let is_tested = service.has_new_target() || service.is_new;
        let is_updating = service.update.as_ref().is_some_and(|it| !it.state.is_finished());
        service.all_routes().next().filter(|_| is_tested || is_updating)?;

        let targets = if is_tested { service.spec.tls_targets() } else { BTreeSet::new() };
        let names = BTreeSet::from_iter(targets.iter().filter_map(|target| target.ca.as_ref()));
        let cas = names.into_iter().map(|name| (name.clone(), self.lasting_cas(service, name))).collect();
        Some(TlsChecks { spec_version: service.spec_version, targets, cas })
    }

    /// Returns the certificates of the `backend_ca` with this name that stay trusted if the target succeeds.
    fn lasting_cas(&self, service: &Service, name: &str) -> String {
        let pinned = service.spec.backend_ca_ids().filter_map(|id| self.secret(id));
        let versions = pinned.filter(|ca| ca.superseded && ca.spec.name == name).chain(self.secret_named(name));

        let certificates = versions.flat_map(|ca| sys::tls::parse_certificates(ca.spec.data.reveal()));
        certificates.map(|it| api::identity::to_pem(&it)).collect()
    }
}
