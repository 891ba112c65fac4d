//! Tests for multi-platform builds without a native machine or an emulator for the other platforms.

use serde_json::Value;

use crate::registry::Registry;
use crate::support::{Node, orca_binary};

/// Cross-compiling Dockerfile: every `RUN` uses the build platform, and the target stage only copies files.
const CROSS_DOCKERFILE: &str = "FROM --platform=$BUILDPLATFORM busybox AS once\nRUN cat /proc/sys/kernel/random/uuid > /stamp\n\
    FROM --platform=$BUILDPLATFORM busybox AS cross\nARG TARGETPLATFORM TARGETARCH TARGETVARIANT BUILDPLATFORM\n\
    RUN echo \"$TARGETPLATFORM $TARGETARCH$TARGETVARIANT $BUILDPLATFORM\" > /program\n\
    FROM scratch\nCOPY --from=once /stamp /\nCOPY --from=cross /program /bin/\nCMD [\"/bin/program\"]\n";

fn json(text: &str) -> Value {
    serde_json::from_str(text).unwrap_or_else(|error| panic!("{error}: {text}"))
}

/// Returns the platforms listed in an image index.
fn index_platforms(index: &Value) -> Vec<String> {
    let platform_of =
        |entry: &Value| format!("{}/{}", entry["platform"]["os"], entry["platform"]["architecture"]).replace('"', "");
    index["manifests"].as_array().unwrap_or_else(|| panic!("no index: {index}")).iter().map(platform_of).collect()
}

