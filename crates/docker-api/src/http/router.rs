//! Finds and runs the handler of a request.
//!
//! Names may contain slashes and appear in the middle of a path, as in `/images/a/b:c/json`. axum's router cannot match
//! those, so only its handlers and extractors are used.

use std::sync::Arc;

use axum::body::HttpBody;
use axum::extract::{FromRequestParts, Request};
use axum::handler::Handler;
use axum::http::header::LOCATION;
use axum::http::request::Parts;
use axum::http::{Extensions, HeaderValue, Method, StatusCode};
use axum::response::{IntoResponse, Response};
use client::http_error::{ApiError, Result};
use futures::FutureExt;
use futures::future::BoxFuture;
use model::access::Role;

use super::body;
use super::engine::Caller;
use super::query::Query;
use super::version::ApiVersion;

const PARAMETER: &str = "{name}";
const SERVER: &str = concat!("Orca/", env!("CARGO_PKG_VERSION"), " (linux)");
/// The maximum size in bytes of the form of a viewer or deployer, which is read before their other limits apply.
const LIMITED_FORM_MAX: usize = 64 << 10;

type BoxHandler = Box<dyn Fn(Request) -> BoxFuture<'static, Response> + Send + Sync>;

/// The routes of the API, and the state that their handlers share.
#[derive(Default)]
pub struct Routes {
    handlers: Vec<(&'static str, BoxHandler)>,
    state: Extensions,
}

impl Routes {
    /// Adds a route such as `GET /containers/{name}/json`. If several routes match, the most specific one is used.
    #[must_use]
    pub fn route<T: 'static>(mut self, route: &'static str, handler: impl Handler<T, ()>) -> Self {
        self.handlers.push((route, Box::new(move |request| handler.clone().call(request, ()).boxed())));
        self
    }

    /// Adds shared state, which handlers extract with [`axum::Extension`].
    #[must_use]
    pub fn with(mut self, state: impl Clone + Send + Sync + 'static) -> Self {
        self.state.insert(state);
        self
    }

    /// Returns every route, as it was passed to [`route`](Self::route).
    pub fn names(&self) -> impl Iterator<Item = &'static str> {
        self.handlers.iter().map(|(route, _)| *route)
    }

    /// Authorizes a request and runs its handler.
    pub async fn handle(&self, caller: Arc<dyn Caller>, request: Request) -> Response {
        let mut response = self.dispatch(caller, request).await.into_response();
        let headers = response.headers_mut();
        if let Ok(version) = HeaderValue::try_from(ApiVersion::CURRENT.to_string()) {
            headers.insert("api-version", version);
        }
        for (name, value) in [("docker-experimental", "false"), ("ostype", "linux"), ("server", SERVER)] {
            headers.insert(name, HeaderValue::from_static(value));
        }
        response
    }

    async fn dispatch(&self, caller: Arc<dyn Caller>, mut request: Request) -> Result<Response> {
        let (_, path) = ApiVersion::split(request.uri().path())?;
        let line = format!("{} {}", request.method(), percent_encoding::percent_decode_str(path).decode_utf8_lossy());
        let matching =
            self.handlers.iter().filter_map(|(route, handler)| Some((*route, handler, capture(route, &line)?)));
        let best = matching.min_by_key(|(_, _, name)| name.len());
        let Some((route, handler, name)) = best else { return without_route(&request) };
        caller.authorize(route, name)?;

        let mut query = Query::default();
        query.prepend(request_target::query(&request).as_bytes())?;
        if has_form(route, &request, &query) {
            let max_bytes = if caller.principal().role == Role::Admin { body::BODY_MAX } else { LIMITED_FORM_MAX };
            let form = body::read(std::mem::take(request.body_mut()), max_bytes).await?;
            query.prepend(&form)?;
            // A handler that expects JSON must reject this body, and not take it for an empty one.
            *request.body_mut() = form.into();
        }

        let extensions = request.extensions_mut();
        extensions.extend(self.state.clone());
        extensions.insert(Name(name.to_owned()));
        extensions.insert(query);
        extensions.insert(caller.clone());

        let body_bytes = request.body().size_hint().exact();
        Ok(caller.limit(route, body_bytes, handler(request)).await)
    }
}

/// Returns whether the body has parameters. curl also gives archives the media type of a form by default.
fn has_form(route: &str, request: &Request, query: &Query) -> bool {
    let is_upload = match route {
        "POST /build" | "POST /images/load" => true,
        "POST /images/create" => query.get("fromSrc") == Some("-"),
        _ => false,
    };
    route.starts_with("POST ") && !is_upload && body::media_type(request) == "application/x-www-form-urlencoded"
}

/// Answers a request that matches no route. A path with `//` or `..` is redirected and not served, so that it cannot
/// get past a proxy that allows only some paths.
fn without_route(request: &Request) -> Result<Response> {
    if request.method() == Method::OPTIONS {
        return Ok(StatusCode::OK.into_response());
    }

    let path = request.uri().path();
    let clean = model::clean_container_path(path);
    if clean.trim_end_matches('/') == path.trim_end_matches('/') {
        return Err(ApiError::not_found("page not found"));
    }

    let query = request.uri().query().map(|query| format!("?{query}")).unwrap_or_default();
    Ok((StatusCode::MOVED_PERMANENTLY, [(LOCATION, format!("{clean}{query}"))]).into_response())
}

/// Matches `METHOD PATH` against a route, and returns the text of its first parameter, or `""` if it has none.
fn capture<'a>(route: &str, line: &'a str) -> Option<&'a str> {
    let Some((prefix, suffix)) = route.split_once(PARAMETER) else {
        return (line.strip_suffix('/').unwrap_or(line) == route).then_some("");
    };
    let rest = line.strip_prefix(prefix)?;
    let name = match suffix.strip_suffix(PARAMETER) {
        Some(separator) => rest.split_once(separator)?.0,
        None => rest.strip_suffix(suffix)?,
    };
    Some(name.trim_start_matches('/')).filter(|name| !name.is_empty())
}

/// The decoded `{name}` of a route, without a leading slash. Never empty.
#[derive(Debug, Clone)]
pub struct Name(pub String);

impl<S: Sync> FromRequestParts<S> for Name {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self> {
        parts.extensions.get().cloned().ok_or_else(|| ApiError::internal("the route has no name parameter"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_may_contain_slashes_but_may_not_be_empty() {
        for (route, line, name) in [
            ("GET /images/{name}/json", "GET /images/a/json:c/json", Some("a/json:c")),
            ("GET /images/{name}/json", "GET /images/json", None),
            ("GET /containers/{name}/json", "GET /containers//web/json", Some("web")),
            ("DELETE /containers/{name}", "DELETE /containers//", None),
            ("DELETE /containers/{name}/checkpoints/{name}", "DELETE /containers/a/checkpoints/b", Some("a")),
            ("GET /networks", "GET /networks/", Some("")),
            ("GET /networks", "POST /networks", None),
        ] {
            assert_eq!(capture(route, line), name, "{line}");
        }
    }
}
