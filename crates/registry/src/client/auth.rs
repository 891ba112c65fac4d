//! Registry authentication: HTTP Basic and bearer tokens
//! (<https://distribution.github.io/distribution/spec/auth/token/>).

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use http::header::CONTENT_TYPE;
use http::{HeaderMap, Method, Response, StatusCode};
use hyper::body::Incoming;
use parking_lot::Mutex;
use serde::Deserialize;
use url::Url;

use super::challenge::{self, Challenge};
use super::display::{authority, display_url};
use super::http::{HttpClient, HttpRequest, MAX_RESPONSE_BYTES, RedirectedTo};
use super::{Credentials, Error, Result, endpoint};

/// Lifetime of a token if the server does not specify one.
const DEFAULT_TOKEN_LIFETIME: Duration = Duration::from_secs(60);
/// How long before its expiry a token is treated as expired.
const TOKEN_MARGIN: Duration = Duration::from_secs(5);
const CLIENT_ID: &str = "orca";

/// The credentials for one registry, and the authorizations obtained with them.
pub struct Auth {
    credentials: Option<Credentials>,
    /// Cached authorizations, keyed by scope.
    granted: Mutex<BTreeMap<String, Grant>>,
    /// The URL and headers of the registry's last challenge that was satisfied.
    challenged: Mutex<Option<(Url, HeaderMap)>>,
}

struct Grant {
    header: String,
    expires_at: Option<Instant>,
}

/// The response of a token server.
#[derive(Deserialize)]
struct Token {
    token: Option<String>,
    access_token: Option<String>,
    expires_in: Option<u64>,
    refresh_token: Option<String>,
}

/// An `Authorization` header value, and an optional identity token to store instead of the password.
pub struct Authorization {
    pub header: String,
    pub identity_token: Option<String>,
}

impl Auth {
    pub fn new(credentials: Option<Credentials>) -> Auth {
        Auth { credentials, granted: Mutex::default(), challenged: Mutex::default() }
    }

    /// Returns the cached `Authorization` header for `scope`, unless it has expired.
    fn cached(&self, scope: &str) -> Option<String> {
        let granted = self.granted.lock();
        let grant =
            granted.get(scope).filter(|grant| grant.expires_at.is_none_or(|expires_at| Instant::now() < expires_at))?;
        Some(grant.header.clone())
    }

    /// Returns the `Authorization` header for `scope`, or `None` before the first challenge. A missing or expired token
    /// is requested in advance, because an upload cannot be sent twice, and some registries do not challenge again.
    pub async fn header(&self, http: &HttpClient, scope: &str) -> Result<Option<String>> {
        if let Some(header) = self.cached(scope) {
            return Ok(Some(header));
        }

        let challenged = self.challenged.lock().clone();
        let Some((url, headers)) = challenged else { return Ok(None) };
        self.authorize(http, &url, &headers, scope).await
    }

    /// Handles the challenges in a 401 response from `url`, and returns an `Authorization` header for `scope`. Returns
    /// `None` if no challenge can be satisfied.
    ///
    /// # Errors
    /// Fails if the token request fails.
    pub async fn authorize(
        &self,
        http: &HttpClient,
        url: &Url,
        headers: &HeaderMap,
        scope: &str,
    ) -> Result<Option<String>> {
        Ok(self.authenticate(http, url, headers, scope, false).await?.map(|authorization| authorization.header))
    }

    /// Like [`Auth::authorize`], but if `offline_token` is set, also requests a refresh token that can be stored.
    pub async fn authenticate(
        &self,
        http: &HttpClient,
        url: &Url,
        headers: &HeaderMap,
        scope: &str,
        offline_token: bool,
    ) -> Result<Option<Authorization>> {
        let challenges = challenges(headers);
        let bearer = challenges.iter().find(|challenge| matches!(challenge, Challenge::Bearer { .. }));
        let (authorization, expires_at) = match bearer.or(challenges.first()) {
            Some(Challenge::Bearer { .. }) if let Some(Credentials::RegistryToken(token)) = &self.credentials => {
                (Authorization { header: format!("Bearer {token}"), identity_token: None }, None)
            }
            Some(Challenge::Bearer { realm, service, scope: requested }) => {
                let scope = if scope.is_empty() { requested.clone().unwrap_or_default() } else { scope.to_owned() };
                let token = self.token(http, url, realm, service.as_deref(), &scope, offline_token).await?;
                let lifetime = token.expires_in.map_or(DEFAULT_TOKEN_LIFETIME, Duration::from_secs);
                let expires_at = Instant::now().checked_add(lifetime.saturating_sub(TOKEN_MARGIN));
                let protocol =
                    || Error::Protocol { host: authority(url), reason: "the token server returned no token".into() };
                let text = token
                    .token
                    .into_iter()
                    .chain(token.access_token)
                    .find(|text| !text.is_empty())
                    .ok_or_else(protocol)?;
                (Authorization { header: format!("Bearer {text}"), identity_token: token.refresh_token }, expires_at)
            }
            Some(Challenge::Basic) => match self.credentials.as_ref().and_then(Credentials::basic) {
                Some(header) => (Authorization { header, identity_token: None }, None),
                None => return Ok(None),
            },
            None => return Ok(None),
        };

        let grant = Grant { header: authorization.header.clone(), expires_at };
        self.granted.lock().insert(scope.to_owned(), grant);
        *self.challenged.lock() = Some((url.clone(), headers.clone()));
        Ok(Some(authorization))
    }

