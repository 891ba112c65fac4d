//! Validates and rewrites header fields.

use std::borrow::Cow;

use http::header::{self, HeaderMap, HeaderName, HeaderValue};
use http::{Method, StatusCode, Version, request};

use crate::rejection::Rejection;

pub const X_FORWARDED_FOR: HeaderName = HeaderName::from_static("x-forwarded-for");
pub const X_FORWARDED_HOST: HeaderName = HeaderName::from_static("x-forwarded-host");
pub const X_FORWARDED_PORT: HeaderName = HeaderName::from_static("x-forwarded-port");
pub const X_FORWARDED_PREFIX: HeaderName = HeaderName::from_static("x-forwarded-prefix");
pub const X_FORWARDED_PROTO: HeaderName = HeaderName::from_static("x-forwarded-proto");
pub const X_FORWARDED_USER: HeaderName = HeaderName::from_static("x-forwarded-user");
pub const X_REAL_IP: HeaderName = HeaderName::from_static("x-real-ip");

/// Returns the host and port that a request names. The request target and the `Host` field must agree.
pub fn authority(head: &request::Parts) -> Result<HeaderValue, Rejection> {
    let mut fields = head.headers.get_all(header::HOST).iter();
    let target = head.uri.authority().map(|authority| authority.as_str().as_bytes());
    match (target, fields.next(), fields.next()) {
        (Some(target), None, _) => HeaderValue::from_bytes(target).map_err(|_| Rejection::InvalidHost),
        (_, Some(field), None) if target.is_none_or(|target| target.eq_ignore_ascii_case(field.as_bytes())) => {
            Ok(field.clone())
        }
        _ => Err(Rejection::InvalidHost),
    }
}

/// Returns the lowercase host of an authority, without its port or trailing dot.
pub fn host_name(authority: &HeaderValue) -> Result<Cow<'_, str>, Rejection> {
    let text = authority.to_str().map_err(|_| Rejection::InvalidHost)?;
    if text.starts_with('[') {
        return ipv6_literal(text).map(Cow::Borrowed).ok_or(Rejection::NoRoute);
    }

    let (name, port) = text.split_once(':').unwrap_or((text, ""));
    let name = name.strip_suffix('.').unwrap_or(name);
    let is_valid = (1..=253).contains(&name.len())
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'.' | b'_'))
        && port.len() <= 5
        && port.bytes().all(|byte| byte.is_ascii_digit());
    if !is_valid {
        return Err(Rejection::InvalidHost);
    }
    Ok(if name.bytes().any(|byte| byte.is_ascii_uppercase()) { name.to_ascii_lowercase().into() } else { name.into() })
}

/// Returns the bracketed address of a valid authority such as `[::1]:80`.
fn ipv6_literal(authority: &str) -> Option<&str> {
    let (literal, port) = authority.split_at(authority.find(']')? + 1);
    let port = if port.is_empty() { ":0" } else { port };
    [literal, port].concat().parse::<std::net::SocketAddrV6>().is_ok().then_some(literal)
}

/// Returns the trimmed elements of all fields called `name`.
pub fn elements(headers: &HeaderMap, name: HeaderName, separator: u8) -> impl DoubleEndedIterator<Item = &[u8]> {
    let values = headers.get_all(name).into_iter();
    values.flat_map(move |value| value.as_bytes().split(move |byte| *byte == separator)).map(<[u8]>::trim_ascii)
}

pub fn has_token(headers: &HeaderMap, name: HeaderName, token: &str) -> bool {
    elements(headers, name, b',').any(|element| element.eq_ignore_ascii_case(token.as_bytes()))
}

pub fn cookie<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a [u8]> {
    elements(headers, header::COOKIE, b';').find_map(|pair| pair.strip_prefix(name.as_bytes())?.strip_prefix(b"="))
}

/// Joins the cookie fields of an HTTP/2 request, because HTTP/1.1 allows only one (RFC 9113, section 8.2.3).
pub fn join_cookies(headers: &mut HeaderMap) {
    let fields: Vec<_> = headers.get_all(header::COOKIE).iter().map(HeaderValue::as_bytes).collect();
    if fields.len() > 1
        && let Ok(joined) = HeaderValue::from_bytes(&fields.join(b"; ".as_slice()))
    {
        headers.insert(header::COOKIE, joined);
    }
}

