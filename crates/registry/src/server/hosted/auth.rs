//! Registry authentication and authorization. Clients use a password, or a bearer token that the registry issues at
//! `/token` (<https://distribution.github.io/distribution/spec/auth/token/>).

use std::time::SystemTime;

use http::{HeaderMap, Method, Request, StatusCode, Uri, header};
use image::Result;
use serde_json::json;

use super::htpasswd::Users;
use super::tokens::{Access, Claims, TOKEN_LIFETIME, TokenIssuer};
use super::uploads::mount_source;
use crate::server::response::{self, HttpResponse, with_header};
use crate::server::route::{self, Route};

/// Path of the token endpoint.
const TOKEN_PATH: &str = "/token";
/// The `service` name that the registry sends in its token challenge.
const SERVICE: &str = "orca-registry";
/// The actions that authenticated users may perform.
const ALL_ACTIONS: &[&str] = &["pull", "push", "delete", "*"];

/// The kind of client that sent an authorized request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Principal {
    /// A user, authenticated by password or token.
    User,
    /// An anonymous client, using the token that a public registry issues without a password.
    Anonymous,
}

/// Authenticates and authorizes registry requests.
pub struct Authenticator {
    users: Users,
    tokens: TokenIssuer,
    /// Whether anonymous clients may pull.
    public: bool,
}

impl Authenticator {
    /// Creates an authenticator for `users`. If `public` is true, anonymous clients may pull.
    ///
    /// # Errors
    /// Returns [`Error::Io`](image::Error::Io) if the token signing key cannot be generated.
    pub fn new(users: Users, public: bool) -> Result<Authenticator> {
        Ok(Authenticator { users, tokens: TokenIssuer::new()?, public })
    }

    /// Returns whether [`authorize`](Self::authorize) has to run bcrypt for a request with these headers.
    pub fn must_hash(&self, headers: &HeaderMap) -> bool {
        self.users.must_hash(headers)
    }

    /// Authorizes a request. A cross-repository blob mount becomes a normal upload if the client may not pull from the
    /// source repository.
    ///
    /// # Errors
    /// Returns the response to send if the request is rejected or is for the token endpoint.
    pub async fn authorize<B>(
        &self,
        request: &mut Request<B>,
        is_tls: bool,
    ) -> std::result::Result<Principal, HttpResponse> {
        let method = request.method();
        let uri = request.uri();
        let headers = request.headers();
        if uri.path() == TOKEN_PATH {
            return Err(self.issue_token(method, uri, headers).await);
        }

        let auth_header = headers.get(header::AUTHORIZATION).and_then(|value| value.to_str().ok()).unwrap_or_default();
        let (scheme, token) = auth_header.split_once(' ').unwrap_or_default();
        if scheme.eq_ignore_ascii_case("basic") {
            return self.users.authenticate(headers).await.map(|_| Principal::User);
        }

        let required = required_scope(method, uri.path());
        let claims =
            self.tokens.verify(token.trim(), SystemTime::now()).filter(|_| scheme.eq_ignore_ascii_case("bearer"));
        let Some(claims) = claims.filter(|claims| grants_scope(claims, required.as_ref())) else {
            return Err(challenge(headers, is_tls, required.as_ref()));
        };
        let from = mount_source(uri.query()).filter(|_| method == Method::POST && !self.public);
        if from.is_some_and(|from| !grants_scope(&claims, Some(&(from, "pull")))) {
            *request.uri_mut() = uri.path().parse().unwrap_or_default();
        }
        Ok(if claims.sub.is_empty() { Principal::Anonymous } else { Principal::User })
    }

