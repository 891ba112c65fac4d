//! Finds the client behind trusted HTTP proxies.

use std::net::{IpAddr, SocketAddr};

use http::uri::Authority;
use http::{HeaderMap, HeaderValue};
use model::EdgeSettings;

use crate::headers::{self, X_FORWARDED_FOR, X_FORWARDED_PROTO};
use crate::options::Scheme;
use crate::state::Client;

/// The most entries of `X-Forwarded-For` that are read.
const HOPS_MAX: usize = 32;

/// Returns the client of one request, or `None` if `peer` is not a trusted proxy.
pub fn client(
    peer: &Client,
    edge: &EdgeSettings,
    fields: &HeaderMap,
    authority: Option<&HeaderValue>,
) -> Option<Client> {
    if !edge.trusts(peer.address) {
        return None;
    }

    let mut client = Client { is_behind_balancer: true, ..peer.clone() };
    if let Some(address) = address(edge, fields) {
        client.address = address;
        client.address_field = HeaderValue::try_from(address.to_string()).ok()?;
        client.source = peer.local.shared.sources.get(address);
    }

    if let Some((scheme, default_port)) = scheme(fields) {
        // Many proxies pass on a client's `X-Forwarded-Port`, which could then poison a cache.
        let port = authority.and_then(|value| Authority::try_from(value.as_bytes()).ok()?.port_u16());
        client.scheme = scheme;
        client.port_field = port.unwrap_or(default_port).into();
    }
    Some(client)
}

/// Returns the last address that is not a trusted proxy. The client may have written everything before it.
fn address(edge: &EdgeSettings, fields: &HeaderMap) -> Option<IpAddr> {
    let hops = headers::elements(fields, X_FORWARDED_FOR, b',').rev().take(HOPS_MAX);
    let mut found = None;

    for address in hops.map_while(parse_address) {
        found = Some(address);
        if !edge.trusts(address) {
            break;
        }
    }
    found
}

/// Azure's Application Gateway appends the client's port.
fn parse_address(entry: &[u8]) -> Option<IpAddr> {
    let text = str::from_utf8(entry).ok()?;
    let address = text.parse::<IpAddr>().or_else(|_| text.parse::<SocketAddr>().map(|it| it.ip()));
    Some(address.ok()?.to_canonical())
}

/// Returns the scheme of the first hop, and its default port. That of a later hop could cause a redirect loop.
fn scheme(fields: &HeaderMap) -> Option<(Scheme, u16)> {
    let name = headers::elements(fields, X_FORWARDED_PROTO, b',').next()?.to_ascii_lowercase();
    match name.as_slice() {
        b"https" | b"wss" => Some((Scheme::Https, 443)),
        b"http" | b"ws" => Some((Scheme::Http, 80)),
        _ => None,
    }
}
