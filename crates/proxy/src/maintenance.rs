//! Answers with a page while a service is in maintenance or has no task that serves.

use std::net::IpAddr;

use http::{HeaderValue, Response, header};
use hyper::body::Bytes;

use crate::exchange::Content;
use crate::rejection::Rejection;
use crate::table::Route;

const DEFAULT_PAGE: &str = r#"<!doctype html>
<html lang="en">
<meta name="viewport" content="width=device-width">
<meta name="color-scheme" content="light dark">
<title>Down for maintenance</title>
<body style="font-family: system-ui, sans-serif; text-align: center; margin-top: 30vh">
<h1>Down for maintenance</h1>
<p>Please try again later.</p>
"#;

/// Rejects a request during maintenance, unless `client` is allowed to pass.
pub fn admit(route: &Route, client: IpAddr) -> Result<(), Rejection> {
    match &route.maintenance {
        Some(order) if !order.allow.iter().any(|range| range.contains(client)) => Err(Rejection::Maintenance),
        _ => Ok(()),
    }
}

/// Returns the page that replaces the text of `error`, if there is one.
pub fn page(route: &Route, error: Rejection) -> Option<Response<Content>> {
    let html = match error {
        Rejection::Maintenance => route.maintenance_page.clone().unwrap_or(Bytes::from_static(DEFAULT_PAGE.as_bytes())),
        Rejection::NoBackend | Rejection::Unreachable | Rejection::ConnectTimeout => route.maintenance_page.clone()?,
        _ => return None,
    };

    let mut response = Response::new(Content::Text(html));
    *response.status_mut() = error.status();
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static("text/html; charset=utf-8"));
    response.headers_mut().insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    Some(response)
}
