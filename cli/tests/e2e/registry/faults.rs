//! Tests for misbehaving registries, mirrors, and pulls that run concurrently with other operations.

use std::sync::{Arc, Condvar, Mutex};

use serde_json::json;

use super::images::{Compression, INDEX, RegistryContent, random_bytes};
use super::orca_with_config;
use super::server::{Response, Server, Truncation};
use crate::support::Node;

/// A function that corrupts the correct response for a request path.
type ResponseMutator = Box<dyn Fn(Response, &str) -> Response + Send + Sync>;

/// Returns an image with one layer that is large enough to truncate, and the layer's digest.
fn one_layer() -> (RegistryContent, String) {
    let mut content = RegistryContent::default();
    let image = content.image("linux/amd64", &[&random_bytes(300_000)], Compression::Gzip);
    content.tag("1", &image);
    let layer = content.layers(&image).remove(0);
    (content, layer)
}

fn assert_no_pulled_image(node: &Node) {
    let names = node.ok(&["images", "-a", "--format", "json"]);
    assert!(!names.contains("127.0.0.1"), "{names}");
}

#[test]
fn interrupted_download_resumes_at_offset() {
    let node = Node::start_with(&["--registry-timeout", "1"]);
    let (content, layer) = one_layer();
    let length = content.blobs[&layer].len();
    let attempts = Mutex::new(0);
    let server = Server::start(&node, move |request| {
        let response = content.respond(request);
        if !request.path.contains(&layer) {
            return response;
        }

        let mut attempts = attempts.lock().unwrap();
        *attempts += 1;
        match *attempts {
            1 => response.truncate(100_000, Truncation::Close),
            2 => response.truncate(50_000, Truncation::Stall),
            3 => Response::new(500, "{}"),
            // Behave like a server that does not support ranges.
            4 => Response::new(200, content.blobs[&layer].clone()).truncate(200_000, Truncation::Close),
            _ => response,
        }
    });

    let name = format!("{}/x:1", server.address);
    let pulled = node.ok(&["pull", &name]);
    assert!(pulled.contains("Retrying: "), "{pulled}");
    assert!(pulled.contains("Status: Downloaded newer image"), "{pulled}");

    let offsets: Vec<Option<usize>> = server
        .requests()
        .iter()
        .filter(|request| request.path.contains("/blobs/sha256") && request.header("accept").is_none())
        .map(super::server::Request::range)
        .skip(1)
        .collect();
    assert_eq!(
        offsets,
        [None, Some(100_000), Some(150_000), Some(150_000), Some(200_000)],
        "the layer has {length} bytes"
    );
}

