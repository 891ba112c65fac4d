//! Registry authentication and authorization. Clients use a password, or a bearer token that the registry issues at
//! `/token` (<https://distribution.github.io/distribution/spec/auth/token/>).

use std::time::SystemTime;

use http::{HeaderMap, Method, Request, StatusCode, Uri, header};
use serde_json::json;

use super::tokens::{Access, Claims, LIFE, Tokens};
use super::uploads::source;
use super::users::Users;
use crate::error::Result;
use crate::registry::serve::answer::{self, Answer, with};
use crate::registry::serve::route::{self, Route};

/// Path of the token endpoint.
const TOKENS: &str = "/token";
/// The `service` name that the registry sends in its token challenge.
const SERVICE: &str = "orca-registry";
/// The actions that authenticated users may perform.
const ALL: &[&str] = &["pull", "push", "delete", "*"];

/// The kind of client that sent an authorized request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Admitted {
    /// A user, authenticated by password or token.
    User,
    /// An anonymous client, using the token that a public registry issues without a password.
    Anonymous,
}

/// Authenticates and authorizes registry requests.
pub struct Gate {
    users: Users,
    tokens: Tokens,
    /// Whether anonymous clients may pull.
    public: bool,
}

impl Gate {
    /// Creates an authenticator for `users`. If `public` is true, anonymous clients may pull.
    ///
    /// # Errors
    /// Returns [`Error::Io`](crate::Error::Io) if the token signing key cannot be generated.
    pub fn new(users: Users, public: bool) -> Result<Gate> {
        Ok(Gate { users, tokens: Tokens::new()?, public })
    }

    /// Returns whether [`admit`](Self::admit) has to run bcrypt for a request with these headers.
    pub fn must_hash(&self, headers: &HeaderMap) -> bool {
        self.users.must_hash(headers)
    }

    /// Authorizes a request. A cross-repository blob mount becomes a normal upload if the client may not pull from the
    /// source repository.
    ///
    /// # Errors
    /// Returns the response to send if the request is rejected or is for the token endpoint.
    pub async fn admit<B>(&self, request: &mut Request<B>, is_tls: bool) -> std::result::Result<Admitted, Answer> {
        let (method, uri, headers) = (request.method(), request.uri(), request.headers());
        if uri.path() == TOKENS {
            return Err(self.token(method, uri, headers).await);
        }
        let shown = headers.get(header::AUTHORIZATION).and_then(|value| value.to_str().ok()).unwrap_or_default();
        let (scheme, token) = shown.split_once(' ').unwrap_or_default();
        if scheme.eq_ignore_ascii_case("basic") {
            return self.users.admit(headers).await.map(|_| Admitted::User);
        }
        let wanted = wanted(method, uri.path());
        let claims =
            self.tokens.read(token.trim(), SystemTime::now()).filter(|_| scheme.eq_ignore_ascii_case("bearer"));
        let Some(claims) = claims.filter(|claims| suffices(claims, wanted.as_ref())) else {
            return Err(challenge(headers, is_tls, wanted.as_ref()));
        };
        let from = source(uri.query()).filter(|_| method == Method::POST && !self.public);
        if from.is_some_and(|from| !suffices(&claims, Some(&(from, "pull")))) {
            *request.uri_mut() = uri.path().parse().unwrap_or_default();
        }
        Ok(if claims.sub.is_empty() { Admitted::Anonymous } else { Admitted::User })
    }

    /// Issues a token for the requested scopes, limited to the actions that the client is allowed.
    async fn token(&self, method: &Method, uri: &Uri, headers: &HeaderMap) -> Answer {
        if method != Method::GET {
            let message = "the token endpoint only supports GET with basic authentication";
            return answer::refusal(StatusCode::METHOD_NOT_ALLOWED, "UNSUPPORTED", message);
        }
        let (user, allowed) = match self.users.admit(headers).await {
            Ok(user) => (user, ALL),
            Err(_) if self.public && !headers.contains_key(header::AUTHORIZATION) => (String::new(), &ALL[..1]),
            Err(refused) => return refused,
        };
        let query = url::form_urlencoded::parse(uri.query().unwrap_or_default().as_bytes());
        let scopes = query.filter(|(key, _)| key == "scope").map(|(_, scope)| scope.into_owned());
        let scopes: Vec<String> =
            scopes.flat_map(|scopes| scopes.split(' ').map(str::to_owned).collect::<Vec<_>>()).collect();
        let access = scopes.iter().filter_map(|scope| Access::parse(scope, allowed)).collect();
        match self.tokens.grant(&user, access, SystemTime::now()) {
            Ok(token) => answer::document(StatusCode::OK, &json!({"token": token, "expires_in": LIFE.as_secs()})),
            Err(_) => answer::bare(StatusCode::INTERNAL_SERVER_ERROR),
        }
    }
}