    /// Issues a token for the requested scopes, limited to the actions that the client is allowed.
    async fn issue_token(&self, method: &Method, uri: &Uri, headers: &HeaderMap) -> HttpResponse {
        if method != Method::GET {
            let message = "the token endpoint only supports GET with basic authentication";
            return response::error(StatusCode::METHOD_NOT_ALLOWED, "UNSUPPORTED", message);
        }

        let (user, allowed) = match self.users.authenticate(headers).await {
            Ok(user) => (user, ALL_ACTIONS),
            Err(_) if self.public && !headers.contains_key(header::AUTHORIZATION) => (String::new(), &ALL_ACTIONS[..1]),
            Err(rejection) => return rejection,
        };

        let query = url::form_urlencoded::parse(uri.query().unwrap_or_default().as_bytes());
        let scopes = query.filter(|(key, _)| key == "scope").map(|(_, scope)| scope.into_owned());
        let scopes: Vec<String> =
            scopes.flat_map(|scopes| scopes.split(' ').map(str::to_owned).collect::<Vec<_>>()).collect();
        let access = scopes.iter().filter_map(|scope| Access::parse(scope, allowed)).collect();

        match self.tokens.issue(&user, access, SystemTime::now()) {
            Ok(token) => response::json_document(
                StatusCode::OK,
                &json!({"token": token, "expires_in": TOKEN_LIFETIME.as_secs()}),
            ),
            Err(_) => response::from_status(StatusCode::INTERNAL_SERVER_ERROR),
        }
    }
}

/// Returns the repository and action that a request needs access to. An empty name stands for the catalog.
fn required_scope(method: &Method, path: &str) -> Option<(String, &'static str)> {
    let name = match route::parse(path).ok()? {
        Route::Base => return None,
        Route::Catalog => String::new(),
        Route::Manifest { name, .. }
        | Route::Blob { name, .. }
        | Route::Tags { name }
        | Route::Referrers { name, .. }
        | Route::Uploads { name }
        | Route::Upload { name, .. } => name,
    };

    Some((
        name,
        match method.as_str() {
            "GET" | "HEAD" if !path.contains("/blobs/uploads/") => "pull",
            "DELETE" if !path.contains("/blobs/uploads/") => "delete",
            _ => "push",
        },
    ))
}

