//! Decides which CAs vouch for the tasks behind a route with `protocol: https`.

use std::collections::BTreeSet;

use model::{Release, Secret, SecretId, Service, ServiceSpec, TlsChecks};

use crate::state::State;

/// Returns the `backend_ca` of each route of the service.
pub(crate) fn ca_names(service: &Service) -> impl Iterator<Item = &String> {
    let routes = service.spec.routes.iter().chain(&service.serving_spec().routes).chain(&service.outgoing.routes);
    routes.filter_map(|route| route.options.backend_ca.as_ref())
}

/// Returns [`Service::former_cas`], and the versions of the CAs that the service's own tasks mount.
pub(crate) fn ca_versions(service: &Service) -> BTreeSet<SecretId> {
    let names = BTreeSet::from_iter(ca_names(service));
    let files = service.spec.secret_files().chain(service.serving_spec().secret_files());
    let mounted = files.filter(|file| names.contains(&file.secret)).filter_map(|file| file.id);
    mounted.chain(service.former_cas.iter().copied()).collect()
}

impl State {
    /// Returns the replaced versions of the `backend_ca` with this name that the service still needs.
    pub(crate) fn former_cas(&self, service: &Service, name: &str) -> impl Iterator<Item = &Secret> {
        let versions = ca_versions(service).into_iter().filter_map(|id| self.secret(id));
        versions.filter(move |ca| ca.superseded && ca.spec.name == name)
    }

    /// Returns whether the success of the stack's current release ends the trust in the former `ca`: the release
    /// deploys the containers of `spec`, and those are not the ones that last worked with `ca`.
    pub(crate) fn retires_ca(&self, spec: &ServiceSpec, ca: &Secret) -> bool {
        let has_containers = |release: &Release| {
            release.services.iter().any(|it| it.name == spec.name && it.containers().eq(spec.containers()))
        };
        let mut releases = spec.stack.iter().filter_map(|member| self.releases.get(&member.stack)).flatten();

        let is_deployed = releases.next_back().is_some_and(|it| it.rollback_of == 0 && has_containers(it));
        let proven = releases.rfind(|it| it.converged && it.at < ca.meta.updated_at);
        is_deployed && !proven.is_some_and(|it| has_containers(it))
    }

    /// Returns a `backend_ca` that has changed since the revision that a rollback restores was last rolled out. The
    /// earlier CA may have been revoked, so it is not trusted again.
    pub(crate) fn ca_newer_than_rollback<'a>(&self, service: &'a Service) -> Option<&'a String> {
        let restored = &service.spec;
        service.update.as_ref().filter(|update| update.state.is_rollback() && service.has_candidate())?;

        let releases = self.releases.get(&restored.stack.as_ref()?.stack)?.iter().filter(|it| it.converged);
        let specs = releases.flat_map(|release| release.services.iter().map(|spec| (release.at, spec)));
        let mut own = Vec::from_iter(specs.filter(|(_, spec)| spec.name == restored.name));
        // A release that kept the containers has not tested their certificates.
        own.dedup_by(|(_, later), (_, earlier)| later.containers().eq(earlier.containers()));

        // No release has the same containers after a `service update`, or with newer secrets.
        let similar = || own.iter().rfind(|(_, spec)| spec.container_images().eq(restored.container_images()));
        let (deployed_at, _) =
            own.iter().rfind(|(_, spec)| spec.containers().eq(restored.containers())).or_else(similar)?;

        let is_newer = |name: &&String| self.secret_named(name).is_some_and(|ca| ca.meta.created_at > *deployed_at);
        let names = restored.routes.iter().filter_map(|route| route.options.backend_ca.as_ref());
        names.filter(is_newer).find(|name| self.former_cas(service, name).next().is_none())
    }

    /// Computes [`model::RouteState::tls_checks`]. Only a candidate has targets, so that an expired certificate does
    /// not also cost a restarted task its other ports.
    pub fn tls_checks(&self, service: &Service) -> Option<TlsChecks> {
        let is_updating = service.has_candidate() || service.update.as_ref().is_some_and(|it| !it.state.is_finished());
        if !is_updating || !service.is_routed() {
            return None;
        }

        let targets = if service.has_candidate() { service.spec.tls_targets() } else { BTreeSet::new() };
        let names = BTreeSet::from_iter(targets.iter().filter_map(|target| target.ca.as_ref()));
        let cas = names.into_iter().map(|name| (name.clone(), self.lasting_cas(service, name))).collect();
        Some(TlsChecks { spec_version: service.spec_version, targets, cas })
    }

    /// Returns the certificates of the `backend_ca` with this name that stay trusted if the candidate succeeds.
    fn lasting_cas(&self, service: &Service, name: &str) -> String {
        let lasts = |ca: &&Secret| {
            service.spec.secret_files().any(|file| file.id == Some(ca.id))
                || service.former_cas.contains(&ca.id) && !self.retires_ca(&service.spec, ca)
        };

        let versions = self.former_cas(service, name).filter(lasts).chain(self.secret_named(name));
        let certificates = versions.flat_map(|ca| sys::tls::parse_certificates(ca.spec.data.reveal()));
        certificates.map(|it| api::identity::to_pem(&it)).collect()
    }
}