/// Returns the repository and action that a request needs access to. An empty name stands for the catalog.
fn wanted(method: &Method, path: &str) -> Option<(String, &'static str)> {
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
fn suffices(claims: &Claims, wanted: Option<&(String, &'static str)>) -> bool {
    match wanted {
        Some((name, _)) if name.is_empty() => !claims.sub.is_empty(),
        Some((name, action)) => claims.allow(name, action) || claims.allow(name, "*"),
        None => true,
    }
}

/// Builds a 401 response whose challenge names the token endpoint and the required scope.
fn challenge(headers: &HeaderMap, is_tls: bool, wanted: Option<&(String, &'static str)>) -> Answer {
    let text = |name: &str| headers.get(name).and_then(|value| value.to_str().ok());
    // A reverse proxy in front of the registry may terminate TLS.
    let is_tls = is_tls || text("x-forwarded-proto") == Some("https");
    let scheme = if is_tls { "https" } else { "http" };
    let host = text("host").unwrap_or_default();
    let host: String = host.chars().filter(|c| c.is_ascii_alphanumeric() || ".:-[]_".contains(*c)).collect();
    let scope = wanted.map(|(name, action)| {
        let actions = if *action == "push" { "pull,push" } else { action };
        match name.as_str() {
            "" => ",scope=\"registry:catalog:*\"".to_owned(),
            name => format!(",scope=\"repository:{name}:{actions}\""),
        }
    });
    let asked =
        format!("Bearer realm=\"{scheme}://{host}{TOKENS}\",service=\"{SERVICE}\"{}", scope.unwrap_or_default());
    let answer = answer::refusal(StatusCode::UNAUTHORIZED, "UNAUTHORIZED", "authentication required");
    with(answer, header::WWW_AUTHENTICATE, &asked)
}

#[cfg(test)]
mod tests {
    use base64::Engine;
    use base64::engine::general_purpose::STANDARD;
    use http_body_util::BodyExt;

    use super::*;

    fn headers(authorization: &str) -> HeaderMap {
        let host = (header::HOST, "r.example:5000".parse().unwrap());
        let shown = (!authorization.is_empty()).then(|| (header::AUTHORIZATION, authorization.parse().unwrap()));
        shown.into_iter().chain([host]).collect()
    }

    fn request(method: &str, path: &str, authorization: &str) -> Request<()> {
        let mut request = Request::new(());
        *request.method_mut() = method.parse().unwrap();
        *request.uri_mut() = path.parse().unwrap();
        *request.headers_mut() = headers(authorization);
        request
    }

    async fn ask(gate: &Gate, method: &str, path: &str, authorization: &str) -> std::result::Result<Admitted, Answer> {
        gate.admit(&mut request(method, path, authorization), true).await
    }

    async fn token(gate: &Gate, query: &str, authorization: &str) -> Option<String> {
        let answer = ask(gate, "GET", &format!("/token?{query}"), authorization).await.unwrap_err();
        let bytes = answer.into_body().collect().await.unwrap().to_bytes();
        let document: serde_json::Value = serde_json::from_slice(&bytes).unwrap();
        Some(format!("Bearer {}", document["token"].as_str()?))
    }

    #[tokio::test]
    async fn tokens_are_given_to_users_and_to_everybody_only_for_pulling() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("users");
        let hash = bcrypt::hash_with_salt("secret", 4, [7; 16]).unwrap().to_string();
        std::fs::write(&path, format!("ana:{hash}\n")).unwrap();
        let gate = |public| Gate::new(Users::read(&path).unwrap(), public).unwrap();
        let (closed, open) = (gate(false), gate(true));
        let refused = ask(&closed, "PUT", "/v2/a/b/manifests/1", "").await.unwrap_err();
        assert_eq!(
            refused.headers()[header::WWW_AUTHENTICATE],
            "Bearer realm=\"https://r.example:5000/token\",service=\"orca-registry\",scope=\"repository:a/b:pull,push\""
        );
        let ana = format!("Basic {}", STANDARD.encode("ana:secret"));
        let scope = "service=x&scope=repository%3Aa%2Fb%3Apull%2Cpush&scope=repository:c:pull";
        let granted = token(&closed, scope, &ana).await.unwrap();
        for (method, path, is_let_in) in [
            ("GET", "/v2/", true),
            ("GET", "/v2/a/b/manifests/1", true),
            ("POST", "/v2/a/b/blobs/uploads/", true),
            ("GET", "/v2/a/b/blobs/uploads/7", true),
            ("DELETE", "/v2/a/b/manifests/1", false),
            ("GET", "/v2/c/tags/list", true),
            ("PUT", "/v2/c/manifests/1", false),
            ("GET", "/v2/other/manifests/1", false),
        ] {
            assert_eq!(ask(&closed, method, path, &granted).await.is_ok(), is_let_in, "{method} {path}");
        }
        assert!(ask(&closed, "GET", "/v2/a/tags/list", &ana).await.is_ok(), "basic authentication also works");
        // Mounting a blob requires pull access to the source repository.
        for (from, authorization, is_taken) in
            [("c", &granted, true), ("other", &granted, false), ("a%2Fother", &granted, false), ("other", &ana, true)]
        {
            let path = format!("/v2/a/b/blobs/uploads/?mount=sha256:0&from={from}");
            let mut request = request("POST", &path, authorization);
            assert!(closed.admit(&mut request, true).await.is_ok());
            assert_eq!(request.uri().query().is_some(), is_taken, "{from}");
        }
        assert_eq!(token(&closed, scope, "").await, None);
        assert_eq!(token(&closed, scope, "Basic eDp5").await, None);
        let anybody = token(&open, scope, "").await.unwrap();
        assert_eq!(ask(&open, "GET", "/v2/a/b/manifests/1", &anybody).await.ok(), Some(Admitted::Anonymous));
        assert!(ask(&open, "PUT", "/v2/a/b/manifests/1", &anybody).await.is_err());
        assert!(ask(&open, "GET", "/v2/_catalog", &anybody).await.is_err());
        assert_eq!(ask(&closed, "GET", "/v2/_catalog", &granted).await.ok(), Some(Admitted::User));
        assert!(ask(&closed, "GET", "/v2/", &anybody).await.is_err(), "a token from another registry must be rejected");
        assert_eq!(token(&open, scope, "Basic eDp5").await, None);
    }
}
