//! Tests pulls and copies against registries and nodes that stall, disconnect, send corrupt data, return errors or
//! redirect.

mod credential_leaks;
mod hostile_nodes;
mod network_position;
mod scripted;

use std::collections::BTreeSet;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::path::Path;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use ::http::Method;
use futures::FutureExt;
use http_client::body::empty;
use image::catalog::ImageUsers;
use image::layout::{Layout, LayoutRef};
use image::store::ImportOptions;
use image::{Store, Unpacker};
use oci::manifest::{Descriptor, ImageConfig, MEDIA_CONFIG, MEDIA_LAYER, MEDIA_MANIFEST, to_json};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

use super::endpoint::Endpoint;
use super::http::{HttpClient, HttpRequest, PRIVATE_REDIRECT};
use super::repository::Repository;
use super::*;
use crate::server::LocalServer;
use crate::server::hosted::tests::{reporter, serve};

/// A fault to inject into the response to a layer request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    Stall,
    Disconnect,
    Corrupt,
    Status(u16),
}

/// A single-layer test image.
struct Image {
    manifest: Vec<u8>,
    config: Vec<u8>,
    layer: Vec<u8>,
}

fn image() -> Arc<Image> {
    let mut tar = tar::Builder::new(Vec::new());
    let mut header = tar::Header::new_gnu();
    header.set_size(200_000);
    header.set_mode(0o644);
    tar.append_data(&mut header, "file", std::io::repeat(7).take(200_000)).unwrap();
    let layer = tar.into_inner().unwrap();
    let diff_id = Digest::sha256(&layer);
    image_with_layer(layer, diff_id, "honest")
}

fn image_with_layer(layer: Vec<u8>, diff_id: Digest, author: &str) -> Arc<Image> {
    let platform = Platform::host();
    let config = serde_json::json!({"architecture": platform.architecture, "os": platform.os, "config": {}, "author": author,
        "rootfs": {"type": "layers", "diff_ids": [diff_id]}});
    let config = config.to_string().into_bytes();
    let of = |media_type: &str, bytes: &[u8]| Descriptor::new(media_type, Digest::sha256(bytes), bytes.len() as u64);
    let manifest = Manifest::new(of(MEDIA_CONFIG, &config), vec![of(MEDIA_LAYER, &layer)]);
    Arc::new(Image { manifest: to_json("manifest", &manifest).unwrap(), config, layer })
}

/// Starts a server that serves `image` under every name. Each layer request fails with one of `faults` until none are
/// left.
fn faulty_server(image: &Arc<Image>, faults: &[Fault]) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    let image = Arc::clone(image);
    let faults = Arc::new(Mutex::new(faults.to_vec()));
    std::thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            let image = Arc::clone(&image);
            let faults = Arc::clone(&faults);
            std::thread::spawn(move || serve_with_faults(stream, &image, &faults));
        }
    });
    address
}

fn serve_with_faults(mut stream: TcpStream, image: &Image, faults: &Mutex<Vec<Fault>>) -> Option<()> {
    let mut first = [0];
    // The server does not support TLS, so drop TLS handshakes.
    stream.peek(&mut first).ok().filter(|_| first[0].is_ascii_uppercase())?;
    let mut reader = BufReader::new(stream.try_clone().ok()?);
    loop {
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            reader.read_line(&mut head).ok().filter(|count| *count > 0)?;
        }

        let path = head.split(' ').nth(1)?;
        let found =
            [&image.config, &image.layer].into_iter().find(|bytes| path.contains(&Digest::sha256(bytes).to_string()));
        let mut body = found.unwrap_or(&image.manifest).clone();
        let fault = if body == image.layer { faults.lock().unwrap().pop() } else { None };
        let status = if let Some(Fault::Status(status)) = fault { status } else { 200 };
        let mut sent = body.len();
        match fault {
            Some(Fault::Stall | Fault::Disconnect) => sent /= 2,
            Some(Fault::Corrupt) => body[1000] ^= 1,
            Some(Fault::Status(_)) | None => {}
        }

        let length = body.len();
        let response_head =
            format!("HTTP/1.1 {status} X\r\nContent-Length: {length}\r\nContent-Type: {MEDIA_MANIFEST}\r\n\r\n");
        // A pause between two writes would look like a stall.
        stream.write_all(&[response_head.as_bytes(), &body[..sent]].concat()).ok()?;
        match fault {
            Some(Fault::Disconnect) => return None,
            // Stall until the client times out.
            Some(Fault::Stall) => return reader.read(&mut [0]).ok().map(drop),
            _ => {}
        }
    }
}

