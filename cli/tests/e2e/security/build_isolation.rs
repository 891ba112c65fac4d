//! A hostile Dockerfile, base image or git repository cannot reach the files and credentials of the host.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::PathBuf;

use serde_json::json;

use super::crafted::{Entry, load};
use crate::compose_git::GitServer;
use crate::registry::server::{Response, Server};
use crate::support::{Node, orca_binary};

const CANARY: &str = "CONTENT-OF-THE-HOST";

/// Builds `dockerfile` with the context `ctx` and the home directory `home`. Returns the progress output, as an error
/// if the build failed.
fn build(node: &Node, dockerfile: &str, args: &[&str]) -> Result<String, String> {
    node.file("ctx/Dockerfile", dockerfile);
    let mut command = node.host_command(orca_binary());
    command.env("ORCA_HOST", node.address()).env("HOME", node.files().join("home")).current_dir(node.files());
    let output = command.args(["build", "--progress", "plain"]).args(args).arg("ctx").output().unwrap();
    let progress = String::from_utf8_lossy(&output.stderr).into_owned();
    assert!(!progress.contains(CANARY), "{dockerfile}\n{progress}");
    if output.status.success() { Ok(progress) } else { Err(progress) }
}

#[track_caller]
fn assert_rejected(node: &Node, dockerfile: &str, reason: &str) {
    let progress = build(node, dockerfile, &[]).expect_err(dockerfile);
    assert!(progress.contains(reason), "{dockerfile}\n{progress}");
}

/// A host directory that builds must not touch. It contains a secret, and an empty file that a faulty cleanup of mount
/// point stubs would delete.
struct HostDir(PathBuf);

impl HostDir {
    fn new(node: &Node) -> Self {
        node.file("outside/empty", "");
        node.file("outside/passwd", "hostuser:x:4242:4242::/:\n");
        Self(node.file("outside/secret", CANARY).parent().unwrap().to_owned())
    }

    fn assert_untouched(&self) {
        let mut names: Vec<_> = fs::read_dir(&self.0).unwrap().map(|entry| entry.unwrap().file_name()).collect();
        names.sort();
        assert_eq!(names, ["empty", "passwd", "secret"]);
        assert_eq!(fs::read_to_string(self.0.join("secret")).unwrap(), CANARY);
    }
}

/// Covers BuildKit CVE-2024-23651 and CVE-2024-23652, and Buildah CVE-2024-1753, CVE-2024-9675, CVE-2024-9407 and
/// CVE-2024-11218.
#[test]
fn run_mounts_cannot_reach_the_host() {
    let node = Node::start();
    let host = HostDir::new(&node);
    let dir = host.0.display();
    // If the matches of `[abc]` were merged into one layer, `c` would write through the symlink in `b`.
    let entries = [
        Entry::symlink("out", &host.0),
        Entry::file("merge/a", "inside"),
        Entry::symlink("merge/b/root", "/"),
        Entry::symlink("merge/c/root/file", &host.0),
        Entry::symlink("merge/d", "a"),
    ];
    load(&node, "evil:1", &json!({}), &entries);

    for (mount, reason) in [
        ("type=bind,from=evil:1,source=/merge/[abc],rw".to_owned(), "\"/merge/[abc]\": not found"),
        ("type=bind,from=evil:1,source=/out,rw".to_owned(), "\"/out\": not found"),
        (format!("type=bind,source=../../../../../..{dir}"), "outside\": not found"),
        ("type=cache,from=evil:1,source=/out".to_owned(), "\"/out\": not found"),
        (format!("type=cache,source=../../../../../..{dir}"), "does not support source"),
        ("type=bind,bind-propagation=rshared".to_owned(), "unexpected key"),
    ] {
        assert_rejected(&node, &format!("FROM evil:1\nRUN --mount={mount},target=/m cat /m/secret\n"), reason);
    }
    let dockerfile = format!(
        "FROM evil:1\n\
         RUN --mount=type=bind,from=evil:1,source=/merge/d,target=/m grep inside /m\n\
         RUN --mount=type=cache,id=../../../../../../../..{dir},target=/m test ! -e /m/secret && touch /m/planted\n\
         RUN --mount=type=secret,id=s,target=/stub/dir/empty mv /stub/dir /stub/old && ln -s {dir} /stub/dir\n"
    );
    node.file("token", "token");
    build(&node, &dockerfile, &["--secret", "id=s,src=token"]).unwrap();
    host.assert_untouched();
}

