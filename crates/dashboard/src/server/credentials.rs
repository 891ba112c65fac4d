//! How a browser presents its session.
//!
//! A session has two secrets, and a request needs both. Scripts cannot read the *cookie*, but browsers send it to every
//! port of the host (RFC 6265, section 8.5), including those that containers publish. The *key* is in the page's local
//! storage, which is private to the port.

use axum::http::header::{COOKIE, SEC_WEBSOCKET_PROTOCOL};
use axum::http::{HeaderMap, HeaderName};

use super::origin::Origin;

const KEY_HEADER: &str = "x-orca-key";
/// Scripts cannot add headers to a WebSocket handshake, so they offer the key as a subprotocol with this prefix.
const KEY_PROTOCOL: &str = "key.";

/// Returns the session key of a request.
pub fn key(headers: &HeaderMap) -> Option<&[u8]> {
    let offered =
        || items(headers, SEC_WEBSOCKET_PROTOCOL, b',').find_map(|it| it.strip_prefix(KEY_PROTOCOL.as_bytes()));
    headers.get(KEY_HEADER).map(|key| key.as_bytes()).or_else(offered)
}

/// Returns all values of the session cookie. A page on another port can add cookies of the same name.
pub fn cookies<'a>(headers: &'a HeaderMap, origin: &Origin) -> Vec<&'a [u8]> {
    let prefix = format!("{}=", cookie_name(origin));
    items(headers, COOKIE, b';').filter_map(|cookie| cookie.strip_prefix(prefix.as_bytes())).collect()
}

/// Returns the `Set-Cookie` value that stores the session cookie, or deletes it if `value` is `None`.
pub fn set_cookie(origin: &Origin, value: Option<&str>) -> String {
    let secure = if origin.is_tls { "; Secure" } else { "" };
    let expiry = if value.is_none() { "; Max-Age=0" } else { "" };
    format!(
        "{}={}; Path=/api; HttpOnly; SameSite=Strict{secure}{expiry}",
        cookie_name(origin),
        value.unwrap_or_default()
    )
}

/// The name contains the port, so that dashboards on one host do not replace each other's cookies.
fn cookie_name(origin: &Origin) -> String {
    format!("orca_dashboard_{}", origin.authority.port_u16().unwrap_or(if origin.is_tls { 443 } else { 80 }))
}

/// Splits a header into bytes instead of text, because the cookies of other applications need not be ASCII.
fn items(headers: &HeaderMap, name: HeaderName, separator: u8) -> impl Iterator<Item = &[u8]> {
    let values = headers.get_all(name).into_iter();
    values.flat_map(move |value| value.as_bytes().split(move |byte| *byte == separator)).map(<[u8]>::trim_ascii)
}
