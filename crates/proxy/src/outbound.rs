//! Converts a client's request into the request that a task receives.

use std::rc::Rc;

use http::header::{self, HeaderMap, HeaderValue};
use http::uri::PathAndQuery;
use http::{Method, Request, Uri, Version, request};
use hyper::body::{Body, Incoming};
use model::BackendProtocol;

use crate::headers;
use crate::load::WaitPermit;
use crate::rejection::Rejection;
use crate::state::Client;
use crate::table::Route;
use crate::upload::{Progress, RequestBody};

/// A request that is ready to be forwarded, possibly more than once.
pub struct Outbound {
    method: Method,
    uri: Uri,
    pub headers: HeaderMap,
    pub body: RequestBody,
    /// `None` if the request has no body.
    pub upload: Option<Rc<Progress>>,
    /// Whether the request needs HTTP/2 without TLS. With TLS, the task selects the version.
    pub is_http2: bool,
    pub is_grpc: bool,
    pub is_websocket: bool,
    /// Set while the request waits for a task to accept it.
    pub wait_permit: Option<WaitPermit>,
}

impl Outbound {
    /// Takes the header fields out of `head`.
    pub fn new(
        head: &mut request::Parts,
        body: Option<Incoming>,
        authority: HeaderValue,
        route: &Route,
        client: &Client,
    ) -> Result<Self, Rejection> {
        let is_grpc = headers::is_grpc(head);
        let is_websocket = headers::is_websocket(head) && body.as_ref().is_none_or(Incoming::is_end_stream);
        let is_http2 = match route.spec.protocol {
            BackendProtocol::Http => is_grpc,
            BackendProtocol::H2c => !is_websocket,
            BackendProtocol::Https => false,
        };

        // A gRPC stream may be silent for any length of time.
        let stall_timeout = (!is_grpc).then_some(client.local.shared.limits.stall_timeout);
        let discard_time = (head.version == Version::HTTP_2).then_some(client.local.shared.limits.shutdown_grace);
        let body = body.map(|body| RequestBody::new(body, route.spec.max_body_size, stall_timeout, discard_time));
        let body = body.unwrap_or_default();
        let mut headers = sanitize(head, &body);
        if is_websocket {
            headers::set_websocket_upgrade(&mut headers);
        }

        let target = target(&head.uri, route)?;
        let uri = if is_http2 {
            headers.remove(header::HOST);
            let uri = Uri::builder().scheme("http").authority(authority.as_bytes()).path_and_query(target);
            uri.build().map_err(|_| Rejection::InvalidHost)?
        } else {
            headers.insert(header::HOST, authority.clone());
            target.into()
        };

        add_forwarding_fields(&mut headers, authority, route, client);
        Ok(Self {
            method: head.method.clone(),
            uri,
            headers,
            upload: body.progress(),
            body,
            is_http2,
            is_grpc,
            is_websocket,
            wait_permit: None,
        })
    }

    /// Returns the request for one attempt, which takes the body.
    pub fn request(&mut self, is_http2: bool) -> Request<RequestBody> {
        self.wait_permit = None;

        let mut request = Request::new(std::mem::take(&mut self.body));
        *request.method_mut() = self.method.clone();
        *request.uri_mut() = self.uri.clone();
        *request.headers_mut() = self.headers.clone();
        if is_http2 && !self.is_http2 {
            move_host_to_uri(&mut request);
        }
        request
    }

    /// Returns whether the request may be sent again although a task may have received it.
    pub fn is_replayable(&self) -> bool {
        self.upload.is_none() && self.method.is_idempotent()
    }
}

/// Converts an HTTP/1.1 request for a TLS connection on which the task has selected HTTP/2.
fn move_host_to_uri(request: &mut Request<RequestBody>) {
    if let Some(host) = request.headers_mut().remove(header::HOST)
        && let Some(target) = request.uri().path_and_query().cloned()
        && let Ok(uri) = Uri::builder().scheme("https").authority(host.as_bytes()).path_and_query(target).build()
    {
        *request.uri_mut() = uri;
    }
}

/// Returns the path and query of `uri`, without the route's prefix if the route strips it.
pub fn target(uri: &Uri, route: &Route) -> Result<PathAndQuery, Rejection> {
    let path = if route.spec.strip_path { route.prefix.strip(uri.path()) } else { None };
    if path.is_none()
        && let Some(target) = uri.path_and_query().filter(|target| target.as_str().starts_with('/'))
    {
        return Ok(target.clone());
    }
    let path = path.filter(|path| !path.is_empty()).unwrap_or("/");
    let target = uri.query().map_or_else(|| path.to_owned(), |query| format!("{path}?{query}"));
    target.try_into().map_err(|_| Rejection::InvalidPath)
}

/// Returns the client's end-to-end fields. The framing fields are derived from `body` and never copied, so that the
/// task cannot disagree with the proxy about where the request ends.
fn sanitize(head: &mut request::Parts, body: &RequestBody) -> HeaderMap {
    let mut headers = std::mem::take(&mut head.headers);
    let accepts_trailers = headers::has_token(&headers, header::TE, "trailers");
    let needs_length = headers.contains_key(header::CONTENT_LENGTH)
        || matches!(head.method, Method::POST | Method::PUT | Method::PATCH);
    headers::remove_hop_by_hop(&mut headers);
    headers::remove_reserved(&mut headers);
    if head.version == Version::HTTP_2 {
        headers::join_cookies(&mut headers);
    }
    if accepts_trailers {
        headers.insert(header::TE, HeaderValue::from_static("trailers"));
    }

    match body.size_hint().exact() {
        Some(0) if !needs_length => None,
        Some(length) => headers.insert(header::CONTENT_LENGTH, length.into()),
        // Without this field, hyper would discard the body of a GET request. It removes the field for HTTP/2.
        None => headers.insert(header::TRANSFER_ENCODING, HeaderValue::from_static("chunked")),
    };
    headers
}

fn add_forwarding_fields(headers: &mut HeaderMap, authority: HeaderValue, route: &Route, client: &Client) {
    headers.insert(headers::X_FORWARDED_FOR, client.address_field.clone());
    headers.insert(headers::X_FORWARDED_HOST, authority);
    headers.insert(headers::X_FORWARDED_PORT, client.port_field.clone());
    headers.insert(headers::X_FORWARDED_PROTO, HeaderValue::from_static(client.scheme.as_str()));
    headers.insert(headers::X_REAL_IP, client.address_field.clone());
    if route.spec.strip_path
        && let Ok(prefix) = HeaderValue::from_str(route.spec.request_path().trim_end_matches('/'))
    {
        headers.insert(headers::X_FORWARDED_PREFIX, prefix);
    }
}
