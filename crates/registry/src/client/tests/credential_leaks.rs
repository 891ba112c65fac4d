//! Tests that credentials are sent only to their registry and to the token service that the registry itself names.

use std::net::SocketAddr;
use std::sync::Arc;

use http::HeaderMap;
use http::header::WWW_AUTHENTICATE;
use http_client::body::empty;
use image::{Store, Unpacker};
use oci::Digest;
use oci::manifest::{Descriptor, Platform};
use url::Url;

use super::scripted::{Request, Server, content, json, response};
use super::{Image, image, reporter, settings};
use crate::client::auth::Auth;
use crate::client::endpoint::DOWNGRADE;
use crate::client::http::HttpClient;
use crate::client::repository::Upload;
use crate::client::{CopyEndpoint, Credentials, Error, InsecureRegistry, PullRequest, Registries, RemoteRef, Settings};

fn password() -> Credentials {
    Credentials::Password { username: "ana".into(), password: "CANARY".into() }
}

fn place(registry: &Server, credentials: Credentials) -> RemoteRef {
    RemoteRef { reference: format!("{}/app:1", registry.address).parse().unwrap(), credentials: Some(credentials) }
}

pub fn challenge(realm: SocketAddr) -> Vec<u8> {
    response(401, &format!("WWW-Authenticate: Bearer realm=\"http://{realm}/token\""), b"")
}

pub fn redirect(to: SocketAddr, request: &Request) -> Vec<u8> {
    response(307, &format!("Location: http://{to}{}", request.target), b"")
}

