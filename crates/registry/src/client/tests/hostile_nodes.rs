//! Tests that a download from a hostile node either yields the content with the requested digest or fails.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use image::{Store, Unpacker};
use oci::Digest;
use oci::manifest::{MEDIA_INDEX, MEDIA_MANIFEST, Platform};
use oci::reference::Reference;
use url::Url;

use super::scripted::{Server, content, json, response};
use super::{Fault, Image, faulty_server, image, reporter, settings};
use crate::client::http::HttpClient;
use crate::client::peer_selection::MinimumRate;
use crate::client::repository::Repository;
use crate::client::{Error, PullRequest, Registries, Result, Settings, tls};

fn name(image: &Image) -> Reference {
    format!("app:1@{}", Digest::sha256(&image.manifest)).parse().unwrap()
}

fn node(address: SocketAddr, image: &Image, minimum: Option<MinimumRate>) -> Arc<Repository> {
    let settings = Arc::new(Settings { timeout: Duration::from_secs(60), ..settings() });
    let http =
        HttpClient::for_node(settings, Arc::new(tls::config("node", true, &[]).unwrap())).with_minimum_rate(minimum);
    Arc::new(Repository::for_node(Arc::new(http), Url::parse(&format!("http://{address}/")).unwrap(), name(image)))
}

/// Pulls `image` by digest into an empty store, and returns the tags that the store has afterwards.
async fn pull(nodes: &[Arc<Repository>], image: &Image) -> Result<Vec<String>> {
    let dir = tempfile::tempdir().unwrap();
    let store = Arc::new(Store::open(dir.path()).unwrap());
    let reference = name(image);
    let platform = Platform::host();
    let request = PullRequest { reference, all_tags: false, platform, credentials: None, now: 1 };
    Registries::new(settings()).pull_from(nodes, &[], &store, &Unpacker::InProcess, &request, &reporter()).await?;
    Ok(store.list()?.into_iter().flat_map(|image| image.repo_tags).collect())
}

#[tokio::test(flavor = "multi_thread")]
async fn download_by_digest_is_verified_and_creates_no_tag() {
    let wanted = image();
    let served = image();
    let server = Server::start(move |request| content(&served, request));
    assert_eq!(pull(&[node(server.address, &wanted, None)], &wanted).await.unwrap(), Vec::<String>::new());
    let other = Image { manifest: b"{}".to_vec(), config: Vec::new(), layer: Vec::new() };
    let error = pull(&[node(server.address, &other, None)], &other).await.unwrap_err();
    assert!(matches!(error, Error::Oci(oci::Error::DigestMismatch { .. })), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn oversized_layer_is_rejected() {
    let wanted = image();
    let served = image();
    let layer = Digest::sha256(&served.layer).to_string();
    let server = Server::start(move |request| match request.target.contains(&layer) {
        true => response(200, "Content-Type: application/octet-stream", &served.layer.repeat(20)),
        false => content(&served, request),
    });
    let error = pull(&[node(server.address, &wanted, None)], &wanted).await.unwrap_err().to_string();
    assert!(error.contains("more bytes than its manifest says"), "{error}");
}

/// Regression test for CVE-2021-41190.
#[tokio::test(flavor = "multi_thread")]
async fn document_with_both_manifests_and_layers_is_rejected_for_any_content_type() {
    let plain = image();
    let mut document: serde_json::Value = serde_json::from_slice(&plain.manifest).unwrap();
    document.as_object_mut().unwrap().remove("mediaType");
    document["manifests"] = serde_json::json!([]);
    let both = Image { manifest: document.to_string().into_bytes(), config: Vec::new(), layer: Vec::new() };
    for media_type in [MEDIA_MANIFEST, MEDIA_INDEX] {
        let answer = response(200, &format!("Content-Type: {media_type}"), &both.manifest);
        let server = Server::start(move |_| answer.clone());
        let error = pull(&[node(server.address, &both, None)], &both).await.unwrap_err().to_string();
        assert!(error.contains("it is ambiguous"), "{error}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn redirect_challenge_and_retry_after_from_node_are_ignored() {
    let image = image();
    let internal = Server::start(|_| json(200, r#"{"token":"internal"}"#));
    for (expected, header) in [
        (307, format!("Location: http://{}/", internal.address)),
        (401, format!("WWW-Authenticate: Bearer realm=\"http://{}/\"", internal.address)),
        (503, "Retry-After: 60".to_owned()),
    ] {
        let server = Server::start(move |_| response(expected, &header, b""));
        let error = node(server.address, &image, None).blob(&Digest::sha256(b""), 0).await.unwrap_err();
        assert!(matches!(error, Error::Status { status, retry_after: None, .. } if status == expected), "{error}");
    }
    assert!(internal.requests().is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn node_below_the_minimum_rate_is_replaced_by_the_next() {
    let image = image();
    let minimum = MinimumRate { bytes_per_second: 1 << 20, grace: Duration::from_secs(2) };
    let stalling = node(faulty_server(&image, &[Fault::Stall; 9]), &image, Some(minimum));
    pull(&[Arc::clone(&stalling), node(faulty_server(&image, &[]), &image, None)], &image).await.unwrap();
    assert!(stalling.http().is_too_slow());
    assert!(matches!(pull(&[stalling], &image).await, Err(Error::TooSlow { .. })));
}

#[tokio::test(flavor = "multi_thread")]
async fn image_that_no_node_has_is_not_an_internal_error() {
    let wanted = image();
    let expected = format!("no available registry or node has {}", name(&wanted).familiar());
    assert_eq!(pull(&[], &wanted).await.unwrap_err().to_string(), expected);

    let dir = tempfile::tempdir().unwrap();
    let store = Arc::new(Store::open(dir.path()).unwrap());
    let fetched = Registries::new(settings()).fetch_all_platforms(&store, &name(&wanted), &[]).await;
    assert_eq!(fetched.err().unwrap().to_string(), expected);
}