/// Returns whether a token grants the required scope. Any token suffices if no scope is required. The catalog is only
/// available to authenticated users.
fn grants_scope(claims: &Claims, required: Option<&(String, &'static str)>) -> bool {
    match required {
        Some((name, _)) if name.is_empty() => !claims.sub.is_empty(),
        Some((name, action)) => claims.allows(name, action) || claims.allows(name, "*"),
        None => true,
    }
}

/// Builds a 401 response whose challenge names the token endpoint and the required scope.
fn challenge(headers: &HeaderMap, is_tls: bool, required: Option<&(String, &'static str)>) -> HttpResponse {
    let text = |name: &str| headers.get(name).and_then(|value| value.to_str().ok());
    // A reverse proxy in front of the registry may terminate TLS.
    let is_tls = is_tls || text("x-forwarded-proto") == Some("https");
    let scheme = if is_tls { "https" } else { "http" };
    let host = text("host").unwrap_or_default();
    let host: String = host.chars().filter(|c| c.is_ascii_alphanumeric() || ".:-[]_".contains(*c)).collect();
    let scope = required.map(|(name, action)| {
        let actions = if *action == "push" { "pull,push" } else { action };
        match name.as_str() {
            "" => ",scope=\"registry:catalog:*\"".to_owned(),
            name => format!(",scope=\"repository:{name}:{actions}\""),
        }
    });

    let asked =
        format!("Bearer realm=\"{scheme}://{host}{TOKEN_PATH}\",service=\"{SERVICE}\"{}", scope.unwrap_or_default());
    let response = response::error(StatusCode::UNAUTHORIZED, "UNAUTHORIZED", "authentication required");
    with_header(response, header::WWW_AUTHENTICATE, &asked)
}

#[cfg(test)]
mod tests {
    use base64::Engine;
    use base64::engine::general_purpose::STANDARD;
    use http_body_util::BodyExt;

    use super::*;

    fn headers(authorization: &str) -> HeaderMap {
        let host = (header::HOST, "r.example:5000".parse().unwrap());
        let auth_header = (!authorization.is_empty()).then(|| (header::AUTHORIZATION, authorization.parse().unwrap()));
        auth_header.into_iter().chain([host]).collect()
    }

    fn request(method: &str, path: &str, authorization: &str) -> Request<()> {
        let mut request = Request::new(());
        *request.method_mut() = method.parse().unwrap();
        *request.uri_mut() = path.parse().unwrap();
        *request.headers_mut() = headers(authorization);
        request
    }

    async fn send(
        auth: &Authenticator,
        method: &str,
        path: &str,
        authorization: &str,
    ) -> std::result::Result<Principal, HttpResponse> {
        auth.authorize(&mut request(method, path, authorization), true).await
    }

    async fn token(auth: &Authenticator, query: &str, authorization: &str) -> Option<String> {
        let response = send(auth, "GET", &format!("/token?{query}"), authorization).await.unwrap_err();
        let bytes = response.into_body().collect().await.unwrap().to_bytes();
        let document: serde_json::Value = serde_json::from_slice(&bytes).unwrap();
        Some(format!("Bearer {}", document["token"].as_str()?))
    }

    #[tokio::test]
    async fn users_get_requested_scopes_and_anonymous_clients_only_pull() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("users");
        let hash = bcrypt::hash_with_salt("secret", 4, [7; 16]).unwrap().to_string();
        std::fs::write(&path, format!("ana:{hash}\n")).unwrap();
        let auth = |public| Authenticator::new(Users::read(&path).unwrap(), public).unwrap();
        let private = auth(false);
        let open = auth(true);
        let rejection = send(&private, "PUT", "/v2/a/b/manifests/1", "").await.unwrap_err();
        assert_eq!(
            rejection.headers()[header::WWW_AUTHENTICATE],
            "Bearer realm=\"https://r.example:5000/token\",service=\"orca-registry\",scope=\"repository:a/b:pull,push\""
        );

        let ana = format!("Basic {}", STANDARD.encode("ana:secret"));
        let scope = "service=x&scope=repository%3Aa%2Fb%3Apull%2Cpush&scope=repository:c:pull";
        let granted = token(&private, scope, &ana).await.unwrap();
        for (method, path, is_allowed) in [
            ("GET", "/v2/", true),
            ("GET", "/v2/a/b/manifests/1", true),
            ("POST", "/v2/a/b/blobs/uploads/", true),
            ("GET", "/v2/a/b/blobs/uploads/7", true),
            ("DELETE", "/v2/a/b/manifests/1", false),
            ("GET", "/v2/c/tags/list", true),
            ("PUT", "/v2/c/manifests/1", false),
            ("GET", "/v2/other/manifests/1", false),
        ] {
            assert_eq!(send(&private, method, path, &granted).await.is_ok(), is_allowed, "{method} {path}");
        }

        assert!(send(&private, "GET", "/v2/a/tags/list", &ana).await.is_ok(), "basic authentication also works");
        // Mounting a blob requires pull access to the source repository.
        for (from, authorization, is_mounted) in
            [("c", &granted, true), ("other", &granted, false), ("a%2Fother", &granted, false), ("other", &ana, true)]
        {
            let path = format!("/v2/a/b/blobs/uploads/?mount=sha256:0&from={from}");
            let mut request = request("POST", &path, authorization);
            assert!(private.authorize(&mut request, true).await.is_ok());
            assert_eq!(request.uri().query().is_some(), is_mounted, "{from}");
        }

        assert_eq!(token(&private, scope, "").await, None);
        assert_eq!(token(&private, scope, "Basic eDp5").await, None);
        let anonymous = token(&open, scope, "").await.unwrap();
        assert_eq!(send(&open, "GET", "/v2/a/b/manifests/1", &anonymous).await.ok(), Some(Principal::Anonymous));
        assert!(send(&open, "PUT", "/v2/a/b/manifests/1", &anonymous).await.is_err());
        assert!(send(&open, "GET", "/v2/_catalog", &anonymous).await.is_err());
        assert_eq!(send(&private, "GET", "/v2/_catalog", &granted).await.ok(), Some(Principal::User));
        assert!(
            send(&private, "GET", "/v2/", &anonymous).await.is_err(),
            "a token from another registry must be rejected"
        );
        assert_eq!(token(&open, scope, "Basic eDp5").await, None);
    }
}