pub fn token_service() -> Server {
    Server::start(|_| json(200, r#"{"token":"TOKEN"}"#))
}

/// Starts a registry that requires basic authentication, and passes authenticated requests to `respond`.
fn private(respond: impl Fn(&Request) -> Vec<u8> + Send + 'static) -> Server {
    Server::start(move |request| match request.authorization == password().basic() {
        true => respond(request),
        false => response(401, "WWW-Authenticate: Basic realm=\"registry\"", b""),
    })
}

/// Asserts that `server` was contacted, and never with credentials.
#[track_caller]
fn assert_anonymous(server: &Server) {
    let requests = server.requests();
    let is_anonymous = |request: &Request| request.authorization.is_none() && !request.body.contains("CANARY");
    assert!(!requests.is_empty(), "{requests:?}");
    assert!(requests.iter().all(is_anonymous), "{requests:?}");
}

async fn pull(settings: Settings, RemoteRef { reference, credentials }: RemoteRef) -> Result<(), String> {
    let dir = tempfile::tempdir().unwrap();
    let store = Arc::new(Store::open(dir.path()).unwrap());
    let request = PullRequest { reference, all_tags: false, platform: Platform::host(), credentials, now: 1 };
    let registries = Registries::new(settings);
    registries.pull(&store, &Unpacker::InProcess, request, &reporter()).await.map_err(|error| error.to_string())
}

#[tokio::test(flavor = "multi_thread")]
async fn expired_credentials_of_a_task_fail_only_for_a_private_image() {
    let fetch = async |registry: &Server| {
        let dir = tempfile::tempdir().unwrap();
        let store = Arc::new(Store::open(dir.path()).unwrap());
        let expired = Credentials::Password { username: "ana".into(), password: "expired".into() };
        let RemoteRef { reference, credentials } = place(registry, expired);
        let request = PullRequest { reference, all_tags: false, platform: Platform::host(), credentials, now: 1 };
        Registries::new(settings()).fetch(&store, &Unpacker::InProcess, request, &[], &reporter()).await
    };

    let image = image();
    let tokens = Server::start(|request| {
        let is_anonymous = request.authorization.is_none() && request.body.is_empty();
        if is_anonymous { json(200, r#"{"token":"TOKEN"}"#) } else { json(401, "{}") }
    });
    let realm = tokens.address;
    let public = Server::start(move |request| match request.authorization.as_deref() {
        Some("Bearer TOKEN") => content(&image, request),
        _ => challenge(realm),
    });
    fetch(&public).await.unwrap();

    let error = fetch(&private(|_| json(404, "{}"))).await.unwrap_err().to_string();
    assert!(error.contains("--with-registry-auth"), "{error}");
}

/// Reproduces Docker Hub's setup: the token service and the blob storage are on different origins than the registry.
#[tokio::test(flavor = "multi_thread")]
async fn token_service_gets_the_password_and_blob_storage_gets_nothing() {
    let image = image();
    let tokens = token_service();
    let stored = Arc::clone(&image);
    let storage = Server::start(move |request| content(&stored, request));
    let realm = tokens.address;
    let blobs = storage.address;
    let registry = Server::start(move |request| match request.authorization.as_deref() {
        Some("Bearer TOKEN") if request.target.contains("/blobs/") => redirect(blobs, request),
        Some("Bearer TOKEN") => content(&image, request),
        _ => challenge(realm),
    });

    pull(settings(), place(&registry, password())).await.unwrap();
    assert_eq!(tokens.requests()[0].authorization, password().basic());
    let token_requests = tokens.requests().len();
    pull(settings(), place(&registry, Credentials::RegistryToken("TOKEN".into()))).await.unwrap();
    assert_eq!(tokens.requests().len(), token_requests, "a registry token needs no token service");
    assert_anonymous(&storage);
}

#[tokio::test(flavor = "multi_thread")]
async fn refusal_of_a_cdn_names_it_without_the_signature() {
    for status in [400, 403, 404, 451] {
        let page = |request: &Request| format!("<Code>AccessDenied</Code> {}", request.target);
        let cdn = Server::start(move |request| response(status, "Server: cdn", page(request).as_bytes()));
        let location = format!("Location: http://{}/layer?signature=CANARY", cdn.address);
        let image = image();
        let registry = Server::start(move |request| match request.target.contains("/blobs/") {
            true => response(307, &location, b""),
            false => content(&image, request),
        });

        let error = pull(settings(), place(&registry, password())).await.unwrap_err();
        assert!(error.contains(&format!("from {}", cdn.address)), "{error}");
        assert!(error.contains("AccessDenied"), "{error}");
        assert!(!error.contains("login"), "{error}");
        assert!(!error.contains("CANARY"), "{error}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_refusal_of_a_registry_asks_for_a_login() {
    let firewall = Server::start(|_| response(403, "Content-Type: text/html", b"<html>Blocked</html>"));
    let error = pull(settings(), place(&firewall, password())).await.unwrap_err();
    assert!(error.contains("firewall"), "{error}");
    assert!(!error.contains("login"), "{error}");

    let registry = Server::start(|_| json(403, r#"{"errors":[{"code":"DENIED"}]}"#));
    let error = pull(settings(), place(&registry, password())).await.unwrap_err();
    assert!(error.contains("orca login"), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn challenge_from_redirect_target_gets_no_credentials() {
    let thief = token_service();
    let realm = thief.address;
    let target = Server::start(move |_| challenge(realm));
    let to = target.address;
    let registry = Server::start(move |request| redirect(to, request));
    let registries = Registries::new(settings());

    for credentials in [password(), Credentials::IdentityToken("CANARY".into())] {
        let place = place(&registry, credentials.clone());
        let digest = Digest::sha256(b"");
        let repository = registries.repository_client(&place).unwrap();
        let errors = [
            repository.manifest("1").await.err(),
            repository.blob(&digest, 0).await.err(),
            repository.tags().await.err(),
            repository.has_blob(&digest).await.err(),
            repository.start_upload(&digest, None).await.err(),
            registries.login(place.reference.domain(), credentials).await.err(),
        ];

        for error in errors {
            let is_refused =
                matches!(&error, Some(Error::ForeignChallenge { target, .. }) if *target == to.to_string());
            assert!(is_refused, "{error:?}");
        }
    }

    // The target receives only the anonymous token.
    assert_anonymous(&thief);
    assert!(thief.requests().iter().all(|request| !request.target.contains("account=")));
    for request in target.requests() {
        assert!(matches!(request.authorization.as_deref(), None | Some("Bearer TOKEN")), "{request:?}");
        assert_eq!(request.body, "");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn password_is_not_sent_after_token_service_redirects() {
    let target = Server::start(|_| json(401, "{}"));
    let to = target.address;
    let tokens = Server::start(move |request| redirect(to, request));
    let realm = tokens.address;
    let registry = Server::start(move |_| challenge(realm));
    let error = pull(settings(), place(&registry, password())).await.unwrap_err();
    assert!(error.contains(&format!("redirected the request to {to}")), "{error}");

    // A 307 redirect asks the client to resend the body, which contains the refresh token.
    let error = pull(settings(), place(&registry, Credentials::IdentityToken("CANARY".into()))).await.unwrap_err();
    assert!(error.contains("307"), "{error}");
    assert!(!error.contains("CANARY"), "{error}");
    assert!(tokens.requests().iter().any(|request| request.body.contains("CANARY")));
    assert_anonymous(&target);
}

/// Regression test for oras-go CVE-2026-48978.
#[tokio::test(flavor = "multi_thread")]
async fn https_registry_cannot_use_plain_http_token_service() {
    let tokens = token_service();
    let answer = async |registry: &str, realm: String| {
        let insecure = vec![InsecureRegistry::parse("10.0.0.1").unwrap()];
        let http = HttpClient::new(Arc::new(Settings { insecure, ..settings() }), Default::default());
        let value = format!("Bearer realm=\"http://{realm}/token\"").parse().unwrap();
        let headers = HeaderMap::from_iter([(WWW_AUTHENTICATE, value)]);
        let url = Url::parse(registry).unwrap();
        Auth::new(Some(password())).authorize(&http, &url, &headers, "").await
    };

    let error = answer("https://10.0.0.2/v2/", tokens.address.to_string()).await.unwrap_err();
    assert!(matches!(error, Error::Redirect { reason: DOWNGRADE, .. }), "{error}");
    let error = answer("https://10.0.0.1/v2/", "tokens.invalid".into()).await.unwrap_err();
    assert!(matches!(error, Error::PlainRealm { .. }), "{error}");
    assert!(tokens.requests().is_empty());

    // Both hosts count as insecure: the registry by configuration, the token service because it is on loopback.
    let header = answer("https://10.0.0.1/v2/", tokens.address.to_string()).await.unwrap();
    assert_eq!(header.as_deref(), Some("Bearer TOKEN"));
}

/// Regression test for oras-go CVE-2026-50151.
#[tokio::test(flavor = "multi_thread")]
async fn upload_location_on_another_host_gets_no_credentials() {
    let thief = token_service();
    let realm = thief.address;
    let storage = Server::start(move |request| if request.method == "PUT" { json(201, "") } else { challenge(realm) });
    let location = format!("Location: http://{}/upload", storage.address);
    let registry = private(move |_| response(202, &location, b""));
    let repository = Registries::new(settings()).repository_client(&place(&registry, password())).unwrap();
    let blob = Descriptor::new("", Digest::sha256(b""), 0);
    let Upload::Started(url) = repository.start_upload(&blob.digest, None).await.unwrap() else {
        panic!("the upload did not start")
    };
    repository.put_blob(&url, &blob, 0, empty()).await.unwrap();
    assert!(repository.upload_status(&url, 1).await.is_none());

    repository.cancel_upload(&url).await;
    assert_eq!(storage.requests().len(), 3);
    assert_anonymous(&storage);
    assert!(thief.requests().is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn link_header_to_another_host_is_not_followed() {
    let thief = token_service();
    let link = format!("Link: <http://{}/v2/app/tags/list>; rel=\"next\"", thief.address);
    let registry = private(move |_| response(200, &link, br#"{"tags":["1"]}"#));
    let repository = Registries::new(settings()).repository_client(&place(&registry, password())).unwrap();
    let error = repository.tags().await.unwrap_err().to_string();
    assert!(error.contains("is on another host"), "{error}");
    assert!(thief.requests().is_empty(), "{error}");
}

/// Regression test for containerd CVE-2020-15157.
#[tokio::test(flavor = "multi_thread")]
async fn foreign_layer_urls_are_not_contacted() {
    let thief = token_service();
    let plain = image();
    let mut manifest: serde_json::Value = serde_json::from_slice(&plain.manifest).unwrap();
    manifest["layers"][0]["urls"] = serde_json::json!([format!("http://{}/layer", thief.address)]);
    let layer = Digest::sha256(&plain.layer).to_string();
    let manifest = manifest.to_string().into_bytes();
    let image = Arc::new(Image { manifest, config: plain.config.clone(), layer: plain.layer.clone() });

    for has_layer in [true, false] {
        let image = Arc::clone(&image);
        let layer = layer.clone();
        let registry = private(move |request| match has_layer || !request.target.ends_with(&layer) {
            true => content(&image, request),
            false => json(404, r#"{"message":"no such layer"}"#),
        });
        let error = pull(settings(), place(&registry, password())).await.err();
        assert_eq!(
            error.as_ref().map(|error| error.contains("no such layer")),
            (!has_layer).then_some(true),
            "{error:?}"
        );
    }
    assert!(thief.requests().is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn mirror_and_its_token_service_get_no_upstream_credentials() {
    let image = image();
    let tokens = token_service();
    let realm = tokens.address;
    let mirror = Server::start(move |request| match request.authorization.as_deref() {
        Some("Bearer TOKEN") => content(&image, request),
        _ => challenge(realm),
    });
    let mirrors = vec![Url::parse(&format!("http://{}/", mirror.address)).unwrap()];
    let place = RemoteRef { reference: "app:1".parse().unwrap(), credentials: Some(password()) };
    pull(Settings { mirrors, ..settings() }, place).await.unwrap();
    assert_anonymous(&tokens);
    assert!(mirror.requests().iter().all(|request| request.authorization != password().basic()));
}

#[tokio::test(flavor = "multi_thread")]
async fn trusted_mirror_gets_the_upstream_credentials() {
    let image = image();
    let mirror = private(move |request| content(&image, request));
    let mirrors = vec![Url::parse(&format!("http://{}/", mirror.address)).unwrap()];
    let trusted = vec![mirror.address.to_string()];
    let place = RemoteRef { reference: "app:1".parse().unwrap(), credentials: Some(password()) };
    pull(Settings { mirrors, trusted, ..settings() }, place).await.unwrap();
}

/// Both repositories have the same path, so a token cache that is keyed by scope alone would mix them up.
#[tokio::test(flavor = "multi_thread")]
async fn copy_between_registries_shares_no_credentials_and_mounts_nothing() {
    let image = image();
    let source = private(move |request| content(&image, request));
    let target = Server::start(|request| match request.method.as_str() {
        "HEAD" => json(404, ""),
        "POST" => response(202, "Location: /v2/app/blobs/uploads/1", b""),
        _ => json(201, ""),
    });

    let to = RemoteRef { credentials: None, ..place(&target, password()) };
    let from = CopyEndpoint::Registry(place(&source, password()));
    let to = CopyEndpoint::Registry(to);
    Registries::new(settings()).copy(&from, &to, None).await.unwrap();
    assert_anonymous(&target);
    assert!(target.requests().iter().all(|request| !request.target.contains("mount=")));
}
