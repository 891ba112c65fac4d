//! Conversions for HTTP routes and their certificates.

use std::time::Duration;

use crate::model;
use crate::model::RouteTls;
use crate::model::proxy::ProxyPorts;

use super::encoding::{Encoding, List, Message, Nanos, Narrow, Optional, Same, Text, messages};
use super::{WireEnum, nanos, or_default, parse_list, port, strings};
use crate::api::{Error, types};

messages! {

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
    }

    RequestRate as "rate_limit" { requests, period: Nanos }

    ForwardAuth as "forward_auth" { service, query }

    AuthCheck as "auth_check" { port: Narrow, path }

    HeldRoute as "held_route" { spec_version, destination: Optional<Message> }


    Maintenance as "maintenance" { allow: List<Text>, by_deployer }


    BackendCa as "backend_ca" { name, id: Text, certificates: List<Same> }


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
