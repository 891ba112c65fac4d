//! Finds the credentials and the certificate status of a host.

use std::collections::BTreeSet;

use model::proxy::{HostCredentials, KeyedCertificate};
use model::{CertificateSource, CertificateStatus, RouteSpec, RouteTls, Secret, SecretData, Service, is_in_domain};

use super::x509::{CertificateError, inspect};
use crate::state::State;

impl State {
    /// Returns the route that selects the certificate of `host`. On a shared host, that is the route of the stack
    /// that names a certificate, if one does.
    fn tls_route<'a>(&'a self, host: &'a str) -> Option<&'a RouteSpec> {
        let with_tls = |state: &'a Self| state.routes_of_host(host).filter(|(_, route)| route.tls != RouteTls::Off);
        let (_, first) = with_tls(self).next()?;

        // Only a stack's first route counts, so that a target does not override its stable revision.
        let mut seen = BTreeSet::new();
        let choices = with_tls(self.whole()).filter(|&(service, _)| seen.insert(service.spec.owning_stack()));
        choices.map(|(_, route)| route).find(|route| route.tls.names_certificate()).or(Some(first))
    }

    /// Returns the source of the certificate of `host`, or `None` if the host has no route with TLS.
    pub fn certificate_source(&self, host: &str) -> Option<CertificateSource> {
        self.tls_route(host).and_then(CertificateSource::of)
    }

    /// Returns the secret material with which proxies serve `host`.
    pub fn host_credentials(&self, host: &str) -> HostCredentials {
        let names = BTreeSet::from_iter(self.rules_of_host(host).filter_map(|route| route.basic_auth.as_ref()));
        let files = names.into_iter().filter_map(|name| self.secret_named(name));
        let htpasswd = files.map(|secret| (secret.spec.name.clone(), secret.spec.data.clone())).collect();
        let (certificate, challenge) = match (self.tls_route(host).map(|it| &it.tls), self.certificates.hosts.get(host))
        {
            (Some(RouteTls::Secrets { certificate, key }), _) => (self.user_certificate(certificate, key).ok(), None),
            (Some(_), Some(record)) => (
                record.retained.clone().or_else(|| Some(record.issued.as_ref()?.pair.clone())),
                record.order.as_ref().and_then(|order| order.challenge.clone()),
            ),
            _ => (None, None),
        };

        let own = self.rules_of_host(host).flat_map(|route| route.options.public_files());
        let public = BTreeSet::from_iter(own).into_iter().filter_map(|name| self.secret_named(name));
        let public_files = public.map(|secret| (secret.spec.name.clone(), self.public_file(host, secret))).collect();
        HostCredentials { certificate, challenge, htpasswd, public_files }
    }

    /// Returns the content of `secret`, followed by its former versions if it is a `backend_ca` of `host`.
    fn public_file(&self, host: &str, secret: &Secret) -> SecretData {
        let former = self.routes_of_host(host).flat_map(|(service, _)| self.former_cas(service, &secret.spec.name));

        let mut content = secret.spec.data.reveal().to_vec();
        for pem in BTreeSet::from_iter(former.map(|ca| ca.spec.data.reveal())) {
            content.push(b'\n');
            content.extend(intact_certificates(pem).bytes());
        }
        SecretData::new(content)
    }

    /// Returns the state of the certificate of `host`, or `None` if the host has no route with TLS.
    pub fn certificate_status(&self, host: &str) -> Option<CertificateStatus> {
        let route = self.tls_route(host)?;
        let mut status = CertificateStatus { source: CertificateSource::of(route)?, ..CertificateStatus::default() };
        if let RouteTls::Secrets { certificate, key } = &route.tls {
            match self.whole().user_certificate(certificate, key).and_then(|pair| inspect(&pair, host)) {
                Ok(found) => (status.issuer, status.expires_at) = found,
                Err(error) => status.error = error.to_string(),
            }
        } else if let Some(record) = self.certificates.hosts.get(host) {
            if let Some(retained) = &record.retained {
                (status.issuer, status.expires_at) = inspect(retained, host).unwrap_or_default();
            } else if let Some(issued) = &record.issued {
                status.issuer.clone_from(&issued.issuer);
                (status.expires_at, status.next_attempt) = (issued.expires_at, issued.renew_at());
            }
            if let Some(failure) = &record.failure {
                (status.error, status.next_attempt) = (failure.reason.clone(), failure.retry_at);
            }
        }
        Some(status)
    }

    /// Reads a certificate chain and its key from the secrets with these names.
    ///
    /// # Errors
    /// Fails if a secret does not exist.
    pub fn user_certificate(&self, certificate: &str, key: &str) -> Result<KeyedCertificate, CertificateError> {
        let find = |name: &str| self.secret_named(name).ok_or_else(|| CertificateError::MissingSecret(name.to_owned()));
        // One file may hold both the chain and the key, and the chain is not treated as a secret.
        let chain = intact_certificates(find(certificate)?.spec.data.reveal());
        Ok(KeyedCertificate { chain, key: find(key)?.spec.data.clone() })
    }

    /// Like [`Self::user_certificate`], for a certificate that is being deployed.
    ///
    /// # Errors
    /// Also fails if a part of the chain is damaged.
    pub fn new_user_certificate(&self, certificate: &str, key: &str) -> Result<KeyedCertificate, CertificateError> {
        if let Some(secret) = self.secret_named(certificate) {
            sys::tls::parse_chain(secret.spec.data.reveal())?;
        }
        self.user_certificate(certificate, key)
    }
}

/// Returns the intact certificates of a stored secret as PEM, so that a damaged one does not stop the others.
fn intact_certificates(pem: &[u8]) -> String {
    sys::tls::parse_certificates(pem).iter().map(api::identity::to_pem).collect()
}

impl State {
    /// Returns the name of the most specific zone that contains `host`.
    pub fn dns_zone(&self, host: &str) -> Option<&String> {
        self.certificates.acme.zones.keys().filter(|zone| is_in_domain(host, zone)).max_by_key(|zone| zone.len())
    }

    /// Returns the zone of `host`, if an admin has deployed or granted one of its HTTPS routes. A deployer's route may
    /// be older than the zone, or may have outlived its grant.
    pub fn granted_dns_zone(&self, host: &str) -> Option<&String> {
        let is_granted = |(service, route): (&Service, &RouteSpec)| {
            CertificateSource::of(route) == Some(CertificateSource::Acme)
                && service.confined_to().is_none_or(|stack| self.route_grant(stack, route).is_some())
        };
        self.dns_zone(host).filter(|_| self.routes_of_host(host).any(is_granted))
    }

    /// Returns whether `route` needs a wildcard certificate that no zone can provide.
    pub fn lacks_dns_zone(&self, route: &RouteSpec) -> bool {
        route.host.starts_with("*.")
            && CertificateSource::of(route) == Some(CertificateSource::Acme)
            && self.dns_zone(&route.host).is_none()
    }
}
