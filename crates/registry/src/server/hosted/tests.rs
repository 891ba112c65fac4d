use std::net::SocketAddr;
use std::time::{Duration, SystemTime};

use http_client::Proxies;
use image::Store;
use image::snapshot::Unpacker;
use oci::Digest;
use oci::manifest::Platform;
use oci::reference::Reference;

use super::*;
use crate::client::{CopyEndpoint, Credentials, PullRequest, PushRequest, Registries, RemoteRef, Reporter, Settings};

/// Starts a registry on a loopback port.
pub(crate) async fn serve(dir: &Path) -> (Arc<Registry>, SocketAddr) {
    let registry = Arc::new(Registry::open(dir).unwrap());
    let listener = tokio::net::TcpListener::bind(("127.0.0.1", 0)).await.unwrap();
    let address = listener.local_addr().unwrap();
    let served = Arc::clone(&registry);
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let registry = Arc::clone(&served);
            tokio::spawn(super::super::serve_connection(stream, move |request| Arc::clone(&registry).handle(request)));
        }
    });
    (registry, address)
}

fn registries() -> Registries {
    Registries::new(Settings {
        mirrors: Vec::new(),
        insecure: Vec::new(),
        for_deployers: Vec::new(),
        trusted: Vec::new(),
        certificates: Vec::new(),
        timeout: Duration::from_secs(5),
        proxies: Proxies::default(),
    })
}

pub(crate) fn reporter() -> Reporter {
    Reporter::new(tokio::sync::mpsc::channel(1).0)
}

/// Creates a store that contains one image called `name`.
fn store(dir: &Path, name: &str) -> Arc<Store> {
    let store = Store::open(dir).unwrap();
    let mut archive = tar::Builder::new(Vec::new());
    let mut header = tar::Header::new_gnu();
    header.set_size(5);
    header.set_mode(0o644);
    archive.append_data(&mut header, "hello", &b"hello"[..]).unwrap();

    let options = image::store::ImportOptions {
        name: Some(name.parse().unwrap()),
        config: oci::manifest::RunConfig::default(),
        message: None,
        platform: None,
        source: "-".into(),
        unpacker: None,
        now: 1,
    };

    store.import(archive.into_inner().unwrap().as_slice(), &options).unwrap();
    Arc::new(store)
}

/// Sends one raw HTTP request and returns the complete response: status line, headers and body.
async fn http_request(address: SocketAddr, head: &str, body: &str) -> String {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    let mut stream = tokio::net::TcpStream::connect(address).await.unwrap();
    let length = body.len();
    let request =
        head.replacen('\n', &format!(" HTTP/1.1\r\nHost: x\r\nConnection: close\r\nContent-Length: {length}\r\n"), 1);
    stream.write_all(format!("{request}\r\n{body}").as_bytes()).await.unwrap();
    let mut response = Vec::new();
    stream.read_to_end(&mut response).await.unwrap();
    String::from_utf8_lossy(&response).into_owned()
}

fn location(response: &str) -> String {
    let line = response.lines().find_map(|line| line.strip_prefix("location: "));
    line.unwrap_or_else(|| panic!("no location: {response}")).trim().to_owned()
}

