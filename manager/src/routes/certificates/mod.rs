//! Applies changes to the certificates of routes, and has the rules for them and for the CAs of backends.

pub(crate) mod backend_cas;
pub(crate) mod backends;
mod lookup;
pub(crate) mod x509;

use std::collections::BTreeSet;
use std::sync::Arc;

use model::CertificateSource;

use crate::state::certificates::{AcmeSettings, CertificateChange, DnsZone, HostCertificate};
use crate::state::{ApplyError, Draft, Event, State};

const ZONES_MAX: usize = 100;

pub(crate) fn change_certificates(draft: &mut Draft, change: &CertificateChange) -> Result<(), ApplyError> {
    let certificates = &mut draft.state.certificates;
    match change {
        CertificateChange::SetAcme { directory, email, ca } => {
            let old = &*certificates.acme;
            let new = AcmeSettings {
                version: old.version,
                directory: directory.as_ref().unwrap_or(&old.directory).clone(),
                email: email.as_ref().unwrap_or(&old.email).clone(),
                ca: ca.as_ref().unwrap_or(&old.ca).clone(),
                zones: old.zones.clone(),
            };
            if new == *old {
                return Ok(());
            }
            set_acme(draft, new);
        }
        CertificateChange::SetZone { name, zone: Some(zone) } if certificates.acme.zones.get(name) == Some(&**zone) => {
            return Ok(());
        }
        CertificateChange::SetZone { name, zone } => set_zone(draft, name, zone.as_deref())?,
        CertificateChange::SetAccount(account) => certificates.account = Some(Arc::new(account.clone())),
        CertificateChange::CreateLocalCa(_) if certificates.local_ca.is_some() => return Ok(()),
        CertificateChange::CreateLocalCa(ca) => certificates.local_ca = Some(Arc::new(ca.clone())),
        CertificateChange::Put { host, record, based_on } => {
            put_certificate(draft, host, record.as_deref(), *based_on)?
        }
        CertificateChange::Renew(host) => request_renewal(draft, host)?,
    }

    draft.events.insert(Event::Certificates);
    Ok(())
}

/// Keeps a user's certificate in service when its host changes to ACME or the local CA. The certificate is copied,
/// because its secrets may be removed before the successor is issued.
pub(crate) fn retain_user_certificates(draft: &mut Draft, before: &State) {
    let changed = draft.events.iter().filter_map(|event| match event {
        Event::Service(id) => before.services.get(id),
        _ => None,
    });
    let hosts: BTreeSet<&str> = changed.flat_map(model::Service::all_routes).map(|route| route.host.as_str()).collect();

    for host in hosts {
        let retained = match (before.certificate_source(host), draft.state.certificate_source(host)) {
            (_, None | Some(CertificateSource::Secrets)) => None,
            (Some(CertificateSource::Secrets), Some(CertificateSource::Acme)) if has_acme_certificate(draft, host) => {
                None
            }
            (Some(CertificateSource::Secrets), _) => before.host_credentials(host).certificate,
            _ => continue,
        };

        if retained.as_ref() != draft.state.certificates.hosts.get(host).and_then(|it| it.retained.as_ref()) {
            edit_certificate(draft, host).retained = retained;
            draft.events.insert(Event::Certificates);
        }
    }
}

/// Returns whether the host still has a certificate from the current ACME server that needs no renewal.
fn has_acme_certificate(draft: &Draft, host: &str) -> bool {
    let certificates = &draft.state.certificates;
    certificates.hosts.get(host).and_then(|record| record.issued.as_ref()).is_some_and(|issued| {
        issued.directory.as_deref() == Some(certificates.acme.directory_url()) && issued.renew_at() > draft.now
    })
}

fn set_zone(draft: &mut Draft, name: &str, zone: Option<&DnsZone>) -> Result<(), ApplyError> {
    let invalid = |reason: String| ApplyError::Invalid { kind: "zone", name: name.to_owned(), reason };
    let mut settings = AcmeSettings::clone(&draft.state.certificates.acme);
    if let Some(zone) = zone {
        settings.zones.insert(name.to_owned(), zone.clone());
    } else if settings.zones.remove(name).is_none() {
        return Err(ApplyError::NotFound { kind: "zone", name: name.to_owned() });
    }

    if settings.zones.len() > ZONES_MAX {
        return Err(invalid(format!("a cluster can have at most {ZONES_MAX} zones; remove an unused one")));
    }
    set_acme(draft, settings);

    let mut routes = draft.state.routed_services().filter(|it| !it.removing).flat_map(model::Service::all_routes);
    match routes.find(|route| zone.is_none() && draft.state.lacks_dns_zone(route)) {
        Some(route) => Err(invalid(format!("{} needs it for renewals; remove that route first", route.host))),
        None => Ok(()),
    }
}

fn set_acme(draft: &mut Draft, settings: AcmeSettings) {
    let is_same_server = settings.directory_url() == draft.state.certificates.acme.directory_url();
    draft.state.certificates.acme = Arc::new(AcmeSettings { version: draft.version, ..settings });
    let hosts = draft.state.certificates.hosts.clone();
    for (host, _) in hosts.iter().filter(|(_, record)| record.failure.is_some() || record.order.is_some()) {
        let record = edit_certificate(draft, host);
        record.failure = None;
        record.order.take_if(|_| !is_same_server);
    }
}

fn put_certificate(
    draft: &mut Draft,
    host: &str,
    record: Option<&HostCertificate>,
    based_on: u64,
) -> Result<(), ApplyError> {
    let certificates = &mut draft.state.certificates;
    let current_version = certificates.hosts.get(host).map_or(0, |it| it.version).max(certificates.acme.version);
    if current_version > based_on {
        let id = host.to_owned();
        return Err(ApplyError::Stale { kind: "certificate", id, expected_version: based_on, current_version });
    }
    match record.map(|record| HostCertificate { version: draft.version, ..record.clone() }) {
        Some(record) => certificates.hosts.insert(host.to_owned(), Arc::new(record)),
        None => certificates.hosts.remove(host),
    };
    Ok(())
}

fn request_renewal(draft: &mut Draft, host: &str) -> Result<(), ApplyError> {
    match draft.state.certificate_source(host) {
        None => Err(ApplyError::NotFound { kind: "HTTPS host", name: host.to_owned() }),
        Some(CertificateSource::Secrets) => Err(ApplyError::Invalid {
            kind: "host",
            name: host.to_owned(),
            reason: "its certificate comes from secrets; deploy the route with new secrets to replace it".into(),
        }),
        Some(CertificateSource::Acme | CertificateSource::Local) => {
            let record = edit_certificate(draft, host);
            (record.is_renewal_requested, record.failure) = (true, None);
            Ok(())
        }
    }
}

fn edit_certificate<'a>(draft: &'a mut Draft, host: &str) -> &'a mut HostCertificate {
    let record = Arc::make_mut(draft.state.certificates.hosts.entry(host.to_owned()).or_default());
    record.version = draft.version;
    record
}
