//! Strategies for HTTP routes.

use model::{BackendProtocol, CertificateSource, CertificateStatus, RouteSpec, RouteTls};
use proptest::prelude::*;

use super::{duration, few, maybe, one_of, subnet, text, timestamp};

fn tls() -> impl Strategy<Value = RouteTls> {
    let secrets = (text(), text()).prop_map(|(certificate, key)| RouteTls::Secrets { certificate, key });
    prop_oneof![Just(RouteTls::Auto), Just(RouteTls::Local), Just(RouteTls::Off), secrets]
}

prop_compose! {
    fn route_options()(
        (set, removed, copied) in (few((text(), text())), few(text()), few(text())),
        (compress, backend_insecure, rate_burst, request_buffer) in any::<(bool, bool, Option<u32>, Option<u64>)>(),
        (rate, auth) in (maybe((any::<u32>(), duration())), maybe((text(), text()))),
        (backend_ca, backend_name, maintenance_page) in (maybe(text()), maybe(text()), maybe(text())),
        (answers_forward_auth, public) in (maybe(text()), any::<bool>()),
    ) -> model::RouteOptions {
        model::RouteOptions {
            response_headers: set.into_iter().collect(),
            remove_response_headers: removed.into_iter().collect(),
            rate_limit: rate.map(|(requests, period)| model::RequestRate { requests, period }),
            forward_auth: auth.map(|(service, query)| model::ForwardAuth { service, query }),
            forward_auth_headers: copied.into_iter().collect(),
            answers_forward_auth, public,
            compress, rate_burst, request_buffer, backend_ca, backend_name, backend_insecure, maintenance_page,
        }
    }
}

prop_compose! {
    pub fn route_state()(allow in maybe(few(subnet())), services in few((text(), any::<u128>()))) -> model::RouteState {
        let services = services.into_iter().map(|(name, bits)| (name, model::ServiceId::from_random(bits)));
        model::RouteState {
            maintenance: allow.map(|allow| model::Maintenance { by_deployer: allow.is_empty(), allow }),
            withheld_versions: (1..).take(services.len()).collect(),
            ungranted_hosts: services.clone().map(|(name, _)| name).collect(),
            yielded: services.clone().map(|(name, _)| format!("{name}/old")).collect(),
            is_new: services.len() > 1,
            counts_requests: services.len() > 1,
            holds_requests: services.len() == 1,
            slots: (2..).take(services.len()).collect(),
            tls_checks: services.clone().next().map(|(name, _)| model::TlsChecks {
                spec_version: 2,
                targets: [model::TlsTarget { port: 443, name: Some("web".into()), ca: Some(name.clone()) }].into(),
                cas: [(name, "pem".into())].into(),
            }),
            port_test: (services.len() > 1).then_some(3),
            auth_services: services.collect(),
        }
    }
}

prop_compose! {
    pub fn route_spec()(
        (host, path, tls, allow) in (text(), text(), tls(), few(subnet())),
        (strip_path, allow_http, target, max_body_size) in any::<(bool, bool, u16, Option<u64>)>(),
        protocol in one_of(&[BackendProtocol::Http, BackendProtocol::H2c, BackendProtocol::Https]),
        options in route_options().boxed(),
        (redirect, basic_auth, sticky_cookie) in (maybe(text()), maybe(text()), maybe(text())),
        (connect_timeout, response_timeout) in (maybe(duration()), maybe(duration())),
    ) -> RouteSpec {
        RouteSpec {
            host, path, strip_path, target, protocol, redirect, tls, allow_http, basic_auth, allow, sticky_cookie,
            connect_timeout, response_timeout, max_body_size, options,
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
