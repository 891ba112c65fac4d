//! Conversions for HTTP routes and their certificates.

use std::time::Duration;

use model::proxy::{AcmeChallenge, HostCredentials, KeyedCertificate, ProxyPorts};
use model::{RouteTls, SecretData};

use super::encoding::{Encoding, List, Map, Message, Nanos, Narrow, Optional, Same, Text, Time, messages};
use super::{WireEnum, nanos, or_default, parse_list, port, strings};
use crate::types::host_credentials::Challenge;
use crate::{Error, types};

messages! {
    CertificateStatus as "certificate" { source: Text, issuer, expires_at: Time, error, next_attempt: Time }

    RouteOptions as "route" {
        response_headers,
        remove_response_headers: List<Same>,
        compress,
        rate_limit: Optional<Message>,
        rate_burst,
        forward_auth: Optional<Message>,
        forward_auth_headers: List<Same>,
        request_buffer,
        backend_ca,
        backend_name,
        backend_insecure,
        answers_forward_auth,
        maintenance_page,
        public,
    }

    RequestRate as "rate_limit" { requests, period: Nanos }

    ForwardAuth as "forward_auth" { service, query }

    AuthCheck as "auth_check" { port: Narrow, path }

    Maintenance as "maintenance" { allow: List<Text>, by_deployer }

    RouteState as "route_state" {
        maintenance: Optional<Message>,
        auth_services: Map<Same, Text>,
        withheld_versions: List<Same>,
        yielded: List<Same>,
        is_new,
        ungranted_hosts: List<Same>,
        counts_requests,
        holds_requests,
        slots: List<Same>,
        tls_checks: Optional<Message>,
        port_test,
    }

    BackendCa as "backend_ca" { name, id: Text, certificates: List<Same> }

    TlsChecks as "tls_checks" { spec_version, targets: List<Message>, cas: Map<Same, Same> }

    TlsTarget as "tls_target" { port: Narrow, name, ca }
}

impl From<model::RouteSpec> for types::RouteSpec {
    fn from(route: model::RouteSpec) -> Self {
        let model::RouteSpec {
            host,
            path,
            strip_path,
            target,
            protocol,
            redirect,
            tls,
            allow_http,
            basic_auth,
            allow,
            sticky_cookie,
            connect_timeout,
            response_timeout,
            max_body_size,
            options,
        } = route;

        let (tls, (certificate, key)) = match tls {
            RouteTls::Auto => (types::RouteTls::Auto, Default::default()),
            RouteTls::Local => (types::RouteTls::Local, Default::default()),
            RouteTls::Off => (types::RouteTls::Off, Default::default()),
            RouteTls::Secrets { certificate, key } => (types::RouteTls::Secrets, (certificate, key)),
        };

        Self {
            host,
            path,
            strip_path,
            target: target.into(),
            protocol: protocol.number(),
            redirect,
            tls: tls.into(),
            certificate,
            key,
            allow_http,
            basic_auth,
            allow: strings(allow),
            sticky_cookie,
            connect_timeout: connect_timeout.map(nanos),
            response_timeout: response_timeout.map(nanos),
            max_body_size,
            options: (!options.is_empty()).then(|| options.into()),
        }
    }
}

impl TryFrom<types::RouteSpec> for model::RouteSpec {
    type Error = Error;

    fn try_from(route: types::RouteSpec) -> Result<Self, Error> {
        let types::RouteSpec {
            host,
            path,
            strip_path,
            target,
            protocol,
            redirect,
            tls,
            certificate,
            key,
            allow_http,
            basic_auth,
            allow,
            sticky_cookie,
            connect_timeout,
            response_timeout,
            max_body_size,
            options,
        } = route;

        let tls = match types::RouteTls::try_from(tls).map_err(|_| Error::invalid("route.tls", tls))? {
            types::RouteTls::Auto => RouteTls::Auto,
            types::RouteTls::Local => RouteTls::Local,
            types::RouteTls::Off => RouteTls::Off,
            types::RouteTls::Secrets => RouteTls::Secrets { certificate, key },
        };

        Ok(Self {
            host,
            path,
            strip_path,
            target: port("route.target", target)?,
            protocol: WireEnum::from_number("route.protocol", protocol)?,
            redirect,
            tls,
            allow_http,
            basic_auth,
            allow: parse_list("route.allow", allow)?,
            sticky_cookie,
            connect_timeout: connect_timeout.map(Duration::from_nanos),
            response_timeout: response_timeout.map(Duration::from_nanos),
            max_body_size,
            options: or_default(options)?,
        })
    }
}

impl From<ProxyPorts> for types::ProxyPorts {
    fn from(ProxyPorts { http, https }: ProxyPorts) -> Self {
        Self { http: http.into(), https: https.into() }
    }
}

impl TryFrom<types::ProxyPorts> for ProxyPorts {
    type Error = Error;

    fn try_from(types::ProxyPorts { http, https }: types::ProxyPorts) -> Result<Self, Error> {
        Ok(Self { http: port("proxy_ports.http", http)?, https: port("proxy_ports.https", https)? })
    }
}

impl From<KeyedCertificate> for types::KeyedCertificate {
    fn from(KeyedCertificate { chain, key }: KeyedCertificate) -> Self {
        Self { chain, key: key.reveal().to_vec() }
    }
}

impl From<types::KeyedCertificate> for KeyedCertificate {
    fn from(types::KeyedCertificate { chain, key }: types::KeyedCertificate) -> Self {
        Self { chain, key: SecretData::new(key) }
    }
}

impl From<HostCredentials> for types::HostCredentials {
    fn from(HostCredentials { certificate, challenge, htpasswd, public_files }: HostCredentials) -> Self {
        let challenge = challenge.map(|challenge| match challenge {
            AcmeChallenge::Http { token, key_authorization } => {
                Challenge::Http(types::HttpChallengeResponse { token, key_authorization })
            }
            AcmeChallenge::TlsAlpn(pair) => Challenge::TlsAlpn(pair.into()),
        });
        let htpasswd = htpasswd.into_iter().map(|(name, file)| (name, file.reveal().to_vec())).collect();
        let public_files = public_files.into_iter().map(|(name, file)| (name, file.reveal().to_vec())).collect();
        Self { certificate: certificate.map(Into::into), challenge, htpasswd, public_files }
    }
}

impl From<types::HostCredentials> for HostCredentials {
    fn from(types::HostCredentials { certificate, challenge, htpasswd, public_files }: types::HostCredentials) -> Self {
        let challenge = challenge.map(|challenge| match challenge {
            Challenge::Http(types::HttpChallengeResponse { token, key_authorization }) => {
                AcmeChallenge::Http { token, key_authorization }
            }
            Challenge::TlsAlpn(pair) => AcmeChallenge::TlsAlpn(pair.into()),
        });
        let htpasswd = htpasswd.into_iter().map(|(name, file)| (name, SecretData::new(file))).collect();
        let public_files = public_files.into_iter().map(|(name, file)| (name, SecretData::new(file))).collect();
        Self { certificate: certificate.map(Into::into), challenge, htpasswd, public_files }
    }
}