    async fn token(
        &self,
        http: &HttpClient,
        url: &Url,
        realm: &str,
        service: Option<&str>,
        scope: &str,
        offline_token: bool,
    ) -> Result<Token> {
        let insecure = |url: &Url| endpoint::may_be_insecure(url, &http.settings().insecure);
        // Validate the token server's URL like a redirect: the registry chooses that URL, but credentials must not be
        // sent in cleartext.
        let realm = endpoint::redirect(url, realm, insecure(url));
        let realm = realm.map_err(|reason| Error::Redirect { url: display_url(url), reason })?;

        // Even if the registry is insecure, reject a downgrade to plain HTTP on another host, unless that host is
        // configured as insecure too.
        let is_downgrade = url.scheme() == "https" && realm.url.scheme() == "http";
        if is_downgrade && realm.url.host() != url.host() && !insecure(&realm.url) {
            return Err(Error::PlainRealm { host: authority(url), realm: display_url(&realm.url) });
        }

        let public = !realm.same_origin && http.check_redirect(url, &realm.url, false).await?;
        let realm = realm.url;
        let scopes = scope.split(' ').filter(|scope| !scope.is_empty());
        let response = if let Some(Credentials::IdentityToken(token)) = &self.credentials {
            let scopes = scopes.collect::<Vec<_>>().join(" ");
            let pairs = [
                ("grant_type", "refresh_token"),
                ("client_id", CLIENT_ID),
                ("service", service.unwrap_or_default()),
                ("scope", &scopes),
                ("refresh_token", token),
            ];

            let form = url::form_urlencoded::Serializer::new(String::new()).extend_pairs(pairs).finish();
            let mut call = HttpRequest::new(Method::POST, realm.clone(), insecure(&realm));
            call.public_only = public;
            let call = call.header(CONTENT_TYPE, "application/x-www-form-urlencoded");
            http.post(&call, form).await?
        } else {
            let mut requested = realm.clone();
            requested.query_pairs_mut().extend_pairs(service.map(|service| ("service", service)));
            requested.query_pairs_mut().extend_pairs(scopes.map(|scope| ("scope", scope)));
            if let Some(Credentials::Password { username, .. }) = &self.credentials {
                requested.query_pairs_mut().append_pair("account", username);
            }
            if offline_token {
                requested.query_pairs_mut().append_pair("offline_token", "true").append_pair("client_id", CLIENT_ID);
            }

            let mut call = HttpRequest::new(Method::GET, requested, insecure(&realm));
            call.public_only = public;
            call.authorization = self.credentials.as_ref().and_then(Credentials::basic);
            http.get(&call).await?
        };
        if !response.status().is_success() {
            return Err(http.status_error("GET", &realm, response).await);
        }

        let bytes = http.read(&realm, response.into_body(), MAX_RESPONSE_BYTES, "the token").await?;
        let invalid =
            |_| Error::Protocol { host: authority(&realm), reason: "the token response is not valid JSON".into() };
        serde_json::from_slice(&bytes).map_err(invalid)
    }
}

/// Returns the supported challenges of a response.
pub fn challenges(headers: &HeaderMap) -> Vec<Challenge> {
    let values = headers.get_all(http::header::WWW_AUTHENTICATE).iter().filter_map(|value| value.to_str().ok());
    values.flat_map(challenge::parse).collect()
}

/// Repeats a read that the target of a redirect has challenged, with an anonymous token. Returns `None` if the target
/// needs a login.
pub async fn read_anonymously(
    http: &HttpClient,
    target: RedirectedTo,
    scope: &str,
) -> Result<Option<Response<Incoming>>> {
    let RedirectedTo { mut call, headers } = target;
    if !call.method.is_safe() {
        return Ok(None);
    }

    // The repository may have another name there.
    let names_scope = challenges(&headers).iter().any(|it| matches!(it, Challenge::Bearer { scope: Some(_), .. }));
    let scope = if names_scope { "" } else { scope };
    let token_client = http.for_redirect_target(&call.url);
    let granted = Auth::new(None).authorize(&token_client, &call.url, &headers, scope).await;
    call.authorization = match granted {
        Ok(None) | Err(Error::Status { status: 401 | 403, .. }) => return Ok(None),
        granted => granted?,
    };

    let response = http.get(&call).await?;
    Ok((response.status() != StatusCode::UNAUTHORIZED).then_some(response))
}