#[test]
fn multi_platform_build_creates_image_per_platform() {
    let node = Node::start().with_busybox();
    let registry = Registry::start(&node, "127.0.0.1:5000", "");
    let native = oci::manifest::Platform::host();
    let other = if native.architecture == "arm64" { "amd64" } else { "arm64" };
    let both = [native.to_string(), format!("linux/{other}")];
    let platforms = both.join(",");
    let build = |args: &[&str]| {
        let output = node.orca(&[&["buildx", "build", "--progress", "plain", "--platform", &platforms], args].concat());
        let progress = String::from_utf8_lossy(&output.stderr).into_owned();
        assert!(output.status.success(), "{progress}\n--- daemon\n{}", node.daemon_log());
        progress
    };
    node.file("ctx/Dockerfile", CROSS_DOCKERFILE);
    let raw = |location: &str| json(&node.in_host(&["skopeo", "inspect", "--raw", "--tls-verify=false", location]));

    // The registry receives all platforms. The local tag refers to the node's native platform.
    let app = registry.name("team/app:1");
    let progress = build(&["--no-cache", "--push", "-t", &app, "--metadata-file", "meta", "ctx"]);
    assert_eq!(progress.matches(&format!("[{native} once 2/2] RUN")).count(), 1, "{progress}");
    assert!(progress.contains(&format!("[{native}->{other} cross 2/2] RUN")), "{progress}");
    let location = format!("docker://{app}");
    assert_eq!(index_platforms(&raw(&location)), both);
    let digest = json(&std::fs::read_to_string(node.files().join("meta")).unwrap())["containerimage.digest"].clone();
    let named = format!("docker://{}@{}", registry.name("team/app"), digest.as_str().unwrap());
    assert_eq!(index_platforms(&raw(&named)), both);
    let all = format!("oci:{}", node.files().join("all").display());
    node.in_host(&["skopeo", "copy", "-q", "-a", "--src-tls-verify=false", &location, &all]);
    let architecture = |name: &str| json(&node.ok(&["image", "inspect", name]))[0]["Architecture"].clone();
    assert_eq!(architecture(&app), native.architecture.as_str());
    assert!(!node.ok(&["images", "-a"]).contains("<none>"), "only the native image is kept");

    // Using the other platform as a base image does not change what the local tag refers to.
    node.file("base/Dockerfile", &format!("FROM {app}\nLABEL a=b\nCOPY Dockerfile /more\n"));
    let progress = build(&["-t", "more", "-o", "out", "base"]);
    assert!(progress.contains(&format!("load metadata for {app} for linux/{other}")), "{progress}");
    let read = |path: &str| std::fs::read_to_string(node.files().join("out").join(path)).unwrap();
    let dirs = [format!("linux_{}", native.architecture), format!("linux_{other}")];
    assert_eq!(
        read(&format!("{}/stamp", dirs[0])),
        read(&format!("{}/stamp", dirs[1])),
        "the shared stage is built once"
    );
    assert_eq!(read(&format!("{}/bin/program", dirs[1])), format!("linux/{other} {other} {native}\n"));
    assert_eq!(architecture(&app), native.architecture.as_str());

    // Export an archive that both skopeo and this node can read.
    build(&["-t", "kept:1", "-o", "type=oci,dest=a.tar", "ctx"]);
    assert!(node.fails(1, &["image", "inspect", "kept:1"]).contains("No such image"));
    let archive = format!("oci-archive:{}", node.files().join("a.tar").display());
    assert_eq!(index_platforms(&raw(&archive)), both);
    assert!(node.ok(&["load", "-i", "a.tar"]).contains("kept:1"));
    assert_eq!(architecture("kept:1"), native.architecture.as_str());
    let progress = build(&["-t", "own", "ctx"]);
    assert!(progress.contains(&format!("the image for linux/{other} is only in the build cache")), "{progress}");

    let file = format!(
        "services: {{a: {{image: '{app}', build: {{context: ctx, platforms: ['{}', '{}']}}}}}}\n",
        both[1], both[0]
    );
    node.file("compose.yml", &file);
    node.ok(&["compose", "build", "--push"]);
    assert_eq!(index_platforms(&raw(&location)), both);

    // Each platform reuses its cached steps, from a registry and from a directory.
    node.file("own/Dockerfile", "FROM scratch\nARG TARGETARCH\nCOPY Dockerfile /for-$TARGETARCH\n");
    build(&["--push", "-t", &app, "own"]);
    node.ok(&["rmi", "-f", &app]);
    let cache_dir = node.files().join("kept").display().to_string();
    node.in_host(&["skopeo", "copy", "-q", "-a", "--src-tls-verify=false", &location, &format!("oci:{cache_dir}")]);
    for cache in [app.clone(), format!("type=local,src={cache_dir}")] {
        node.ok(&["builder", "prune", "-af"]);
        let mut command = node.host_command(orca_binary());
        command.env("ORCA_HOST", node.address()).current_dir(node.files());
        let args = ["build", "--progress", "plain", "--platform", &platforms, "--cache-from", &cache, "own"];
        let progress = String::from_utf8(command.args(args).output().unwrap().stderr).unwrap();
        let steps: Vec<&str> = progress.lines().filter(|line| line.contains("] COPY")).collect();
        let cached = |line: &&str| progress.contains(&format!("{} CACHED", line.split(' ').next().unwrap_or_default()));
        assert!(steps.len() == 2, "{cache}: {progress}");
        assert!(steps.iter().all(cached), "{cache}: {progress}");
    }

    // A `RUN` for a platform without an emulator fails with a hint.
    node.file(
        "run/Dockerfile",
        "FROM --platform=$BUILDPLATFORM busybox AS own\nFROM scratch\nCOPY --from=own / /\nRUN true\n",
    );
    let progress = node.fails(1, &["build", "--platform", "linux/nosuch", "run"]);
    assert!(progress.contains("Dockerfile:4"), "{progress}");
    assert!(progress.contains("no interpreter"), "{progress}");
    assert!(progress.contains("$BUILDPLATFORM"), "{progress}");
    assert!(node.fails(1, &["build", "--push", "ctx"]).contains("a tag is needed"));

    // A base image that exists only locally works unless `--pull` is given.
    let local_only = registry.name("only:here");
    node.ok(&["tag", "busybox", &local_only]);
    node.file("pull/Dockerfile", &format!("FROM {local_only}\n"));
    node.ok(&["build", "-q", "pull"]);
    assert!(node.fails(1, &["build", "--pull", "pull"]).contains("not found"));
}
