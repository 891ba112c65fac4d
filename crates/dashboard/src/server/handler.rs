//! Applies the security rules to every request, before any routing.

use std::sync::Arc;
use std::time::{Duration, Instant};

use api::listener::Stage;
use axum::Router;
use axum::extract::{FromRequest, Request};
use axum::http::header::{ALLOW, CONTENT_SECURITY_POLICY, SET_COOKIE};
use axum::http::{HeaderMap, HeaderValue, Method, StatusCode};
use axum::response::{Html, IntoResponse, Response};
use serde::{Deserialize, Serialize};
use tower::ServiceExt;

use super::assets::Assets;
use super::credentials;
use super::origin::{self, Origin, Tls};
use super::peer::Peer;
use super::sessions::{Secrets, Sessions, random_secret};
use crate::app::App;
use crate::error::{ApiError, Result};
use crate::json::Json;
use crate::routes;

/// How long a request may take, including its body.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);

/// Added to every response that does not set them itself.
const DEFAULT_HEADERS: [(&str, &str); 7] = [
    ("cache-control", "no-store"),
    ("content-security-policy", "default-src 'none'; frame-ancestors 'none'"),
    ("cross-origin-opener-policy", "same-origin"),
    ("cross-origin-resource-policy", "same-origin"),
    ("referrer-policy", "same-origin"),
    ("x-content-type-options", "nosniff"),
    ("x-frame-options", "DENY"),
];

#[derive(Deserialize)]
struct SignIn {
    token: String,
}

#[derive(Serialize)]
struct SignedIn {
    key: String,
}

/// Serves the requests of all connections.
pub struct Handler {
    app: App,
    api: Router,
    assets: Assets,
    sessions: Arc<Sessions>,
    tls: Option<Tls>,
}

impl Handler {
    pub fn new(app: App, assets: Assets, sessions: Arc<Sessions>, tls: Option<Tls>) -> Self {
        Self { api: routes::router(app.clone()), app, assets, sessions, tls }
    }

    /// Responds to a request.
    pub async fn handle(&self, request: Request, peer: &Peer) -> Response {
        let response = tokio::time::timeout(REQUEST_TIMEOUT, self.route(request, peer)).await.map_err(|_| {
            let message = "the request timed out, but may still take effect: check the result before you try again";
            ApiError::new(StatusCode::GATEWAY_TIMEOUT, message)
        });
        let mut response = response.into_response();
        for (name, value) in DEFAULT_HEADERS {
            response.headers_mut().entry(name).or_insert(HeaderValue::from_static(value));
        }
        response
    }

    async fn route(&self, request: Request, peer: &Peer) -> Result<Response> {
        let origin = Origin::verify(&request, self.tls.as_ref())?;
        let path = request.uri().path();
        if path == "/api/sign-in" && request.method() == Method::POST {
            return self.sign_in(request, &origin, peer).await;
        }
        if path == "/api" || path.starts_with("/api/") {
            return self.call_api(request, &origin, peer).await;
        }
        if !matches!(*request.method(), Method::GET | Method::HEAD) {
            return Ok((StatusCode::METHOD_NOT_ALLOWED, [(ALLOW, "GET, HEAD")]).into_response());
        }
        self.assets.file(path, request.headers()).map_or_else(|| self.page(), Ok)
    }

    async fn sign_in(&self, request: Request, origin: &Origin, peer: &Peer) -> Result<Response> {
        let has_origin = origin::require_header(&request);
        let current_key = self.current_key(request.headers(), origin);
        let Json(SignIn { token }) = Json::from_request(request, &()).await.map_err(|_| not_signed_in())?;
        has_origin?;
        if !self.sessions.redeem_token(&token, Instant::now(), || peer.uid()) {
            let message = "the sign-in link has expired, was already used, or belongs to another user";
            return Err(ApiError::new(StatusCode::UNAUTHORIZED, message));
        }

        // A second session would replace the browser's secrets, so that signing out could no longer end the first.
        if let Some(key) = current_key {
            return Ok(Json(SignedIn { key }).into_response());
        }

        let Secrets { cookie, key } = self.sessions.start().map_err(ApiError::internal)?;
        Ok(([(SET_COOKIE, credentials::set_cookie(origin, Some(&cookie)))], Json(SignedIn { key })).into_response())
    }

    /// Returns the key of the session that a request already has.
    fn current_key(&self, headers: &HeaderMap, origin: &Origin) -> Option<String> {
        let key = credentials::key(headers)?;
        self.sessions.authenticate(key, &credentials::cookies(headers, origin))?;
        Some(String::from_utf8_lossy(key).into_owned())
    }

    async fn call_api(&self, mut request: Request, origin: &Origin, peer: &Peer) -> Result<Response> {
        let key = credentials::key(request.headers()).ok_or_else(not_signed_in)?;
        let session = self.sessions.authenticate(key, &credentials::cookies(request.headers(), origin));
        let session = session.ok_or_else(not_signed_in)?;
        origin::require_header(&request)?;

        // From now on, a flood of unauthenticated connections cannot evict this one.
        peer.slot.enter(Stage::User);
        let is_post = request.method() == Method::POST;
        if is_post && request.uri().path() == "/api/sign-out" {
            self.sessions.end(key);
            return Ok(([(SET_COOKIE, credentials::set_cookie(origin, None))], Json(())).into_response());
        }

        request.extensions_mut().insert(session);
        let Ok(mut response) = self.api.clone().oneshot(request).await;
        if is_post {
            self.app.refresh.send_replace(());
        }

        // The daemon rejected the context. For the page, status 401 means that its own session has ended.
        if response.status() == StatusCode::UNAUTHORIZED {
            *response.status_mut() = StatusCode::FORBIDDEN;
        }
        Ok(response)
    }

    /// Returns the application's only page, which selects a view from its URL.
    fn page(&self) -> Result<Response> {
        // xterm.js generates style sheets. The nonce allows those without allowing other inline styles.
        let nonce = random_secret().map_err(ApiError::internal)?;
        let page = self.assets.index().ok_or_else(|| ApiError::internal("the bundle contains no index.html"))?;
        let page = page.replacen("</head>", &format!(r#"<meta name="csp-nonce" content="{nonce}"></head>"#), 1);
        let policy = format!(
            "default-src 'none'; script-src 'self'; style-src 'self' 'nonce-{nonce}'; img-src 'self' data:; \
             font-src 'self'; connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'; \
             require-trusted-types-for 'script'; trusted-types 'none'"
        );
        Ok(([(CONTENT_SECURITY_POLICY, policy)], Html(page)).into_response())
    }
}

fn not_signed_in() -> ApiError {
    ApiError::new(StatusCode::UNAUTHORIZED, "not signed in: open the link that `orca dashboard` prints")
}