#[test]
fn busy_registry_is_retried_and_bad_responses_are_rejected() {
    let node = Node::start();
    let (content, layer) = one_layer();
    let attempts = Mutex::new(0);
    let served_content = content.clone();
    let busy = Server::start(&node, move |request| {
        let mut attempts = attempts.lock().unwrap();
        *attempts += u32::from(request.path.contains("/manifests/"));
        match (*attempts, request.path.contains("/manifests/")) {
            (1, true) => {
                Response::new(429, r#"{"errors":[{"code":"TOOMANYREQUESTS"}]}"#).with_header("Retry-After", "1")
            }
            (2, true) => Response::new(503, "busy"),
            _ => served_content.respond(request),
        }
    });
    let start = std::time::Instant::now();
    node.ok(&["pull", &format!("{}/x:1", busy.address)]);
    assert!(start.elapsed() >= std::time::Duration::from_secs(1), "Retry-After is respected");
    let id = node.ok(&["images", "-q", "--no-trunc", &format!("{}/x:1", busy.address)]);
    node.ok(&["rmi", "-f", id.trim()]);

    let assert_rejected = |case: &str, expected: &str, mutate: ResponseMutator| {
        let served_content = content.clone();
        let server = Server::start(&node, move |request| mutate(served_content.respond(request), &request.path));
        let error = node.fails(1, &["pull", &format!("{}/x:1", server.address)]);
        assert!(error.contains(expected), "{case}: {error}");
        assert_no_pulled_image(&node);
        server
    };
    let blob = layer.clone();
    assert_rejected(
        "corrupted blob",
        "digest mismatch",
        Box::new(move |mut response, path| {
            if path.contains(&blob) {
                response.body[1000] ^= 1;
            }
            response
        }),
    );
    let blob = layer.clone();
    assert_rejected(
        "oversized blob",
        "more bytes than its manifest says",
        Box::new(move |mut response, path| {
            if path.contains(&blob) {
                response.body.push(0);
            }
            response
        }),
    );
    let long_wait_server = assert_rejected(
        "excessive Retry-After",
        "429",
        Box::new(|response, path| {
            if path.contains("manifests") {
                Response::new(429, "slow down").with_header("Retry-After", "3600")
            } else {
                response
            }
        }),
    );
    assert_eq!(long_wait_server.count("GET", "/manifests/"), 1);
    assert_rejected(
        "oversized manifest",
        "more than the limit",
        Box::new(|mut response, path| {
            if path.contains("manifests") {
                response.body = vec![b' '; 9 << 20];
            }
            response
        }),
    );
    assert_rejected(
        "wrong Docker-Content-Digest",
        "digest mismatch",
        Box::new(|response, path| {
            if path.contains("manifests") {
                return response.with_header("Docker-Content-Digest", format!("sha256:{}", "0".repeat(64)));
            }
            response
        }),
    );
    assert_rejected(
        "redirect loop",
        "too many redirects",
        Box::new(|response, path| {
            if path.contains("manifests") {
                Response::new(307, "").with_header("Location", "/v2/x/manifests/1")
            } else {
                response
            }
        }),
    );
}

#[test]
fn redirects_drop_credentials_and_pull_selects_platform() {
    let node = Node::start();
    let mut content = RegistryContent::default();
    let attestation = content.image("unknown/unknown", &[b"attestation"], Compression::Gzip);
    let mut attestation = attestation;
    attestation["annotations"] = json!({"vnd.docker.reference.type": "attestation-manifest"});

    let host = content.image("linux/amd64", &[b"host", &random_bytes(2000)], Compression::Zstd);
    let other = content.image("linux/riscv64", &[b"other"], Compression::Gzip);
    let manifests = [attestation, other.clone(), host.clone()];
    let index = content.manifest(INDEX, &json!({"schemaVersion": 2, "mediaType": INDEX, "manifests": manifests}));
    content.tag("1", &index);

    let blobs = content.clone();
    let blob_server = Server::start(&node, move |request| blobs.respond(request));
    let to = blob_server.address;
    let registry = Server::start(&node, move |request| {
        if request.header("authorization") != Some("Basic dXNlcjpwYXNz") {
            return Response::new(401, "").with_header("WWW-Authenticate", "Basic realm=\"x\"");
        }
        if request.path.contains("/blobs/") {
            return Response::new(307, "").with_header("Location", format!("http://{to}{}", request.path));
        }
        content.respond(request)
    });

    let name = format!("{}/x:1", registry.address);
    let config = node.files().join("docker");
    node.file(
        "docker/config.json",
        &json!({"auths": {registry.address.to_string(): {"auth": "dXNlcjpwYXNz"}}}).to_string(),
    );

    let run = |args: &[&str]| {
        let output = orca_with_config(&node, &config, args).output().unwrap();
        let text = [output.stdout, output.stderr].concat();
        (output.status.success(), String::from_utf8_lossy(&text).into_owned())
    };

    let (ok, message) = run(&["pull", &name]);
    assert!(ok, "{message}");
    assert!(message.contains(&format!("Digest: {}", index["digest"].as_str().unwrap())), "{message}");
    let redirected = blob_server.requests();
    assert!(redirected.len() >= 3);
    assert!(redirected.iter().all(|request| request.header("authorization").is_none()));

    let platform = || node.ok(&["image", "inspect", &name]).contains("\"platform\": \"linux/amd64\"");
    assert!(platform());
    let (ok, message) = run(&["pull", "--platform", "linux/riscv64", &name]);
    assert!(ok, "{message}");
    assert!(!platform(), "{message}");

    let (ok, message) = run(&["pull", "--platform", "linux/s390x", &name]);
    assert!(!ok, "{message}");
    assert!(message.contains("has no image for platform linux/s390x: it has linux/amd64, linux/riscv64"), "{message}");
    let (ok, message) = run(&["push", "--platform", "linux/amd64", &name]);
    assert!(!ok, "{message}");
    assert!(message.contains("has no image for platform linux/amd64: it has linux/riscv64"), "{message}");
}

/// A latch that blocks request handlers until the test opens it.
#[derive(Clone, Default)]
struct Latch(Arc<(Mutex<bool>, Condvar)>);

impl Latch {
    fn open(&self) {
        *self.0.0.lock().unwrap() = true;
        self.0.1.notify_all();
    }

    fn wait(&self) {
        let open = self.0.0.lock().unwrap();
        drop(self.0.1.wait_while(open, |open| !*open).unwrap());
    }
}

#[test]
fn concurrent_pulls_share_layers_and_survive_prune() {
    let node = Node::start();
    let mut content = RegistryContent::default();
    let image = content.image("linux/amd64", &[b"first", &random_bytes(100_000)], Compression::Gzip);
    content.tag("1", &image);
    let layers = content.layers(&image);
    let latch = Latch::default();
    let handler_latch = latch.clone();
    let first = layers[0].clone();
    let server = Server::start(&node, move |request| {
        if request.path.contains(&first) {
            handler_latch.wait();
        }
        content.respond(request)
    });

    let name = format!("{}/x:1", server.address);
    let pull = || {
        let mut command = node.orca_command(&["pull", &name]);
        command.stdout(std::process::Stdio::piped()).stderr(std::process::Stdio::piped()).spawn().unwrap()
    };
    let pulls = [pull(), pull(), pull()];
    node.wait_for("all pulls have started", || server.count("GET", "/manifests/1") == 3);
    node.wait_for("the first layer is requested", || server.count("GET", &layers[0]) == 1);

    let second = node.data_dir().join("image/blobs/sha256").join(layers[1].trim_start_matches("sha256:"));
    node.wait_for("the second layer downloads without waiting for the first", || second.exists());
    node.ok(&["image", "prune", "-af"]);
    assert!(second.exists(), "prune keeps a blob that a running pull needs");

    latch.open();
    for pull in pulls {
        let output = pull.wait_with_output().unwrap();
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    }

    for layer in &layers {
        assert_eq!(server.count("GET", layer), 1, "each layer is downloaded once");
    }
    node.ok(&["create", &name, "x"]);
}

#[test]
fn layers_unpack_during_download_and_are_pushed_concurrently() {
    let node = Node::start();
    let mut content = RegistryContent::default();
    let image = content.image("linux/amd64", &[b"first", b"second"], Compression::Gzip);
    content.tag("1", &image);
    let layers = content.layers(&image);
    let pulling = Latch::default();
    let pushing = Latch::default();
    let latches = (pulling.clone(), pushing.clone());
    let second = layers[1].clone();
    let server = Server::start(&node, move |request| {
        match request.method.as_str() {
            "GET" if request.path.contains(&second) => latches.0.wait(),
            "HEAD" if request.path.contains("/blobs/") => latches.1.wait(),
            "PUT" => return Response::new(201, ""),
            _ => {}
        }
        content.respond(request)
    });

    let name = format!("{}/x:1", server.address);
    let start = |verb| node.orca_command(&[verb, &name]).stdout(std::process::Stdio::null()).spawn().unwrap();
    let mut pull = start("pull");
    let snapshots = || std::fs::read_dir(node.data_dir().join("image/snapshots")).unwrap().count();
    node.wait_for("the first layer is unpacked", || snapshots() == 1);
    pulling.open();
    assert!(pull.wait().unwrap().success());
    assert_eq!(snapshots(), 2);

    let mut push = start("push");
    node.wait_for("both layer uploads have started", || layers.iter().all(|layer| server.count("HEAD", layer) > 0));
    pushing.open();
    assert!(push.wait().unwrap().success());
}

#[test]
fn unpacking_cannot_use_reserved_disk_space() {
    let mut node = Node::prepare(&[]);
    node.mount_disk("96m");
    node.start_daemon();
    let mut content = RegistryContent::default();
    let image = content.image("linux/amd64", &[&vec![0; 96 << 20]], Compression::Gzip);
    content.tag("1", &image);
    let server = Server::start(&node, move |request| content.respond(request));
    let error = node.fails(1, &["pull", &format!("{}/x:1", server.address)]);
    assert!(error.contains("the disk is full (the last 1 MiB"), "{error}");
    assert_no_pulled_image(&node);
    assert_eq!(std::fs::read_dir(node.data_dir().join("image/staging")).unwrap().count(), 0);
}

#[test]
fn cancelled_or_crashed_pull_leaves_nothing() {
    let mut node = Node::start();
    let (content, layer) = one_layer();
    let latch = Latch::default();
    let handler_latch = latch.clone();
    let blob = layer.clone();
    let server = Server::start(&node, move |request| {
        if request.path.contains(&blob) {
            handler_latch.wait();
        }
        content.respond(request)
    });

    let name = format!("{}/x:1", server.address);
    let start = || node.orca_command(&["pull", &name]).stdout(std::process::Stdio::null()).spawn().unwrap();
    let mut cancelled = start();
    node.wait_for("the pull is blocked on the layer", || server.count("GET", &layer) == 1);
    cancelled.kill().unwrap();
    cancelled.wait().unwrap();

    let mut pull = start();
    node.wait_for("the second pull has started", || server.count("GET", "/manifests/1") == 2);
    node.kill_daemon();
    assert!(!pull.wait().unwrap().success());

    latch.open();
    node.start_daemon();
    assert_no_pulled_image(&node);
    node.ok(&["pull", &name]);
    let id = node.ok(&["images", "-q", "--no-trunc", &name]);
    node.ok(&["rmi", id.trim()]);

    let left = std::fs::read_dir(node.data_dir().join("image/staging")).unwrap().count();
    assert_eq!(left, 0);
}

#[test]
fn mirrors_are_tried_first_and_skipped_on_failure() {
    let (content, _) = one_layer();
    // The mirrors' ports must be known before the daemon starts.
    let mirrors = ["--registry-mirror", "http://127.0.0.1:1", "--registry-mirror", "http://127.0.0.1:5999/sub"];
    let node = Node::start_with(&mirrors);
    let server = Server::start_at(&node, "127.0.0.1:5999", move |request| {
        let mut request = request.clone();
        request.path = request.path.trim_start_matches("/sub").to_owned();
        content.respond(&request)
    });

    let pulled = node.ok(&["pull", "x:1"]);
    assert!(pulled.ends_with("Status: Downloaded newer image for x:1\ndocker.io/library/x:1\n"), "{pulled}");
    assert!(server.requests().iter().all(|request| request.path.starts_with("/sub/v2/library/x/")));

    // The upstream registry is unreachable here, and the error names it rather than a mirror.
    let error = node.fails(1, &["pull", "x:2"]);
    assert!(error.contains("cannot reach registry-1.docker.io"), "{error}");
}