/// Covers moby GHSA-vp35-85q5-9f25, Podman CVE-2026-55686, BuildKit CVE-2024-23653 and moby CVE-2024-24557.
#[test]
fn instructions_and_onbuild_triggers_cannot_escape_the_image() {
    let node = Node::start();
    let host = HostDir::new(&node);
    let dir = host.0.display();
    let entries = [Entry::symlink("out", &host.0), Entry::symlink("etc/passwd", host.0.join("passwd"))];
    load(&node, "evil:1", &json!({}), &entries);
    node.file("ctx/planted", "planted");
    symlink(&host.0, node.files().join("ctx/link")).unwrap();

    for (line, reason) in [
        ("COPY link/secret /", "\"/link/secret\": not found"),
        ("COPY ../outside/secret /", "not found"),
        ("COPY --from=evil:1 /out/secret /", "\"/out/secret\": not found"),
    ] {
        assert_rejected(&node, &format!("FROM evil:1\n{line}\n"), reason);
    }

    let dockerfile = "FROM evil:1\nCOPY --chown=hostuser planted /\nRUN test $(stat -c %u:%g /planted) = 0:0\n";
    assert!(build(&node, dockerfile, &[]).unwrap().contains("unable to find user hostuser"));

    // A destination path resolves symlinks inside the image. A local output (`-o`) replaces a symlink that an earlier
    // build left in the output directory.
    build(&node, "FROM scratch\nCOPY . /\n", &["-o", "result"]).unwrap();
    assert!(node.files().join("result/link").is_symlink());
    build(&node, "FROM scratch\nCOPY planted /link/\n", &["-o", "result"]).unwrap();
    assert!(!node.files().join("result/link").is_symlink());
    build(&node, "FROM evil:1\nWORKDIR /out/work\nCOPY planted /out/\n", &["-o", "tree"]).unwrap();
    let inside = node.files().join(format!("tree{dir}"));
    assert!(inside.join("work").is_dir());
    assert!(inside.join("planted").is_file());
    host.assert_untouched();

    for (flag, entitlement) in [("--security=insecure", "security.insecure"), ("--network=host", "network.host")] {
        load(&node, "trigger:1", &json!({"OnBuild": [format!("RUN {flag} true")]}), &[]);
        assert_rejected(&node, "FROM trigger:1\n", &format!("{entitlement} is not allowed"));
    }
    build(&node, "FROM trigger:1\n", &["--allow", "network.host"]).unwrap();
    assert_rejected(&node, "FROM trigger:1\n", "network.host is not allowed");

    // A cache hit reuses the step's layer, but not the configuration of the build that produced it.
    build(&node, "FROM scratch\nHEALTHCHECK CMD poison\nONBUILD RUN poison\nCOPY planted /\n", &[]).unwrap();
    assert!(build(&node, "FROM scratch\nCOPY planted /\n", &["-t", "clean"]).unwrap().contains("CACHED"));
    assert!(!node.ok(&["image", "inspect", "clean"]).contains("poison"));
}

/// Covers BuildKit CVE-2026-33748 and CVE-2023-26054, Buildah CVE-2026-44517 and moby CVE-2019-13139.
#[test]
fn git_sources_get_no_host_files_or_credentials() {
    let git_server = GitServer::start();
    let node = &git_server.node;
    let host = HostDir::new(node);
    symlink(&host.0, node.files().join("work/link")).unwrap();
    git_server.commit_and_push();
    let add = |source: &str| format!("FROM scratch\nADD {source} /\n");

    build(node, &add("git://127.0.0.1/shop.git#main:deploy"), &[]).unwrap();
    assert_rejected(node, &add("git://127.0.0.1/shop.git#main:link"), "is outside the repository");
    assert_rejected(node, &add("git://127.0.0.1/shop.git#--upload-pack=id"), "cannot be fetched");
    assert_rejected(node, &add("git@127.0.0.1:private.git"), "add --ssh default");

    let server = Server::start(node, |request| match request.path.as_str() {
        "/file" => Response::new(200, "content"),
        _ => Response::new(401, "").with_header("WWW-Authenticate", "Basic realm=\"git\""),
    });
    let got_credentials = || server.requests().iter().any(|request| request.header("authorization").is_some());
    let address = server.address;
    node.file("home/.gitconfig", "[credential]\nhelper = \"!f() { echo username=me; echo password=mine; }; f\"\n");
    node.file("home/.netrc", "machine 127.0.0.1 login me password mine\n");
    let private = add(&format!("http://{address}/private.git"));
    assert_rejected(node, &private, "--secret id=GIT_AUTH_TOKEN");
    assert!(!got_credentials());
    node.file("token", "token");
    build(node, &private, &["--secret", "id=GIT_AUTH_TOKEN,src=token"]).unwrap_err();
    assert!(got_credentials(), "the credentials are used once the caller offers them");
    for request in server.requests().iter() {
        // This is `x-access-token:token`, not the user's own login.
        assert!(request.header("authorization").is_none_or(|header| header == "basic eC1hY2Nlc3MtdG9rZW46dG9rZW4="));
    }

    // `build` checks that the password does not appear in the progress output or in errors.
    for (path, succeeds) in [("file", true), ("missing", false), ("private.git", false)] {
        let dockerfile = format!("FROM scratch\nARG PASSWORD\nADD http://me:$PASSWORD@{address}/{path} /\n");
        let result = build(node, &dockerfile, &["--build-arg", &format!("PASSWORD={CANARY}")]);
        assert_eq!(result.is_ok(), succeeds, "{result:?}");
    }
}