/// Returns whether a message has a transfer coding other than a single `chunked`, which hyper does not decode.
pub fn has_unsupported_encoding(headers: &HeaderMap) -> bool {
    let mut codings = elements(headers, header::TRANSFER_ENCODING, b',');
    codings.next().is_some_and(|first| !first.eq_ignore_ascii_case(b"chunked") || codings.next().is_some())
}

/// No other upgrade is forwarded: after `Upgrade: h2c`, a client could send requests that bypass routing.
pub fn is_websocket(head: &request::Parts) -> bool {
    head.version == Version::HTTP_11
        && head.method == Method::GET
        && has_token(&head.headers, header::UPGRADE, "websocket")
        && has_token(&head.headers, header::CONNECTION, "upgrade")
}

pub fn set_websocket_upgrade(headers: &mut HeaderMap) {
    headers.insert(header::CONNECTION, HeaderValue::from_static("Upgrade"));
    headers.insert(header::UPGRADE, HeaderValue::from_static("websocket"));
}

/// Excludes `application/grpc-web`, which works over HTTP/1.1.
pub fn is_grpc(head: &request::Parts) -> bool {
    let suffix = || head.headers.get(header::CONTENT_TYPE)?.as_bytes().strip_prefix(b"application/grpc");
    head.version == Version::HTTP_2 && matches!(suffix(), Some([] | [b'+' | b';', ..]))
}

/// Returns the HTTP equivalent of a gRPC error: 500 for UNKNOWN, INTERNAL, UNAVAILABLE and DATA_LOSS, and otherwise
/// 400. That includes DEADLINE_EXCEEDED and UNIMPLEMENTED, because the client chooses the deadline and the method.
pub fn grpc_error(fields: &HeaderMap) -> Option<StatusCode> {
    match fields.get("grpc-status")?.as_bytes() {
        b"0" => None,
        b"2" | b"13" | b"14" | b"15" => Some(StatusCode::INTERNAL_SERVER_ERROR),
        _ => Some(StatusCode::BAD_REQUEST),
    }
}

/// Removes the fields that apply to a single connection (RFC 9110, section 7.6.1).
pub fn remove_hop_by_hop(headers: &mut HeaderMap) {
    let listed = elements(headers, header::CONNECTION, b',').filter_map(|name| str::from_utf8(name).ok());
    let listed = listed.filter(|name| !name.eq_ignore_ascii_case("keep-alive") && headers.contains_key(*name));
    for name in listed.map(str::to_owned).collect::<Vec<_>>() {
        headers.remove(name);
    }
    headers.remove(header::CONNECTION);
    remove_matching(headers, |name| {
        matches!(name, "keep-alive" | "te" | "transfer-encoding" | "upgrade" | "http2-settings")
            || matches!(name, "proxy-connection" | "proxy-authenticate" | "proxy-authorization")
    });
}

/// Removes the request fields that applications trust to come from a proxy, and those that delimit the body.
pub fn remove_reserved(headers: &mut HeaderMap) {
    const PREFIX: &str = "x-forwarded";
    const NAMES: [&str; 15] = [
        "client-ip",
        "content-length",
        "expect",
        "forwarded",
        "forwarded-for",
        // CGI exports it as HTTP_PROXY (CVE-2016-5385).
        "proxy",
        "transfer-encoding",
        "true-client-ip",
        "x-client-ip",
        "x-cluster-client-ip",
        "x-original-uri",
        "x-original-url",
        "x-real-ip",
        "x-replaced-path",
        "x-rewrite-url",
    ];

    let is_alias =
        |name: &str, reserved: &str| name.len() == reserved.len() && canonical_name(name).eq(reserved.bytes());

    remove_matching(headers, |name| {
        name.get(..PREFIX.len()).is_some_and(|start| is_alias(start, PREFIX))
            || NAMES.iter().any(|reserved| is_alias(name, reserved))
    });
}

/// Replaces punctuation with `-`. CGI, WSGI and PHP give `X_Real_IP` and `X.Real.IP` the variable name of `X-Real-IP`.
pub fn canonical_name(name: &str) -> impl Iterator<Item = u8> {
    name.bytes().map(|byte| if byte.is_ascii_alphanumeric() { byte } else { b'-' })
}

/// Removes the fields whose lowercase name `matches`.
pub fn remove_matching(headers: &mut HeaderMap, matches: impl Fn(&str) -> bool) {
    for name in headers.keys().filter(|name| matches(name.as_str())).cloned().collect::<Vec<_>>() {
        headers.remove(name);
    }
}
