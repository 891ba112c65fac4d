//! Tests for `orca registry serve`, with skopeo and buildah as clients.

use std::process::{Child, Stdio};

use crate::support::Node;

/// An `orca registry serve` process on the node's host. It is killed on drop.
struct Served(Child);

impl Served {
    fn start(node: &Node, address: &str, more: &[&str]) -> Self {
        let dir = node.files().join("served");
        let log = std::fs::File::create(node.files().join("served.log")).unwrap();
        let mut command = node.host_command(env!("CARGO_BIN_EXE_orca"));
        command.args(["registry", "serve", "--listen", address, "--data-dir"]).arg(dir).args(more);
        let served = Self(command.stdin(Stdio::null()).stderr(log).spawn().unwrap());
        let scheme = if more.is_empty() { "http" } else { "https" };
        let ask = ["-sk", "--max-time", "5", "-o", "/dev/null", &format!("{scheme}://{address}/v2/")];
        node.wait_for("the registry responds", || node.host_command("curl").args(ask).status().unwrap().success());
        served
    }
}

impl Drop for Served {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

const ADDRESS: &str = "127.0.0.1:5005";

#[test]
fn other_tools_push_and_pull() {
    let node = Node::start().with_busybox();
    let served = Served::start(&node, ADDRESS, &[]);
    let name = |rest: &str| format!("{ADDRESS}/{rest}");
    node.ok(&["tag", "busybox", &name("team/box:1")]);
    node.ok(&["push", "-q", &name("team/box:1")]);
    let docker = |rest: &str| format!("docker://{}", name(rest));
    let tls = ["--src-tls-verify=false", "--dest-tls-verify=false"];
    for (form, tag) in [("oci", "2"), ("v2s2", "3")] {
        let (from, to) = (docker("team/box:1"), docker(&format!("other/box:{tag}")));
        node.in_host(&["skopeo", "copy", "-q", tls[0], tls[1], "--format", form, &from, &to]);
        node.ok(&["pull", "-q", &name(&format!("other/box:{tag}"))]);
        assert_eq!(node.ok(&["run", "--rm", &name(&format!("other/box:{tag}")), "echo", "hi"]), "hi\n");
    }
    let tags = node.in_host(&["skopeo", "list-tags", "--tls-verify=false", &docker("other/box")]);
    assert!(tags.contains("\"2\"") && tags.contains("\"3\""), "{tags}");
    // Run buildah with a separate store.
    let store = node.files().join("buildah");
    let own = |part: &str| store.join(part).display().to_string();
    let buildah = |args: &[&str]| {
        let (root, run) = (own("root"), own("run"));
        let mut words = vec!["buildah", "--root", &root, "--runroot", &run, "--storage-driver", "vfs"];
        words.extend(args);
        node.in_host(&words)
    };
    buildah(&["pull", "-q", "--tls-verify=false", &name("team/box:1")]);
    buildah(&["tag", &name("team/box:1"), &name("built/box:4")]);
    buildah(&["push", "-q", "--tls-verify=false", &name("built/box:4")]);
    // The registry's content survives a crash.
    drop(served);
    let _served = Served::start(&node, ADDRESS, &[]);
    node.ok(&["pull", "-q", &name("built/box:4")]);
    assert_eq!(node.ok(&["run", "--rm", &name("built/box:4"), "echo", "hi"]), "hi\n");
    node.in_host(&["skopeo", "delete", "--tls-verify=false", &docker("built/box:4")]);
    assert!(node.fails(1, &["pull", &name("built/box:4")]).contains("not found"));
    let error = node.fails(1, &["registry", "serve", "--data-dir", &own("x"), "--listen", "0.0.0.0:0"]);
    assert!(error.contains("--htpasswd") && error.contains("--insecure"), "{error}");
}

#[test]
fn only_users_get_in_over_tls() {
    let node = Node::start().with_busybox();
    let made = rcgen::generate_simple_self_signed(vec!["127.0.0.1".to_owned()]).unwrap();
    let cert = node.file("tls/ca.crt", &made.cert.pem());
    let key = node.file("tls.key", &made.signing_key.serialize_pem());
    let users = node.file("users", &node.in_host(&["htpasswd", "-Bbn", "-C", "4", "ana", "secret"]));
    let flags = ["--tlscert", cert.to_str().unwrap(), "--tlskey", key.to_str().unwrap(), "--htpasswd"];
    let served = Served::start(&node, ADDRESS, &[&flags[..], &[users.to_str().unwrap()]].concat());
    let archive = node.files().join("box.tar");
    node.ok(&["save", "-o", archive.to_str().unwrap(), "busybox"]);
    let certs = cert.parent().unwrap().display().to_string();
    let (from, to) = (format!("docker-archive:{}", archive.display()), format!("docker://{ADDRESS}/box:1"));
    let push = |who: &str| {
        let args = ["copy", "-q", "--dest-cert-dir", &certs, "--dest-creds", who, &from, &to];
        node.host_command("skopeo").args(args).output().unwrap().status.success()
    };
    assert!(!push("ana:wrong") && !push("bob:secret"));
    assert!(push("ana:secret"));
    let status = |who: &[&str]| {
        let url = format!("https://{ADDRESS}/v2/box/manifests/1");
        let args = [
            &["curl", "-s", "--cacert", cert.to_str().unwrap(), "-o", "/dev/null", "-w", "%{http_code}"],
            who,
            &[&url],
        ];
        node.in_host(&args.concat())
    };
    assert_eq!((status(&[]), status(&["-u", "ana:secret"])), ("401".to_owned(), "200".to_owned()));
    // With `--public`, anonymous clients can pull but not push. skopeo requests an anonymous token.
    drop(served);
    let _served = Served::start(&node, ADDRESS, &[&flags[..], &[users.to_str().unwrap(), "--public"]].concat());
    node.in_host(&["skopeo", "inspect", "--cert-dir", &certs, &to]);
    let args = ["copy", "-q", "--dest-cert-dir", &certs, &from, &to];
    assert!(!node.host_command("skopeo").args(args).output().unwrap().status.success());
}

#[test]
fn steps_are_taken_over_and_images_looked_at_where_they_are() {
    let node = Node::start().with_busybox();
    let _served = Served::start(&node, ADDRESS, &[]);
    let file = "FROM busybox AS made\nRUN echo working; echo made > /made\nFROM busybox\nCOPY --from=made /made /\nRUN echo last > /last\nLABEL a=b\n";
    node.file("ctx/Dockerfile", file);
    // The client fetches the remote cache, so it must run in the network namespace that reaches the registry.
    let orca = |args: &[&str]| {
        let mut command = node.host_command(env!("CARGO_BIN_EXE_orca"));
        let output = command.env("ORCA_HOST", node.address()).current_dir(node.files()).args(args).output().unwrap();
        let told = String::from_utf8_lossy(&output.stderr).into_owned();
        assert!(output.status.success(), "{args:?}: {told}\n--- daemon\n{}", node.daemon_log());
        String::from_utf8_lossy(&output.stdout).into_owned() + &told
    };
    let build = |more: &[&str]| orca(&[&["build", "--progress", "plain", "-t", "app"], more, &["ctx"]].concat());
    let forget = || {
        node.ok(&["rmi", "-f", "app"]);
        node.ok(&["builder", "prune", "-af"]);
    };
    // Match the step's output, not the line that shows its command.
    let works = |told: &str| told.lines().any(|line| line.ends_with(" working"));
    let registry = format!("type=registry,ref={ADDRESS}/cache/app:max,mode=max");
    assert!(works(&build(&["--cache-to", &registry, "--cache-to", "type=local,dest=kept,mode=max"])));
    let id = node.ok(&["images", "-q", "--no-trunc", "app"]);
    assert!(!node.ok(&["images", "-a"]).contains("cache/app"), "the exported cache is not a local image");
    orca(&["tag", "app", &format!("{ADDRESS}/team/app:1")]);
    orca(&["push", "-q", &format!("{ADDRESS}/team/app:1")]);
    node.ok(&["rmi", &format!("{ADDRESS}/team/app:1")]);
    for from in [&format!("{ADDRESS}/cache/app:max"), "type=local,src=kept"] {
        forget();
        let told = build(&["--cache-from", from]);
        assert!(!works(&told) && told.matches("CACHED").count() >= 5, "{from}: {told}");
        assert_eq!(node.ok(&["run", "--rm", "app", "cat", "/made", "/last"]), "made\nlast\n");
    }
    // An image's inline cache covers its own steps, but not those of other stages.
    forget();
    let told = build(&["--cache-from", &format!("{ADDRESS}/none"), "--cache-from", &format!("{ADDRESS}/team/app:1")]);
    assert!(works(&told) && told.contains("none is not used") && told.contains("CACHED"), "{told}");

    let found =
        orca(&["image", "inspect", "--remote", "-f", "{{.Id}} {{.Config.Labels.a}}", &format!("{ADDRESS}/team/app:1")]);
    assert!(found.starts_with("sha256:") && found.ends_with(" b\n") && id.starts_with("sha256:"), "{found}");
    let found = orca(&["search", "--format", "{{.Name}}", &format!("{ADDRESS}/app")]);
    assert_eq!(found, format!("{ADDRESS}/cache/app\n{ADDRESS}/team/app\n"));
}
