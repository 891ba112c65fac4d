//! Checks `Host` against DNS rebinding, and `Origin` against requests from other pages.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use axum::extract::Request;
use axum::http::header::{HOST, ORIGIN, UPGRADE};
use axum::http::uri::Authority;
use rustls::ServerConfig;
use rustls::pki_types::{CertificateDer, ServerName};

use crate::error::{ApiError, Result};

/// The TLS settings of the listener.
#[derive(Clone)]
pub struct Tls {
    pub config: Arc<ServerConfig>,
    /// The certificate in `config`. Browsers may use the host names that it is valid for.
    pub certificate: CertificateDer<'static>,
}

impl Tls {
    fn is_valid_for(&self, host: &str) -> bool {
        let Ok(certificate) = webpki::EndEntityCert::try_from(&self.certificate) else { return false };
        ServerName::try_from(host).is_ok_and(|name| certificate.verify_is_valid_for_subject_name(&name).is_ok())
    }

    /// Returns the host and port at which a browser most likely reaches `address` and accepts the certificate.
    pub(super) fn authority(&self, address: SocketAddr) -> String {
        match api::tls::dns_names(&self.certificate).iter().find(|name| !name.starts_with('*')) {
            Some(name) if !self.is_valid_for(&address.ip().to_string()) => format!("{name}:{}", address.port()),
            _ if address.ip().is_unspecified() => format!("localhost:{}", address.port()),
            _ => address.to_string(),
        }
    }
}

/// The dashboard's origin as the browser sees it. Behind `ssh -L`, its port differs from the listener's.
pub struct Origin {
    pub is_tls: bool,
    pub authority: Authority,
}

impl Origin {
    /// Returns the origin that a request is addressed to. Fails with status 403 if `Host` is not a name of this server,
    /// or if another origin sent the request.
    pub fn verify(request: &Request, tls: Option<&Tls>) -> Result<Self> {
        let mut hosts = request.headers().get_all(HOST).iter();
        let host = hosts.next().filter(|_| hosts.next().is_none());
        let authority = host.and_then(|host| Authority::try_from(host.as_bytes()).ok());
        let authority = authority.filter(|authority| is_own(authority, tls)).ok_or_else(|| {
            ApiError::forbidden("unknown host name: use localhost, or a name in the dashboard's TLS certificate")
        })?;
        let own = format!("{}://{authority}", if tls.is_some() { "https" } else { "http" });
        if request.headers().get_all(ORIGIN).iter().any(|origin| *origin != own) {
            return Err(ApiError::forbidden("requests from other origins are not allowed"));
        }
        Ok(Self { is_tls: tls.is_some(), authority })
    }
}

fn is_own(authority: &Authority, tls: Option<&Tls>) -> bool {
    let host = authority.host();
    // The parser also accepts user information and any text as the port.
    if authority.as_str() != authority.port_u16().map_or_else(|| host.to_owned(), |port| format!("{host}:{port}")) {
        return false;
    }
    match host.trim_matches(['[', ']']).parse::<IpAddr>() {
        // DNS rebinding needs a name.
        Ok(ip) => ip.is_loopback() || tls.is_some(),
        Err(_) => host.eq_ignore_ascii_case("localhost") || tls.is_some_and(|tls| tls.is_valid_for(host)),
    }
}

/// Rejects an action or a WebSocket handshake without `Origin`. Browsers omit that header only from plain reads.
pub fn require_header(request: &Request) -> Result<()> {
    let headers = request.headers();
    if headers.contains_key(ORIGIN) || (request.method().is_safe() && !headers.contains_key(UPGRADE)) {
        return Ok(());
    }
    Err(ApiError::forbidden("this request requires an Origin header"))
}
