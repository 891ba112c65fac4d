//! Tests for `orca registry serve`, with skopeo and buildah as clients.

use std::process::{Child, Stdio};

use crate::support::{Node, orca_binary};

/// An `orca registry serve` process on the node's host. It is killed on drop.
struct OrcaRegistry(Child);

impl OrcaRegistry {
    fn start(node: &Node, address: &str, more: &[&str]) -> Self {
        let dir = node.files().join("served");
        let log = std::fs::File::create(node.files().join("served.log")).unwrap();
        let mut command = node.host_command(orca_binary());
        command.args(["registry", "serve", "--listen", address, "--data-dir"]).arg(dir).args(more);
        let server = Self(command.stdin(Stdio::null()).stderr(log).spawn().unwrap());
        let scheme = if more.is_empty() { "http" } else { "https" };
        let probe = ["-sk", "--max-time", "5", "-o", "/dev/null", &format!("{scheme}://{address}/v2/")];
        node.wait_for("the registry responds", || node.host_command("curl").args(probe).status().unwrap().success());
        server
    }
}

impl Drop for OrcaRegistry {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

const ADDRESS: &str = "127.0.0.1:5005";

#[test]
fn skopeo_and_buildah_can_push_and_pull() {
    let node = Node::start().with_busybox();
    let server = OrcaRegistry::start(&node, ADDRESS, &[]);
    let name = |rest: &str| format!("{ADDRESS}/{rest}");
    node.ok(&["tag", "busybox", &name("team/box:1")]);
    node.ok(&["push", "-q", &name("team/box:1")]);

    let docker = |rest: &str| format!("docker://{}", name(rest));
    let tls = ["--src-tls-verify=false", "--dest-tls-verify=false"];
    for (form, tag) in [("oci", "2"), ("v2s2", "3")] {
        let from = docker("team/box:1");
        let to = docker(&format!("other/box:{tag}"));
        node.in_host(&["skopeo", "copy", "-q", tls[0], tls[1], "--format", form, &from, &to]);
        node.ok(&["pull", "-q", &name(&format!("other/box:{tag}"))]);
        assert_eq!(node.ok(&["run", "--rm", &name(&format!("other/box:{tag}")), "echo", "hi"]), "hi\n");
    }

    let tags = node.in_host(&["skopeo", "list-tags", "--tls-verify=false", &docker("other/box")]);
    assert!(tags.contains("\"2\""), "{tags}");
    assert!(tags.contains("\"3\""), "{tags}");

    // Run buildah with a separate store.
    let store = node.files().join("buildah");
    let store_path = |part: &str| store.join(part).display().to_string();
    let buildah = |args: &[&str]| {
        let root = store_path("root");
        let run = store_path("run");
        let mut argv = vec!["buildah", "--root", &root, "--runroot", &run, "--storage-driver", "vfs"];
        argv.extend(args);
        node.in_host(&argv)
    };

    buildah(&["pull", "-q", "--tls-verify=false", &name("team/box:1")]);
    buildah(&["tag", &name("team/box:1"), &name("built/box:4")]);
    buildah(&["push", "-q", "--tls-verify=false", &name("built/box:4")]);

    // The registry's content survives a crash.
    drop(server);
    let _served = OrcaRegistry::start(&node, ADDRESS, &[]);
    node.ok(&["pull", "-q", &name("built/box:4")]);
    assert_eq!(node.ok(&["run", "--rm", &name("built/box:4"), "echo", "hi"]), "hi\n");

    node.in_host(&["skopeo", "delete", "--tls-verify=false", &docker("built/box:4")]);
    assert!(node.fails(1, &["pull", &name("built/box:4")]).contains("not found"));
    let error = node.fails(1, &["registry", "serve", "--data-dir", &store_path("x"), "--listen", "0.0.0.0:0"]);
    assert!(error.contains("--htpasswd"), "{error}");
    assert!(error.contains("--insecure"), "{error}");
}

#[test]
fn registry_requires_password_over_tls() {
    let node = Node::start().with_busybox();
    let generated = rcgen::generate_simple_self_signed(vec!["127.0.0.1".to_owned()]).unwrap();
    let cert = node.file("tls/ca.crt", &generated.cert.pem());
    let key = node.file("tls.key", &generated.signing_key.serialize_pem());
    let users = node.file("users", &node.in_host(&["htpasswd", "-Bbn", "-C", "4", "ana", "secret"]));
    let flags = ["--tlscert", cert.to_str().unwrap(), "--tlskey", key.to_str().unwrap(), "--htpasswd"];
    let server = OrcaRegistry::start(&node, ADDRESS, &[&flags[..], &[users.to_str().unwrap()]].concat());
    let archive = node.files().join("box.tar");
    node.ok(&["save", "-o", archive.to_str().unwrap(), "busybox"]);

    let certs = cert.parent().unwrap().display().to_string();
    let from = format!("docker-archive:{}", archive.display());
    let to = format!("docker://{ADDRESS}/box:1");
    let push = |credentials: &str| {
        let args = ["copy", "-q", "--dest-cert-dir", &certs, "--dest-creds", credentials, &from, &to];
        node.host_command("skopeo").args(args).output().unwrap().status.success()
    };
    assert!(!push("ana:wrong"));
    assert!(!push("bob:secret"));
    assert!(push("ana:secret"));

    let status = |credentials: &[&str]| {
        let url = format!("https://{ADDRESS}/v2/box/manifests/1");
        let args = [
            &["curl", "-s", "--cacert", cert.to_str().unwrap(), "-o", "/dev/null", "-w", "%{http_code}"],
            credentials,
            &[&url],
        ];
        node.in_host(&args.concat())
    };
    assert_eq!((status(&[]), status(&["-u", "ana:secret"])), ("401".to_owned(), "200".to_owned()));

    // With `--public`, anonymous clients can pull but not push. skopeo requests an anonymous token.
    drop(server);
    let _served = OrcaRegistry::start(&node, ADDRESS, &[&flags[..], &[users.to_str().unwrap(), "--public"]].concat());
    node.in_host(&["skopeo", "inspect", "--cert-dir", &certs, &to]);
    let args = ["copy", "-q", "--dest-cert-dir", &certs, &from, &to];
    assert!(!node.host_command("skopeo").args(args).output().unwrap().status.success());
}

#[test]
fn remote_build_cache_inspect_and_search_work() {
    let node = Node::start().with_busybox();
    let _served = OrcaRegistry::start(&node, ADDRESS, &[]);
    let file = "FROM busybox AS made\nRUN echo working; echo made > /made\nFROM busybox\nCOPY --from=made /made /\nRUN echo last > /last\nLABEL a=b\n";
    node.file("ctx/Dockerfile", file);
    // The client fetches the remote cache, so it must run in the network namespace that reaches the registry.
    let orca = |args: &[&str]| {
        let mut command = node.host_command(orca_binary());
        let output = command.env("ORCA_HOST", node.address()).current_dir(node.files()).args(args).output().unwrap();
        let progress = String::from_utf8_lossy(&output.stderr).into_owned();
        assert!(output.status.success(), "{args:?}: {progress}\n--- daemon\n{}", node.daemon_log());
        String::from_utf8_lossy(&output.stdout).into_owned() + &progress
    };
    let build = |more: &[&str]| orca(&[&["build", "--progress", "plain", "-t", "app"], more, &["ctx"]].concat());
    let clear_cache = || {
        node.ok(&["rmi", "-f", "app"]);
        node.ok(&["builder", "prune", "-af"]);
    };
    // Match the step's output, not the line that shows its command.
    let step_ran = |progress: &str| progress.lines().any(|line| line.ends_with(" working"));
    let registry = format!("type=registry,ref={ADDRESS}/cache/app:max,mode=max");
    assert!(step_ran(&build(&["--cache-to", &registry, "--cache-to", "type=local,dest=kept,mode=max"])));
    let id = node.ok(&["images", "-q", "--no-trunc", "app"]);
    assert!(!node.ok(&["images", "-a"]).contains("cache/app"), "the exported cache is not a local image");
    orca(&["tag", "app", &format!("{ADDRESS}/team/app:1")]);
    orca(&["push", "-q", &format!("{ADDRESS}/team/app:1")]);
    node.ok(&["rmi", &format!("{ADDRESS}/team/app:1")]);
    for from in [&format!("{ADDRESS}/cache/app:max"), "type=local,src=kept"] {
        clear_cache();
        let progress = build(&["--cache-from", from]);
        assert!(!step_ran(&progress), "{from}: {progress}");
        assert!(progress.matches("CACHED").count() >= 5, "{from}: {progress}");
        assert_eq!(node.ok(&["run", "--rm", "app", "cat", "/made", "/last"]), "made\nlast\n");
    }
    // An image's inline cache covers its own steps, but not those of other stages.
    clear_cache();
    let progress =
        build(&["--cache-from", &format!("{ADDRESS}/none"), "--cache-from", &format!("{ADDRESS}/team/app:1")]);
    assert!(step_ran(&progress), "{progress}");
    assert!(progress.contains("none is not used"), "{progress}");
    assert!(progress.contains("CACHED"), "{progress}");

    let found =
        orca(&["image", "inspect", "--remote", "-f", "{{.Id}} {{.Config.Labels.a}}", &format!("{ADDRESS}/team/app:1")]);
    assert!(found.starts_with("sha256:"), "{found}");
    assert!(found.ends_with(" b\n"), "{found}");
    assert!(id.starts_with("sha256:"), "{found}");
    let found = orca(&["search", "--format", "{{.Name}}", &format!("{ADDRESS}/app")]);
    assert_eq!(found, format!("{ADDRESS}/cache/app\n{ADDRESS}/team/app\n"));
}
