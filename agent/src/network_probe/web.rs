//! HTTP and HTTPS probes.

use std::net::SocketAddr;
use std::sync::Arc;

use bytes::Bytes;
use http::header::{ACCEPT, CONNECTION, HOST, LOCATION, USER_AGENT};
use http::response::Parts;
use http::{HeaderName, HeaderValue, Request};
use http_body_util::{BodyExt, Empty};
use model::HttpProbe;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::pki_types::ServerName;
use url::{Position, Url};

use super::{Failure, Target, bounded, failed, not_run};

const REDIRECTS_MAX: usize = 10;

/// Requests the probe's path. A redirect to another scheme, host or port passes without being followed.
pub(super) async fn check(target: &Target<'_>, probe: &HttpProbe) -> Result<String, Failure> {
    let mut path = probe.path.clone();
    for _ in 0..=REDIRECTS_MAX {
        let stream = target.connect(probe.address(), probe.port).await?;
        let peer = stream.peer_addr().map_err(failed)?;
        let stream = bounded(stream, target.read_limit);
        let authority = authority(probe, peer);
        let request = request(probe, &authority, &path).map_err(failed)?;

        let response = if probe.is_https {
            let name = authority.split(':').next().and_then(|host| ServerName::try_from(host.to_owned()).ok());
            Box::pin(exchange_tls(stream, name.unwrap_or(ServerName::IpAddress(peer.ip().into())), request)).await?
        } else {
            exchange(stream, request).await?
        };

        let status = response.status.as_u16();
        match redirect(&response, &format!("{}://{authority}{path}", probe.scheme())) {
            Some(next) => path = next,
            None if (200..400).contains(&status) => return Ok(format!("HTTP status {status}")),
            None => return Err(failed(format!("HTTP status {status}"))),
        }
    }
    Err(failed(format!("more than {REDIRECTS_MAX} redirects")))
}

/// Returns the value of the `Host` header.
fn authority(probe: &HttpProbe, peer: SocketAddr) -> String {
    let header = probe.headers.iter().find(|(name, _)| name.eq_ignore_ascii_case("host"));
    match (header, &probe.host) {
        (Some((_, value)), _) => value.clone(),
        (None, Some(name)) if probe.address().is_none() => format!("{name}:{}", probe.port),
        (None, _) => peer.to_string(),
    }
}

fn request(probe: &HttpProbe, authority: &str, path: &str) -> Result<Request<Empty<Bytes>>, http::Error> {
    let mut request = Request::get(path)
        .header(HOST, authority)
        .header(USER_AGENT, "orca-probe")
        .header(ACCEPT, "*/*")
        .header(CONNECTION, "close")
        .body(Empty::new())?;

    for (name, value) in &probe.headers {
        request.headers_mut().insert(HeaderName::from_bytes(name.as_bytes())?, HeaderValue::from_str(value)?);
    }
    Ok(request)
}

/// Returns the path and query to which `response` redirects, if they have the same origin as `url`.
fn redirect(response: &Parts, url: &str) -> Option<String> {
    let location = response.headers.get(LOCATION).filter(|_| response.status.is_redirection())?;
    let current = Url::parse(url).ok()?;
    let next = current.join(location.to_str().ok()?).ok()?;
    (next.origin() == current.origin()).then(|| next[Position::BeforePath..Position::AfterQuery].to_owned())
}

async fn exchange_tls(
    stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    name: ServerName<'static>,
    request: Request<Empty<Bytes>>,
) -> Result<Parts, Failure> {
    let config = http_client::tls::client_config(http_client::tls::Trust::Anyone, Vec::new()).map_err(not_run)?;
    let connected = TlsConnector::from(Arc::new(config)).connect(name, stream).await;
    exchange(connected.map_err(|error| failed(format!("TLS handshake: {error}")))?, request).await
}

async fn exchange(
    stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    request: Request<Empty<Bytes>>,
) -> Result<Parts, Failure> {
    // Only the status counts, but a server whose response is left unread logs a connection reset.
    let (head, mut body) = http_client::exchange(stream, request).await.map_err(failed)?.into_parts();
    while let Some(Ok(_)) = body.frame().await {}
    Ok(head)
}
