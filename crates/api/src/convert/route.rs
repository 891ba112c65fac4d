//! Conversions for HTTP routes and their certificates.

use model::proxy::{AcmeChallenge, HostCredentials, KeyedCertificate, ProxyPorts};
use model::{RouteTls, SecretData};

use super::encoding::{
    Encoding, Enum, List, Map, Message, Nanos, Narrow, OmitDefault, Optional, OrEmpty, Revealed, Same, Text, Time,
    messages,
};
use crate::types::host_credentials::Challenge;
use crate::{Error, log, types};

messages! {
    CertificateStatus as "certificate" { source: Text, issuer, expires_at: Time, error, next_attempt: Time }

    RouteSpec as "route" {
        host,
        path,
        strip_path,
        tls & certificate & key: Tls,
        target: Narrow,
        protocol: Enum,
        redirect,
        allow_http,
        basic_auth,
        allow: List<Text>,
        sticky_cookie,
        connect_timeout: Optional<Nanos>,
        response_timeout: Optional<Nanos>,
        max_body_size,
        options: OmitDefault,
    }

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

messages! {
    ProxyPorts => types::ProxyPorts as "proxy_ports" { http: Narrow, https: Narrow }

    KeyedCertificate => log::KeyPair as "key_pair" { chain, key: OrEmpty<Revealed> }
}

/// The TLS mode of a route, and the names of the secrets with its certificate and key.
struct Tls;

impl Encoding<RouteTls, (i32, String, String)> for Tls {
    fn encode(value: RouteTls) -> (i32, String, String) {
        let mode = match value {
            RouteTls::Auto => types::RouteTls::Auto,
            RouteTls::Local => types::RouteTls::Local,
            RouteTls::Off => types::RouteTls::Off,
            RouteTls::Secrets { certificate, key } => return (types::RouteTls::Secrets.into(), certificate, key),
        };
        (mode.into(), String::new(), String::new())
    }

    fn decode(field: &'static str, (mode, certificate, key): (i32, String, String)) -> Result<RouteTls, Error> {
        Ok(match types::RouteTls::try_from(mode).map_err(|_| Error::invalid(field, mode))? {
            types::RouteTls::Auto => RouteTls::Auto,
            types::RouteTls::Local => RouteTls::Local,
            types::RouteTls::Off => RouteTls::Off,
            types::RouteTls::Secrets => RouteTls::Secrets { certificate, key },
        })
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