#[tokio::test(flavor = "multi_thread")]
async fn image_can_be_pushed_pulled_copied_deleted_and_garbage_collected() {
    let dir = tempfile::tempdir().unwrap();
    let (registry, address) = serve(&dir.path().join("registry")).await;
    let name: Reference = format!("{address}/team/app:1").parse().unwrap();
    let from = store(&dir.path().join("a"), &name.to_string());
    let all = registries();
    let push = PushRequest {
        options: Default::default(),
        reference: name.clone(),
        all_tags: false,
        platform: None,
        images: Vec::new(),
        credentials: None::<Credentials>,
    };

    all.push(&from, push, &reporter()).await.unwrap();
    let to = Arc::new(Store::open(&dir.path().join("b")).unwrap());
    let pull =
        PullRequest { reference: name.clone(), all_tags: false, platform: Platform::host(), credentials: None, now: 1 };
    all.pull(&to, &Unpacker::InProcess, pull, &reporter()).await.unwrap();
    assert_eq!(from.get(&name.to_string()).unwrap().id, to.get(&name.to_string()).unwrap().id);

    // A copy within one registry mounts the blobs instead of uploading them.
    let place = |text: String| RemoteRef { reference: text.parse().unwrap(), credentials: None };
    let copy = format!("{address}/other/copy:2");
    all.copy(&CopyEndpoint::Registry(place(name.to_string())), &CopyEndpoint::Registry(place(copy.clone())), None)
        .await
        .unwrap();

    let digest = all.manifest(&place(copy)).await.unwrap().descriptor.digest;
    let catalog = http_request(address, "GET /v2/_catalog?n=1\n", "").await;
    assert!(catalog.contains(r#"{"repositories":["other/copy"]}"#));
    assert!(catalog.contains("link: </v2/_catalog?last=other/copy&n=1>"));
    assert!(http_request(address, "GET /v2/_catalog?n=1&last=other%2Fcopy\n", "").await.contains(r#"["team/app"]"#));
    assert!(
        http_request(address, "GET /v2/team/app/tags/list\n", "").await.contains(r#"{"name":"team/app","tags":["1"]}"#)
    );

    // Deleting the image from one repository does not affect the other.
    let blobs = registry.content.list().unwrap().len();
    assert_eq!(blobs, 3);
    assert!(
        http_request(address, &format!("DELETE /v2/team/app/manifests/{digest}\n"), "")
            .await
            .starts_with("HTTP/1.1 202")
    );
    assert!(http_request(address, "GET /v2/team/app/manifests/1\n", "").await.starts_with("HTTP/1.1 404"));

    let rules = GcPolicy { grace: GC_GRACE_PERIOD, untagged: None, now: SystemTime::now() + 2 * GC_GRACE_PERIOD };
    assert_eq!(registry.collect_garbage(rules).unwrap(), 0);
    assert!(
        http_request(address, &format!("DELETE /v2/other/copy/manifests/{digest}\n"), "")
            .await
            .starts_with("HTTP/1.1 202")
    );

    // Blobs within the grace period are retained. Only the deleted manifest is collected.
    assert_eq!(registry.collect_garbage(GcPolicy { grace: 3 * GC_GRACE_PERIOD, ..rules }).unwrap(), 1);
    assert_eq!(registry.collect_garbage(rules).unwrap(), 2);
    assert!(registry.content.list().unwrap().is_empty());

    // If the source repository no longer has a blob, the push reuses the upload session that the failed mount started.
    let reference: Reference = format!("{address}/team/again:1").parse().unwrap();
    from.tag(&name.to_string(), &reference, 2).unwrap();
    let push = PushRequest {
        options: Default::default(),
        reference,
        all_tags: false,
        platform: None,
        images: Vec::new(),
        credentials: None,
    };
    all.push(&from, push, &reporter()).await.unwrap();
    assert!(registry.content.list().unwrap().len() == 3);
    assert!(!registry.uploads.is_any_open());
}

#[test]
fn upload_limit_evicts_longest_idle_upload() {
    let dir = tempfile::tempdir().unwrap();
    let registry = Registry::open(dir.path()).unwrap();
    let started: Vec<String> = (0..257).filter_map(|_| registry.uploads.start("a", &registry.content).ok()).collect();
    let is_known = |id: &String| registry.uploads.cancel("a", id).is_ok();
    assert_eq!((started.len(), is_known(&started[0]), is_known(&started[1])), (257, false, true));
}

#[tokio::test(flavor = "multi_thread")]
async fn uploads_resume_and_digest_mismatch_is_rejected() {
    let dir = tempfile::tempdir().unwrap();
    let (registry, address) = serve(dir.path()).await;
    let started = http_request(address, "POST /v2/a/blobs/uploads/\n", "").await;
    assert!(started.starts_with("HTTP/1.1 202"), "{started}");
    assert!(started.contains("range: 0-0"), "{started}");

    let upload = location(&started);
    let first = http_request(address, &format!("PATCH {upload}\nContent-Range: 0-4\r\n"), "hello").await;
    assert!(first.starts_with("HTTP/1.1 202"), "{first}");
    assert!(first.contains("range: 0-4"), "{first}");

    // A non-contiguous chunk is rejected, and the response reports the current offset.
    let gap = http_request(address, &format!("PATCH {upload}\nContent-Range: 7-9\r\n"), "xyz").await;
    assert!(gap.starts_with("HTTP/1.1 416"), "{gap}");
    assert!(gap.contains("range: 0-4"), "{gap}");
    assert!(http_request(address, &format!("GET {upload}\n"), "").await.contains("range: 0-4"));

    let wrong_repository = upload.replacen("/v2/a/", "/v2/b/", 1);
    assert!(http_request(address, &format!("PATCH {wrong_repository}\n"), "x").await.starts_with("HTTP/1.1 404"));
    let digest = Digest::sha256(b"hello world");
    let done = http_request(address, &format!("PUT {upload}?digest={digest}\n"), " world").await;
    assert!(done.starts_with("HTTP/1.1 201"), "{done}");
    assert!(
        http_request(address, &format!("GET /v2/a/blobs/{digest}\nRange: bytes=6-\r\n"), "")
            .await
            .ends_with("\r\n\r\nworld")
    );
    assert!(
        http_request(address, &format!("GET /v2/b/blobs/{digest}\n"), "").await.starts_with("HTTP/1.1 404"),
        "the blob belongs to another repository"
    );

    // A monolithic upload whose content does not match its digest.
    let mismatch = http_request(address, &format!("POST /v2/a/blobs/uploads/?digest={digest}\n"), "lie").await;
    assert!(mismatch.starts_with("HTTP/1.1 400"), "{mismatch}");
    assert!(mismatch.contains("DIGEST_INVALID"), "{mismatch}");

    let mounted = http_request(address, &format!("POST /v2/b/blobs/uploads/?mount={digest}&from=a\n"), "").await;
    assert!(mounted.starts_with("HTTP/1.1 201"), "{mounted}");
    // Deleting the blob from one repository does not affect the other.
    assert!(http_request(address, &format!("DELETE /v2/b/blobs/{digest}\n"), "").await.starts_with("HTTP/1.1 202"));
    assert!(http_request(address, &format!("GET /v2/b/blobs/{digest}\n"), "").await.starts_with("HTTP/1.1 404"));
    assert!(http_request(address, &format!("GET /v2/a/blobs/{digest}\n"), "").await.starts_with("HTTP/1.1 200"));

    let escape = http_request(address, &format!("POST /v2/b/blobs/uploads/?mount={digest}&from=..%2Fa\n"), "").await;
    assert!(escape.starts_with("HTTP/1.1 202"), "{escape}");
    assert!(http_request(address, &format!("DELETE {}\n", location(&escape)), "").await.starts_with("HTTP/1.1 204"));
    assert_eq!(std::fs::read_dir(dir.path().join("staging")).unwrap().count(), 0, "staging must be empty");
    assert_eq!(registry.content.list().unwrap(), [digest]);
    assert!(matches!(Registry::open(dir.path()), Err(Error::StoreBusy { .. })));
}

#[tokio::test(flavor = "multi_thread")]
async fn gc_retains_layers_of_push_in_progress() {
    let dir = tempfile::tempdir().unwrap();
    let (registry, address) = serve(dir.path()).await;
    let [first, found] = ["first", "found"].map(|layer| (layer, Digest::sha256(layer.as_bytes())));
    for (layer, digest) in [first, found] {
        let whole = format!("POST /v2/a/blobs/uploads/?digest={digest}\n");
        assert!(http_request(address, &whole, layer).await.starts_with("HTTP/1.1 201"));
    }

    let slow = location(&http_request(address, "POST /v2/a/blobs/uploads/\n", "").await);
    let late = GcPolicy { grace: GC_GRACE_PERIOD, untagged: None, now: SystemTime::now() + 2 * GC_GRACE_PERIOD };
    assert_eq!(registry.collect_garbage(late).unwrap(), 0, "an upload to the same repository is in progress");
    assert!(http_request(address, &format!("DELETE {slow}\n"), "").await.starts_with("HTTP/1.1 204"));

    // A `HEAD` request restarts a layer's grace period, because the client will then skip uploading the layer.
    let link = |digest: &Digest| dir.path().join("repositories/a/_blobs").join(digest.hex());
    for (_, digest) in [first, found] {
        let link = std::fs::File::options().append(true).open(link(&digest)).unwrap();
        link.set_modified(SystemTime::now() - 2 * GC_GRACE_PERIOD).unwrap();
    }

    assert!(http_request(address, &format!("HEAD /v2/a/blobs/{}\n", found.1), "").await.starts_with("HTTP/1.1 200"));
    assert_eq!(registry.collect_garbage(GcPolicy { now: SystemTime::now(), ..late }).unwrap(), 1);
    assert_eq!(registry.content.list().unwrap(), [found.1]);
}

#[tokio::test(flavor = "multi_thread")]
async fn manifests_are_validated_and_tags_and_referrers_are_listed() {
    let dir = tempfile::tempdir().unwrap();
    let (_registry, address) = serve(dir.path()).await;
    let empty = Digest::sha256(b"{}");
    let config = format!(r#"{{"mediaType":"application/vnd.oci.empty.v1+json","digest":"{empty}","size":2}}"#);
    let manifest = format!(r#"{{"schemaVersion":2,"config":{config},"layers":[]}}"#);
    let put = |name: &str| {
        format!("PUT /v2/a/manifests/{name}\nContent-Type: application/vnd.oci.image.manifest.v1+json\r\n")
    };
    let missing = http_request(address, &put("1"), &manifest).await;
    assert!(missing.starts_with("HTTP/1.1 404"), "{missing}");
    assert!(missing.contains("MANIFEST_BLOB_UNKNOWN"), "{missing}");
    assert!(
        http_request(address, &format!("POST /v2/a/blobs/uploads/?digest={empty}\n"), "{}")
            .await
            .starts_with("HTTP/1.1 201")
    );
    assert!(http_request(address, &put("1"), &manifest).await.starts_with("HTTP/1.1 201"));

    // Tags are paginated, and each page links to the next.
    assert!(http_request(address, &put("2"), &manifest).await.starts_with("HTTP/1.1 201"));
    let page = http_request(address, "GET /v2/a/tags/list?n=1\n", "").await;
    assert!(page.contains(r#""tags":["1"]"#), "{page}");
    assert!(page.contains("link: </v2/a/tags/list?last=1&n=1>"), "{page}");
    assert!(http_request(address, "GET /v2/a/tags/list?last=1&n=1\n", "").await.contains(r#""tags":["2"]"#));

    let other = Digest::sha256(b"other");
    assert!(http_request(address, &put(&other.to_string()), &manifest).await.contains("DIGEST_INVALID"));
    for bad in ["", "{}", r#"{"schemaVersion":1}"#, r#"{"schemaVersion":2,"mediaType":"x/y"}"#] {
        assert!(http_request(address, &put("1"), bad).await.contains("MANIFEST_INVALID"), "{bad}");
    }

    // Push a signature that refers to the manifest.
    let subject = Digest::sha256(manifest.as_bytes());
    let referrer = format!(
        r#"{{"schemaVersion":2,"artifactType":"x/signature","config":{config},"layers":[],"subject":{{"mediaType":"application/vnd.oci.image.manifest.v1+json","digest":"{subject}","size":{}}},"annotations":{{"k":"v"}}}}"#,
        manifest.len()
    );
    let pushed = http_request(address, &put(&Digest::sha256(referrer.as_bytes()).to_string()), &referrer).await;
    assert!(pushed.contains(&format!("oci-subject: {subject}")), "{pushed}");

    let listed = |filter: &str| format!("GET /v2/a/referrers/{subject}{filter}\n");
    let all = http_request(address, &listed(""), "").await;
    assert!(all.contains(r#""artifactType":"x/signature""#), "{all}");
    assert!(all.contains(r#""annotations":{"k":"v"}"#), "{all}");
    assert!(http_request(address, &listed("?artifactType=x%2Fother"), "").await.contains(r#""manifests":[]"#));
    assert!(http_request(address, &format!("GET /v2/a/referrers/{other}\n"), "").await.contains(r#""manifests":[]"#));
}

#[test]
fn concurrent_tag_updates_are_atomic() {
    let dir = tempfile::tempdir().unwrap();
    let digest = |number: u8| Digest::sha256(&[number]);
    std::thread::scope(|scope| {
        for number in 0..4 {
            let repository = Repository::new(dir.path(), "a");
            scope.spawn(move || (0..25).for_each(|_| repository.set_tag("latest", &digest(number)).unwrap()));
        }
    });
    let repository = Repository::new(dir.path(), "a");
    assert!((0..4).any(|number| repository.resolve_tag("latest") == Some(digest(number))));
    assert_eq!(std::fs::read_dir(dir.path().join("a")).unwrap().count(), 1, "no temporary files may remain");
}

#[tokio::test(flavor = "multi_thread")]
async fn untagged_manifests_are_collected_only_if_enabled() {
    let dir = tempfile::tempdir().unwrap();
    let (registry, address) = serve(dir.path()).await;
    // Pushes a manifest with one layer. `more` adds a `subject` or child manifests.
    let put = async |tag: Option<&str>, layer: &str, more: &str| {
        let blob = Digest::sha256(layer.as_bytes());
        http_request(address, &format!("POST /v2/a/blobs/uploads/?digest={blob}\n"), layer).await;
        let descriptor = format!(r#"{{"mediaType":"x/y","digest":"{blob}","size":{}}}"#, layer.len());
        let manifest = format!(r#"{{"schemaVersion":2,"layers":[{descriptor}]{more}}}"#);
        let digest = Digest::sha256(manifest.as_bytes());
        let name = tag.map_or_else(|| digest.to_string(), str::to_owned);
        let response = http_request(address, &format!("PUT /v2/a/manifests/{name}\n"), &manifest).await;
        assert!(response.starts_with("HTTP/1.1 201"), "{response}");
        digest
    };

    let referrer = |digest: &Digest| format!(r#","subject":{{"mediaType":"x/y","digest":"{digest}","size":1}}"#);
    let first = put(Some("latest"), "first", "").await;
    put(None, "signature of the first", &referrer(&first)).await;
    let part = put(None, "part", "").await;
    let parts = format!(r#","manifests":[{{"mediaType":"x/y","digest":"{part}","size":1}}]"#);
    put(Some("index"), "index", &parts).await;

    let second = put(Some("latest"), "second", "").await;
    put(None, "signature of the second", &referrer(&second)).await;
    let blobs = || registry.content.list().unwrap().len();
    let now = SystemTime::now() + 2 * GC_GRACE_PERIOD;
    let rules = GcPolicy { grace: GC_GRACE_PERIOD, untagged: None, now };
    assert_eq!(
        (registry.collect_garbage(rules).unwrap(), blobs()),
        (0, 12),
        "clients may still refer to the manifest by digest"
    );

    let days = GcPolicy { untagged: Some(3 * GC_GRACE_PERIOD), ..rules };
    assert_eq!(registry.collect_garbage(days).unwrap(), 0, "the manifest was untagged too recently");
    let short = GcPolicy { untagged: Some(GC_GRACE_PERIOD), ..rules };
    assert_eq!(
        (registry.collect_garbage(short).unwrap(), blobs()),
        (4, 8),
        "the first manifest, its signature and their layers are removed"
    );
    assert!(http_request(address, &format!("GET /v2/a/manifests/{first}\n"), "").await.starts_with("HTTP/1.1 404"));
    assert!(http_request(address, &format!("GET /v2/a/referrers/{first}\n"), "").await.contains(r#""manifests":[]"#));
    assert!(http_request(address, &format!("GET /v2/a/manifests/{part}\n"), "").await.starts_with("HTTP/1.1 200"));
}

#[test]
fn full_disk_is_reported_as_insufficient_storage() {
    let full = Error::DiskFull { path: "/var/lib/registry".into(), reserved_mib: 1024 };
    let out = Error::io("store", "an upload", std::io::Error::from(std::io::ErrorKind::StorageFull));
    for error in [full, out] {
        assert_eq!(internal_error(&error).status(), StatusCode::INSUFFICIENT_STORAGE);
    }
}

#[test]
fn registry_directory_is_private() {
    use std::os::unix::fs::PermissionsExt;
    let dir = tempfile::tempdir().unwrap();
    std::fs::set_permissions(dir.path(), std::fs::Permissions::from_mode(0o755)).unwrap();
    Registry::open(dir.path()).unwrap();
    assert_eq!(std::fs::metadata(dir.path()).unwrap().permissions().mode() & 0o7777, 0o700);
}

#[test]
fn directory_of_a_later_release_is_refused_unchanged() {
    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join("format"), "2\n").unwrap();
    assert!(matches!(Registry::open(dir.path()), Err(Error::StoreVersion { found: 2, known: 1, .. })));
    assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1);

    fs::write(dir.path().join("format"), "1\n").unwrap();
    Registry::open(dir.path()).unwrap();
}
