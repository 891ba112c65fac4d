//! Strategies for HTTP routes.

use model::{BackendProtocol, CertificateSource, CertificateStatus, RouteSpec, RouteTls};
use proptest::prelude::*;

use super::{duration, few, maybe, one_of, subnet, text, timestamp};

fn tls() -> impl Strategy<Value = RouteTls> {
    let secrets = (text(), text()).prop_map(|(certificate, key)| RouteTls::Secrets { certificate, key });
    prop_oneof![Just(RouteTls::Auto), Just(RouteTls::Local), Just(RouteTls::Off), secrets]
}

prop_compose! {
    pub fn route_spec()(
        (host, path, tls, allow) in (text(), text(), tls(), few(subnet())),
        (strip_path, allow_http, target, max_body_size) in any::<(bool, bool, u16, Option<u64>)>(),
        protocol in one_of(&[BackendProtocol::Http, BackendProtocol::H2c]),
        (redirect, basic_auth, sticky_cookie) in (maybe(text()), maybe(text()), maybe(text())),
        (connect_timeout, response_timeout) in (maybe(duration()), maybe(duration())),
    ) -> RouteSpec {
        RouteSpec {
            host, path, strip_path, target, protocol, redirect, tls, allow_http, basic_auth, allow, sticky_cookie,
            connect_timeout, response_timeout, max_body_size,
        }
    }
}

prop_compose! {
    pub fn certificate_status()(
        source in one_of(&[CertificateSource::Acme, CertificateSource::Local, CertificateSource::Secrets]),
        (issuer, expires_at, error, next_attempt) in (text(), timestamp(), text(), timestamp()),
    ) -> CertificateStatus {
        CertificateStatus { source, issuer, expires_at, error, next_attempt }
    }
}
