//! Converts HTTP routes.

use model::{RouteOptions, RouteSpec, RouteTls};

use super::fields::nanos;
use crate::types::Route;

/// Returns the `inspect` object of a route.
pub fn route(spec: &RouteSpec) -> Route {
    let RouteSpec {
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
    } = spec.clone();

    let RouteOptions {
        response_headers,
        remove_response_headers,
        compress,
        rate_limit,
        rate_burst,
        forward_auth,
        forward_auth_headers,
        answers_forward_auth,
        request_buffer,
        backend_ca,
        backend_name,
        backend_insecure,
        maintenance_page,
        public,
    } = options;

    let (certificate_secret, key_secret) = match tls {
        RouteTls::Secrets { certificate, key } => (Some(certificate), Some(key)),
        _ => (None, None),
    };

    Route {
        host,
        path,
        strip_path,
        target_port: target,
        protocol: protocol.as_str(),
        redirect,
        tls: spec.tls.as_str(),
        certificate_secret,
        key_secret,
        allow_http,
        basic_auth_secret: basic_auth,
        allow: allow.iter().map(ToString::to_string).collect(),
        sticky_cookie,
        connect_timeout: connect_timeout.map(nanos),
        response_timeout: response_timeout.map(nanos),
        max_body_size,
        response_headers,
        remove_response_headers,
        compress,
        rate_limit: rate_limit.map(|rate| rate.to_string()),
        rate_burst,
        forward_auth: forward_auth.map(|auth| auth.to_string()),
        forward_auth_headers,
        answers_forward_auth,
        request_buffer,
        backend_ca_secret: backend_ca,
        backend_name,
        backend_insecure,
        maintenance_page_secret: maintenance_page,
        public,
    }
}