fn settings() -> Settings {
    Settings {
        mirrors: Vec::new(),
        insecure: Vec::new(),
        for_deployers: Vec::new(),
        trusted: Vec::new(),
        certificates: Vec::new(),
        timeout: Duration::from_secs(20),
        proxies: Proxies::default(),
    }
}

/// Returns the settings for a client that has to wait out a [`Fault::Stall`].
fn impatient_settings() -> Settings {
    Settings { timeout: Duration::from_millis(300), ..settings() }
}

fn entry_count(dir: &Path) -> usize {
    std::fs::read_dir(dir).unwrap().count()
}

#[tokio::test(flavor = "multi_thread")]
async fn pull_falls_back_to_next_node() {
    let image = image();
    let registries = Registries::new(settings());
    let reference: Reference = "r.example/app:1".parse().unwrap();
    let node = |faults: &[Fault]| {
        let base = Url::parse(&format!("http://{}/", faulty_server(&image, faults))).unwrap();
        let endpoint = Endpoint { base, insecure: true, mirror: true };
        let settings = if faults.contains(&Fault::Stall) { impatient_settings() } else { settings() };
        Arc::new(Repository::new(
            Arc::new(HttpClient::new(Arc::new(settings), Default::default())),
            endpoint,
            reference.clone(),
            None,
        ))
    };

    let request = PullRequest {
        reference: reference.clone(),
        all_tags: false,
        platform: Platform::host(),
        credentials: None,
        now: 1,
    };

    for fault in [Fault::Stall, Fault::Disconnect, Fault::Status(429), Fault::Status(500), Fault::Corrupt] {
        let dir = tempfile::tempdir().unwrap();
        let store = Arc::new(Store::open(dir.path()).unwrap());
        let mut sources = [node(&[fault; 9]), node(&[])];
        let pull = async |sources: &[_]| {
            registries.pull_from(sources, &[], &store, &Unpacker::InProcess, &request, &reporter()).await
        };

        if fault == Fault::Corrupt {
            // Corruption is only detected after the last byte, so the pull fails and is retried with another node
            // first.
            let error = pull(&sources).await.unwrap_err().to_string();
            assert!(error.contains("digest mismatch"), "{error}");
            assert_eq!((store.list().unwrap().len(), entry_count(&dir.path().join("image/staging"))), (0, 0));
            sources.rotate_left(1);
        }

        pull(&sources).await.unwrap_or_else(|error| panic!("{fault:?}: {error}"));
        assert_eq!(store.get("r.example/app:1").unwrap().id, Digest::sha256(&image.config));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn image_that_is_never_pulled_costs_one_manifest_download() {
    let image = image();
    let server = scripted::Server::start(move |request| scripted::content(&image, request));
    let registries = Registries::new(settings()).with_stored_manifests(|_| None);
    let remote = RemoteRef { reference: format!("{}/app:1", server.address).parse().unwrap(), credentials: None };

    let digest = registries.resolve(&remote.reference, None).await.unwrap().digest;
    assert_eq!(registries.describe(&remote).await.unwrap().0.digest, digest);
    assert_eq!(registries.remote_image(&remote, &Platform::host()).await.unwrap().digest, digest);

    let requests = server.requests().into_iter().filter(|request| request.target.contains("/manifests/"));
    assert_eq!(requests.map(|request| request.method).collect::<Vec<_>>(), ["HEAD", "GET", "HEAD", "HEAD"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn image_without_an_index_may_have_any_architecture() {
    let dir = tempfile::tempdir().unwrap();
    let store = Arc::new(Store::open(dir.path()).unwrap());
    let address = faulty_server(&image(), &[]);

    for any_architecture in [false, true] {
        let reference = format!("{address}/app:1").parse().unwrap();
        let platform = "linux/s390x".parse().unwrap();
        let request = PullRequest { reference, all_tags: false, platform, credentials: None, now: 1 };
        let registries = Registries::new(settings()).with_any_architecture(any_architecture);
        let pulled = registries.pull(&store, &Unpacker::InProcess, request, &reporter()).await;
        assert_eq!(pulled.is_ok(), any_architecture, "{pulled:?}");
    }
}

/// If a forged layer were accepted under this diff ID, all later pulls would use it in place of the real one.
#[tokio::test(flavor = "multi_thread")]
async fn diff_id_is_verified_even_if_already_unpacked() {
    let honest = image();
    let registries = Registries::new(settings());
    let mut layer = honest.layer.clone();
    layer[1000] ^= 1;
    let forged = image_with_layer(layer, Digest::sha256(&honest.layer), "liar");
    let dir = tempfile::tempdir().unwrap();
    let store = Arc::new(Store::open(dir.path()).unwrap());
    let pull = async |image: &Arc<Image>| {
        let reference = format!("{}/app:1", faulty_server(image, &[])).parse().unwrap();
        let request = PullRequest { reference, all_tags: false, platform: Platform::host(), credentials: None, now: 1 };
        registries.pull(&store, &Unpacker::InProcess, request, &reporter()).await.map_err(|error| error.to_string())
    };

    for images in [0, 1] {
        let error = pull(&forged).await.unwrap_err();
        assert!(error.contains("digest mismatch"), "{error}");
        assert!(error.contains("uncompressed"), "{error}");
        let snapshots = entry_count(&dir.path().join("image/snapshots"));
        let staged = entry_count(&dir.path().join("image/staging"));
        assert_eq!((store.list().unwrap().len(), snapshots, staged), (images, images, 0));
        pull(&honest).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn copy_survives_faults_and_preserves_digest() {
    let dir = tempfile::tempdir().unwrap();
    let image = image();
    let registries = Registries::new(settings());
    let (_registry, address) = serve(&dir.path().join("registry")).await;
    let end = |text: String| CopyEndpoint::Registry(RemoteRef { reference: text.parse().unwrap(), credentials: None });
    let from = |faults: &[Fault]| end(format!("{}/app:1", faulty_server(&image, faults)));
    let digest = Digest::sha256(&image.manifest);
    let layout = Arc::new(Layout::create(&dir.path().join("oci")).unwrap());
    let name = LayoutRef::RefName("1".into());
    let directory = CopyEndpoint::Layout(Arc::clone(&layout), Some(name.clone()));

    let corrupt = registries.copy(&from(&[Fault::Corrupt]), &directory, None).await.unwrap_err().to_string();
    assert!(corrupt.contains("digest mismatch"), "{corrupt}");
    assert!(!layout.has(&name), "{corrupt}");
    let other: Platform = "linux/s390x".parse().unwrap();
    let error = registries.copy(&from(&[]), &directory, Some(&other)).await.unwrap_err().to_string();
    assert!(error.contains("no image for platform linux/s390x"), "{error}");
    let faults = [Fault::Stall, Fault::Disconnect, Fault::Status(503)];
    let impatient = Registries::new(impatient_settings());
    assert_eq!(impatient.copy(&from(&faults), &directory, None).await.unwrap().digest, digest);
    // Copy into a registry from a directory and from another registry, then back into a directory.
    let first = end(format!("{address}/app:1"));
    let second = end(format!("{address}/app:2"));
    assert_eq!(registries.copy(&directory, &first, Some(&Platform::host())).await.unwrap().digest, digest);
    assert_eq!(impatient.copy(&from(&faults), &second, None).await.unwrap().digest, digest);
    let again = Arc::new(Layout::temporary(dir.path()).unwrap());
    for from in [&second, &directory] {
        assert_eq!(
            registries.copy(from, &CopyEndpoint::Layout(Arc::clone(&again), None), None).await.unwrap().digest,
            digest
        );
    }
    let refused = registries
        .copy(&from(&[Fault::Corrupt]), &end(format!("{address}/other:1")), None)
        .await
        .unwrap_err()
        .to_string();
    assert!(refused.contains("digest mismatch: expected sha256:"), "{refused}");
}

/// Builds an archive of a two-platform image. Returns the archive and the digest of its index.
fn two_platform_archive(dir: &Path, platforms: [&Platform; 2]) -> (Vec<u8>, Digest) {
    let store = Arc::new(Store::open(dir).unwrap());
    let images = platforms.map(|platform| {
        let (mut tar, mut header) = (tar::Builder::new(Vec::new()), tar::Header::new_gnu());
        header.set_size(5);
        tar.append_data(&mut header, &platform.architecture, &b"hello"[..]).unwrap();
        let (layer, _) = store.add_layer(&tar.into_inner().unwrap()[..]).unwrap();
        let os = platform.os.clone();
        let architecture = platform.architecture.clone();
        Store::assemble(&ImageConfig { os, architecture, ..ImageConfig::default() }, &[layer]).unwrap()
    });

    let mut archive = Vec::new();
    let digest = store.save_built(&images, &["app:1".parse().unwrap()], &Default::default(), &mut archive).unwrap();
    (archive, digest)
}

/// Returns a dialer that connects to an in-process server for `store`.
fn store_dialer(store: &Arc<Store>) -> TunnelDialer {
    server_dialer(LocalServer::new(Arc::clone(store)))
}

fn server_dialer(copies: LocalServer) -> TunnelDialer {
    let copies = Arc::new(copies);
    Arc::new(move || {
        let (near, far) = tokio::io::duplex(1 << 16);
        let copies = Arc::clone(&copies);
        tokio::spawn(async move { copies.serve(far, || 7, |_: &Reference, _: &Digest| ()).await });
        async move { Ok(near) }.boxed()
    })
}

/// Creates a store that contains the image `app:1` with a single 9 MiB layer.
fn store_with_large_image(dir: &Path) -> Arc<Store> {
    let (mut tar, mut header) = (tar::Builder::new(Vec::new()), tar::Header::new_gnu());
    header.set_size(9 << 20);
    header.set_mode(0o644);
    tar.append_data(&mut header, "file", std::io::repeat(7).take(9 << 20)).unwrap();
    let tar = tar.into_inner().unwrap();
    let name = Some("app:1".parse().unwrap());
    let store = Store::open(dir).unwrap();
    store.import(&tar[..], &ImportOptions { name, ..ImportOptions::default() }).unwrap();
    Arc::new(store)
}

#[tokio::test(flavor = "multi_thread")]
async fn large_layer_is_downloaded_from_several_nodes() {
    let dir = tempfile::tempdir().unwrap();
    let registries = Registries::new(settings());
    let name = "app:1".parse::<Reference>().unwrap();
    let mut nodes = Vec::new();
    let mut connections = Vec::new();
    for number in ["first", "second"] {
        let store = store_with_large_image(&dir.path().join(number));
        let own = store_dialer(&store);
        let count = Arc::new(AtomicUsize::new(0));
        connections.push(Arc::clone(&count));
        let counted: TunnelDialer = Arc::new(move || {
            count.fetch_add(1, Ordering::Relaxed);
            own()
        });
        nodes.push(registries.node_client(&counted, &name).unwrap());
    }

    let to = Arc::new(Store::open(&dir.path().join("third")).unwrap());
    let platform = Platform::host();
    let request = PullRequest { reference: name, all_tags: false, platform, credentials: None, now: 1 };
    registries.pull_from(&nodes, &[], &to, &Unpacker::InProcess, &request, &reporter()).await.unwrap();
    assert!(to.get("app:1").is_ok());

    // The manifest and config come only from the first node, so the second must have served part of the layer.
    assert!(connections[1].load(Ordering::Relaxed) > 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn pull_succeeds_if_one_node_has_corrupt_layer() {
    let dir = tempfile::tempdir().unwrap();
    let registries = Registries::new(settings());
    let name = "app:1".parse::<Reference>().unwrap();
    let nodes = ["damaged", "sound"].map(|own| {
        registries.node_client(&store_dialer(&store_with_large_image(&dir.path().join(own))), &name).unwrap()
    });
    let blobs = std::fs::read_dir(dir.path().join("damaged/image/blobs/sha256")).unwrap().flatten();
    let layer = blobs.max_by_key(|blob| blob.metadata().unwrap().len()).unwrap().path();
    let flipped: Vec<u8> =
        std::fs::read(&layer).unwrap().iter().map(|byte| if *byte == 7 { 8 } else { *byte }).collect();
    std::fs::remove_file(&layer).and_then(|()| std::fs::write(&layer, flipped)).unwrap();

    let to = Arc::new(Store::open(&dir.path().join("third")).unwrap());
    let request =
        PullRequest { reference: name, all_tags: false, platform: Platform::host(), credentials: None, now: 1 };
    assert!(
        registries.fetch_from_nodes((&nodes, &[]), &to, &Unpacker::InProcess, &request, &reporter()).await.unwrap()
    );
    assert!(to.get("app:1").is_ok());
}

/// Forwards bytes and adds their number to `count`. Stops when the count reaches `at`, or never if `at` is 0.
async fn forward(mut from: impl AsyncRead + Unpin, mut to: impl AsyncWrite + Unpin, count: &AtomicU64, at: u64) {
    let mut buffer = vec![0; 1 << 16];
    while let Ok(length @ 1..) = from.read(&mut buffer).await {
        let before = count.fetch_add(length as u64, Ordering::Relaxed);
        let is_cut = before < at && before + length as u64 >= at;
        if is_cut || to.write_all(&buffer[..length]).await.is_err() {
            return;
        }
    }
}

/// Wraps a dialer and counts the bytes sent to and received from the node. The connection is cut once, after `at` bytes
/// have been sent.
fn counting_dialer(dialer: TunnelDialer, at: u64) -> (TunnelDialer, Arc<[AtomicU64; 2]>) {
    let counts = Arc::new([AtomicU64::new(0), AtomicU64::new(0)]);
    let own = Arc::clone(&counts);
    let counted = move || {
        let opening = dialer();
        let counts = Arc::clone(&own);
        async move {
            let (near, far) = tokio::io::duplex(1 << 16);
            let node = opening.await?;
            tokio::spawn(async move {
                let (from_client, to_client) = tokio::io::split(far);
                let (from_node, to_node) = tokio::io::split(node);
                tokio::select! {
                    () = forward(from_client, to_node, &counts[0], at) => {}
                    () = forward(from_node, to_client, &counts[1], 0) => {}
                }
            });
            Ok(near)
        }
        .boxed()
    };
    (Arc::new(counted), counts)
}

/// The first node has the layer, the second has downloaded most of it and then stalled, and the third pulls it.
#[tokio::test(flavor = "multi_thread")]
async fn node_serves_partially_downloaded_layer() {
    let dir = tempfile::tempdir().unwrap();
    let registries = Registries::new(settings());
    let first = store_with_large_image(&dir.path().join("first"));
    let second = Arc::new(Store::open(&dir.path().join("second")).unwrap());
    let layer = first.get("app:1").unwrap().manifest.layers[0].clone();
    let bytes = first.content().read(&layer.digest, layer.size).unwrap();
    let mut in_flight = second.content().shared_writer(&layer.digest, layer.size).unwrap();
    in_flight.write_all(&bytes[..8 << 20]).unwrap();
    let stalled = server_dialer(LocalServer::new(Arc::clone(&second)).with_stall_timeout(Duration::from_millis(50)));

    let to = Arc::new(Store::open(&dir.path().join("third")).unwrap());
    let (from, counts) = counting_dialer(store_dialer(&first), 0);
    let name: Reference = "app:1".parse().unwrap();
    let [whole, partial] = [from, stalled].map(|dialer| registries.node_client(&dialer, &name).unwrap());
    let platform = Platform::host();
    let request = PullRequest { reference: name, all_tags: false, platform, credentials: None, now: 1 };
    registries.pull_from(&[whole], &[partial], &to, &Unpacker::InProcess, &request, &reporter()).await.unwrap();
    assert_eq!(to.get("app:1").unwrap().id, first.get("app:1").unwrap().id);
    let received = counts[1].load(Ordering::Relaxed);
    assert!(
        ((1 << 20)..(2 << 20)).contains(&received),
        "received {received} bytes from the node that has the whole layer"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn unreachable_or_slow_node_is_skipped_for_all_layers() {
    let dir = tempfile::tempdir().unwrap();
    let registries = Registries::new(settings());
    let from = store_with_large_image(&dir.path().join("first"));
    let tries = Arc::new(AtomicUsize::new(0));
    let count = Arc::clone(&tries);
    let down: TunnelDialer = Arc::new(move || {
        count.fetch_add(1, Ordering::Relaxed);
        async { Err(std::io::Error::other("it is down")) }.boxed()
    });
    let reference: Reference = "app:1".parse().unwrap();
    let [whole, partial] =
        [store_dialer(&from), down].map(|dialer| [registries.node_client(&dialer, &reference).unwrap()]);
    let request = PullRequest { reference, all_tags: false, platform: Platform::host(), credentials: None, now: 1 };
    for number in ["second", "third"] {
        let to = Arc::new(Store::open(&dir.path().join(number)).unwrap());
        registries.pull_from(&whole, &partial, &to, &Unpacker::InProcess, &request, &reporter()).await.unwrap();
    }
    // Up to two range requests were in flight when the failure was detected.
    assert!((1..=2).contains(&tries.load(Ordering::Relaxed)), "{tries:?}");

    let endless = std::future::pending::<Result<()>>();
    let error = multi_source::with_timeout(Duration::from_millis(10), &whole[0], endless).await.unwrap_err();
    assert!(matches!(error, Error::Interrupted { .. }), "{error}");
    assert!(whole[0].is_unhealthy(), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn copy_to_node_resumes_after_disconnect() {
    let dir = tempfile::tempdir().unwrap();
    let registries = Registries::new(settings());
    let from = store_with_large_image(&dir.path().join("first"));
    let to = Arc::new(Store::open(&dir.path().join("second")).unwrap());
    let name = "app:1".parse::<Reference>().unwrap();
    let (cut, counts) = counting_dialer(store_dialer(&to), 5 << 20);
    let source = CopyEndpoint::Node(store_dialer(&from), name.at_digest(from.root_digest("app:1").unwrap()));
    registries.copy(&source, &CopyEndpoint::Node(cut, name), None).await.unwrap();
    assert_eq!(from.get("app:1").unwrap().id, to.get("app:1").unwrap().id);

    // The layer is sent once, plus the bytes that were in flight when the connection was cut.
    let bytes_sent = counts[0].load(Ordering::Relaxed);
    assert!(bytes_sent < 11 << 20, "{bytes_sent} bytes");
}

#[tokio::test(flavor = "multi_thread")]
async fn search_queries_registry_v1_endpoint() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let mut head = [0; 4096];
            let mut first = [0];
            // The server does not support TLS, so drop TLS handshakes.
            if stream.peek(&mut first).is_err() || !first[0].is_ascii_uppercase() {
                continue;
            }

            let length = stream.read(&mut head).unwrap_or_default();
            let is_search = head[..length].starts_with(b"GET /v1/search?q=shop&n=7 ");
            let found = r#"{"results":[{"name":"team/shop","description":"d","star_count":3,"is_official":true}]}"#;
            let body = if is_search { found } else { "{}" };
            let length = body.len();
            let answer = format!("HTTP/1.1 200 X\r\nContent-Length: {length}\r\nConnection: close\r\n\r\n{body}");
            let _ = stream.write_all(answer.as_bytes());
        }
    });

    let place = RemoteRef { reference: format!("{address}/shop").parse().unwrap(), credentials: None };
    let found = Registries::new(settings()).search(&place, 7).await.unwrap();
    let name = "team/shop".to_owned();
    let description = "d".to_owned();
    assert_eq!(found, [SearchResult { name, description, star_count: 3, is_official: true }]);
}

#[tokio::test(flavor = "multi_thread")]
async fn blob_upload_refreshes_expired_token() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let mut head = [0; 4096];
            let length = stream.read(&mut head).unwrap_or_default();
            let head = String::from_utf8_lossy(&head[..length]).to_ascii_lowercase();

            // The token expires so soon that the client does not reuse it.
            let token = r#"{"token":"t","expires_in":5}"#;
            let (status, body) = match head.starts_with("get /token") {
                true => (200, token),
                false => (if head.contains("authorization: bearer t") { 201 } else { 401 }, ""),
            };
            let challenge = format!("WWW-Authenticate: Bearer realm=\"http://{address}/token\"\r\nConnection: close");
            let length = body.len();
            let answer = format!("HTTP/1.1 {status} X\r\n{challenge}\r\nContent-Length: {length}\r\n\r\n{body}");
            let _ = stream.write_all(answer.as_bytes());
        }
    });

    let base = Url::parse(&format!("http://{address}/")).unwrap();
    let place = base.join("v2/app/blobs/uploads/7").unwrap();
    let endpoint = Endpoint { base, insecure: true, mirror: false };
    let http = Arc::new(HttpClient::new(Arc::new(settings()), Default::default()));
    let repository = Repository::new(http, endpoint, "r.example/app:1".parse().unwrap(), None);
    let blob = Descriptor::new("", Digest::sha256(b""), 0);
    repository.start_upload(&blob.digest, None).await.unwrap();
    repository.put_blob(&place, &blob, 0, empty()).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn copy_keeps_all_platforms_and_pull_keeps_one() {
    let dir = tempfile::tempdir().unwrap();
    let own = Platform::host();
    let registries = Registries::new(settings());
    let other: Platform = if own.architecture == "arm64" { "linux/amd64" } else { "linux/arm64" }.parse().unwrap();
    let (archive, top) = two_platform_archive(&dir.path().join("made"), [&other, &own]);
    let archive = CopyEndpoint::Layout(Arc::new(Layout::from_archive(&archive[..], dir.path()).unwrap()), None);
    let store = |name: &str| Arc::new(Store::open(&dir.path().join(name)).unwrap());
    let [first, second, third] = ["first", "second", "third"].map(store);
    let dialer = store_dialer(&first);
    let name = "registry.orca/app:1".parse::<Reference>().unwrap();
    let at = |name: &Reference| CopyEndpoint::Node(Arc::clone(&dialer), name.clone());
    let platforms_present = |store: &Store| {
        store.collect_garbage(&BTreeSet::new()).unwrap();
        [&own, &other].map(|platform| store.has_platform(&top, platform))
    };

    let plain = "app:1".parse().unwrap();
    registries.copy(&archive, &at(&plain), Some(&other)).await.unwrap();
    assert_eq!(first.get("app:1").unwrap().config.platform(), other);
    registries.copy(&archive, &at(&plain), None).await.unwrap();
    assert_eq!((first.get("app:1").unwrap().config.platform(), platforms_present(&first)), (own.clone(), [true; 2]));
    // A push includes all platforms, even under a different name.
    let (_registry, address) = serve(&dir.path().join("registry")).await;
    let reference: Reference = format!("{address}/app:1").parse().unwrap();
    first.tag("app:1", &reference, 8).unwrap();
    let push = PushRequest {
        options: Default::default(),
        reference: reference.clone(),
        all_tags: false,
        platform: None,
        images: Vec::new(),
        credentials: None,
    };
    registries.push(&first, push, &reporter()).await.unwrap();
    let pushed = CopyEndpoint::Registry(RemoteRef { reference, credentials: None });
    let whole = CopyEndpoint::Layout(Arc::new(Layout::temporary(dir.path()).unwrap()), None);
    assert_eq!(registries.copy(&pushed, &whole, None).await.unwrap().digest, top);
    assert_eq!(registries.copy(&archive, &at(&name), None).await.unwrap().digest, top);
    assert_eq!(first.get("registry.orca/app:1").unwrap().config.platform(), own);
    assert_eq!(
        (first.resolve_tag(&name).unwrap().digest, first.root_digest("registry.orca/app:1").unwrap()),
        (top, top)
    );
    // Inspecting an image in the cluster registry goes through a node, which has all platforms.
    let by_node = Registries::new(settings()).with_cluster(Arc::clone(&dialer));
    let found = by_node.remote_image(&RemoteRef { reference: name.clone(), credentials: None }, &other).await.unwrap();
    assert_eq!((found.digest, Digest::sha256(&found.config)), (top, first.image_for(&name, &top, &other).unwrap().id));
    assert!(first.image_for(&name, &top, &"linux/s390x".parse().unwrap()).is_err());
    let back = CopyEndpoint::Layout(Arc::new(Layout::temporary(dir.path()).unwrap()), None);
    assert_eq!(registries.copy(&at(&name.at_digest(top)), &back, None).await.unwrap().digest, top);

    // Another manager fetches all platforms, and releases them when the last tag is removed.
    let node = registries.node_client(&dialer, &name).unwrap();
    let leases = copy::fetch_all_platforms(&node, &second, &top).await.unwrap();
    second.tag_manifest(image::catalog::Writer::Admin, &name, top, 7).unwrap();
    drop(leases);
    second.tag("registry.orca/app:1", &name, 8).unwrap();
    assert_eq!((platforms_present(&second), second.published()[&name.to_string()].digest), ([true; 2], Some(top)));
    second.tag("registry.orca/app:1", &plain, 8).unwrap();
    second.remove("registry.orca/app:1", false, ImageUsers::new).unwrap();
    assert_eq!((platforms_present(&second), second.get("app:1").unwrap().config.platform()), ([true; 2], own.clone()));
    second.remove("app:1", false, ImageUsers::new).unwrap();
    assert_eq!(platforms_present(&second), [false; 2]);

    // A node that pulls has only one platform, so it must not list the image as published.
    let reference = name.at_digest(top);
    let platform = own.clone();
    let request = PullRequest { reference, all_tags: false, platform, credentials: None, now: 1 };
    registries.pull_from(&[node], &[], &third, &Unpacker::InProcess, &request, &reporter()).await.unwrap();
    third.tag(&request.reference.to_string(), &name, 7).unwrap();
    assert_eq!((platforms_present(&third), third.published().len()), ([true, false], 0));
}

#[tokio::test(flavor = "multi_thread")]
async fn public_server_cannot_redirect_to_private_address() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let _ = stream.read(&mut [0; 4096]);
            let place = "HTTP/1.1 307 X\r\nLocation: http://169.254.169.254/latest\r\nContent-Length: 0\r\n\r\n";
            let _ = stream.write_all(place.as_bytes());
        }
    });

    let mut call = HttpRequest::new(Method::GET, Url::parse(&format!("http://{address}/v2/")).unwrap(), true);
    // Simulate a request that was redirected here by a public server.
    call.public_only = true;
    let refused = HttpClient::new(Arc::new(settings()), Default::default()).get(&call).await.unwrap_err();
    assert!(matches!(refused, Error::Redirect { reason: PRIVATE_REDIRECT, .. }), "{refused}");
}

#[tokio::test(flavor = "multi_thread")]
async fn allowed_http_registry_that_drops_connections_reports_them() {
    const TLS_HANDSHAKE: u8 = 22;
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let base = format!("https://{}/", listener.local_addr().unwrap()).parse().unwrap();
    std::thread::spawn(move || {
        for mut stream in listener.incoming().map_while(std::io::Result::ok) {
            let mut first = [0];
            if stream.read_exact(&mut first).is_ok() && first == [TLS_HANDSHAKE] {
                let _ = stream.write_all(b"HTTP/1.1 400 Bad Request\r\n\r\n");
                let _ = std::io::copy(&mut stream, &mut std::io::sink());
            }
        }
    });

    let http = HttpClient::new(Arc::new(settings()), Default::default());
    let error = super::repository::base(&http, &Endpoint { base, insecure: true, mirror: false }).await.unwrap_err();
    assert!(matches!(error, Error::Interrupted { .. } | Error::Connect { .. }), "{error}");
}
