//! Records in each revision the versions of `backend_ca` that verify its tasks.

use crate::model::{BackendCa, Secret, Service, ServiceSpec};

use super::Draft;

fn describe(secret: &Secret) -> BackendCa {
    let certificates = crate::pem::parse_certificates(secret.spec.data.reveal());
    BackendCa {
        name: secret.spec.name.clone(),
        id: secret.id,
        certificates: certificates.iter().map(|it| hex::encode(crate::pem::digest_of(it))).collect(),
    }
}

impl Draft<'_> {
    /// Pins the current version of each `backend_ca` in `spec`, and the `kept` versions of the same secrets.
    pub(super) fn pin_backend_cas<'a>(&self, spec: &mut ServiceSpec, kept: impl IntoIterator<Item = &'a BackendCa>) {
        let names = spec.backend_ca_names();
        let kept = kept.into_iter().filter(|ca| names.contains(ca.name.as_str())).cloned();
        let current = names.iter().filter_map(|name| self.state.secret_named(name)).map(describe);
        spec.backend_cas = kept.chain(current).collect();
    }

    /// Pins the CAs of a spec from an earlier release. A certificate that is no longer trusted may have been revoked,
    /// so it does not come back.
    pub(super) fn restore_backend_cas(&self, spec: &mut ServiceSpec, service: Option<&Service>) {
        let released = std::mem::take(&mut spec.backend_cas);
        let was_used = |ca: &BackendCa| released.iter().any(|it| !it.certificates.is_disjoint(&ca.certificates));

        let trusted = service.into_iter().flat_map(|it| self.state.trusted_cas(it));
        let kept = Vec::from_iter(trusted.filter_map(|id| self.state.secret(id)).map(describe).filter(was_used));
        self.pin_backend_cas(spec, &kept);
    }
}
