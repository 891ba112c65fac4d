//! Tests for builds with remote inputs: Git repositories, HTTP URLs and SSH agent keys.

use std::process::Command;
use std::sync::{Arc, Barrier, Mutex};

use oci::Digest;

use crate::compose_git::GitServer;
use crate::registry::images::{Compression, RegistryContent};
use crate::registry::server::{Response, Server, Truncation};
use crate::support::Node;

/// Starts an HTTP server that serves a file with an ETag, an archive, a file without cache validators, and a redirect.
fn start_web_server(node: &Node, address: &str, archive: Vec<u8>, dockerfile: &'static str) -> Server {
    let request_count = Mutex::new(0);
    Server::start_at(node, address, move |request| match request.path.as_str() {
        "/tool" => {
            let mut request_count = request_count.lock().unwrap();
            *request_count += 1;
            let response = Response::new(200, "#!/bin/sh\necho tool\n").with_header("ETag", "\"1\"");
            match *request_count {
                1 => Response::new(503, "busy"),
                3 => response.truncate(5, Truncation::Close),
                _ => response,
            }
        }
        "/a.tar.gz" => {
            Response::new(200, archive.clone()).with_header("Last-Modified", "Wed, 21 Oct 2015 07:28:00 GMT")
        }
        "/get?file=1" => {
            Response::new(200, "loose").with_header("Content-Disposition", "attachment; filename=\"loose.txt\"")
        }
        "/Dockerfile" => Response::new(200, dockerfile),
        path if path.starts_with("/to/") => {
            Response::new(302, "").with_header("Location", format!("http://{}", &path[4..]))
        }
        _ => Response::new(404, "nothing"),
    })
}

#[test]
fn remote_sources_are_cached_and_verified() {
    let git_server = GitServer::start();
    let node = &git_server.node;
    node.file("work/app/Dockerfile", "FROM busybox\nCOPY . /app/\nRUN test ! -e /app/.git && cat /app/page > /said\n");
    node.file("work/app/page", "from the repository\n");
    git_server.commit_and_push();
    node.file("x/inner", "inner");
    let tar = Command::new("tar").current_dir(node.files()).args(["-C", "x", "-czf", "a.tar.gz", "inner"]).status();
    assert!(tar.unwrap().success());
    let archive = std::fs::read(node.files().join("a.tar.gz")).unwrap();
    let server = start_web_server(node, "127.0.0.1:0", archive, "FROM busybox\nRUN echo alone > /said\n");
    let web = format!("http://{}", server.address);
    let sum = Digest::sha256(b"#!/bin/sh\necho tool\n");
    let git = "git://127.0.0.1/shop.git";
    let dockerfile = format!(
        "FROM busybox\nADD {web}/tool /opt/\nADD --chmod=755 --checksum={sum} {web}/tool /bin/tool\n\
         ADD {web}/a.tar.gz {web}/get?file=1 /two/\nADD --unpack=true {web}/a.tar.gz /in/\n\
         ADD {git}#main:deploy /deploy/\nADD --keep-git-dir=true {git} /repo/\n\
         CMD tool; stat -c '%a %Y %n' /opt/tool /two/*; cat /in/inner /deploy/web.env; ls -d /deploy/.git /repo/.git\n"
    );
    node.file("ctx/Dockerfile", &dockerfile);
    let build = |args: &[&str]| {
        let output = git_server.orca(&[&["build", "--progress", "plain"], args].concat());
        (output.status.success(), String::from_utf8_lossy(&output.stderr).into_owned())
    };
    let built = |args: &[&str]| {
        let (succeeded, progress) = build(args);
        assert!(succeeded, "{progress}\n--- daemon\n{}", node.daemon_log());
        progress
    };
    assert!(built(&["-t", "r", "ctx"]).contains(&format!("[internal] fetch {web}/tool")));
    let output = node.orca(&["run", "--rm", "r"]);
    let result = String::from_utf8_lossy(&output.stdout).into_owned();
    let files = "tool\n600 0 /opt/tool\n600 1445412480 /two/a.tar.gz\n600 0 /two/get\ninnerGREETING=one\n/repo/.git\n";
    assert_eq!(result, files);
    // Files with a cache validator or a checksum are not fetched again.
    let progress = built(&["-t", "r", "ctx"]);
    assert!(progress.matches("CACHED").count() >= 8, "{progress}");
    assert!(!progress.contains("fetch git"), "{progress}");
    assert!(!progress.contains(&format!("fetch {web}/tool")), "{progress}");

    // Remote build contexts.
    let result = |args: &[&str]| {
        built(&[&["-t", "said"], args].concat());
        node.ok(&["run", "--rm", "said", "cat", "/said"])
    };
    assert_eq!(result(&[&format!("{git}#main:app")]), "from the repository\n");
    assert_eq!(result(&[&format!("{web}/Dockerfile")]), "alone\n");
    let more = format!("more={web}/a.tar.gz");
    node.file("D", "FROM busybox\nCOPY --from=more inner /said\n");
    assert_eq!(result(&["--build-context", &more, "-f", "D", "ctx"]), "inner");

    // A server with a public address cannot redirect to a private address.
    node.in_host(&["ip", "address", "add", "192.0.2.1/32", "dev", "lo"]);
    let public = self::start_web_server(node, "192.0.2.1:0", Vec::new(), "").address;
    for (line, part) in [
        (format!("ADD --checksum={} {web}/tool /", Digest::sha256(b"x")), "digest mismatch"),
        (format!("ADD --checksum=0123456789 {git} /"), "not at 0123456789"),
        (format!("ADD {web}/missing /"), "404"),
        (format!("ADD {git}#nosuch /"), "no such ref \"nosuch\""),
        (format!("ADD {git}#main:../x /"), "cannot be fetched"),
        (format!("ADD http://{public}/to/{}/tool /", server.address), "private address"),
        (format!("ADD http://{public}/to/localhost:{}/tool /", server.address.port()), "private address"),
        (format!("ADD --checksum={sum} Dockerfile /"), "applies only to remote sources"),
    ] {
        node.file("ctx/Dockerfile", &format!("FROM busybox\n{line}\n"));
        let (succeeded, progress) = build(&["ctx"]);
        assert!(!succeeded, "the output for {line} lacks {part:?}:\n{progress}");
        assert!(progress.contains(part), "the output for {line} lacks {part:?}:\n{progress}");
        assert!(progress.contains("Dockerfile:2"), "the output for {line} lacks {part:?}:\n{progress}");
    }
}

#[test]
fn base_images_are_pulled_concurrently() {
    let node = Node::start();
    let mut content = RegistryContent::default();
    for tag in ["a", "b"] {
        let image = content.image(&oci::manifest::Platform::host().to_string(), &[tag.as_bytes()], Compression::Gzip);
        content.tag(tag, &image);
    }

    let both = Barrier::new(2);
    let server = Server::start(&node, move |request| {
        // Hold back each manifest until the other one has been requested too.
        if request.path.ends_with("/manifests/a") || request.path.ends_with("/manifests/b") {
            both.wait();
        }
        content.respond(request)
    });

    let from = format!("FROM {0}/x:a AS a\nFROM {0}/x:b\nCOPY --from=a /file0 /file1\n", server.address);
    node.file("ctx/Dockerfile", &from);
    let output = node.orca(&["build", "--progress", "plain", "-o", "out", "ctx"]);
    let progress = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{progress}");
    assert!(progress.matches(" extracting sha256:").count() == 2, "{progress}");

    let read = |name: &str| std::fs::read_to_string(node.files().join("out").join(name)).unwrap();
    assert_eq!((read("file0").as_str(), read("file1").as_str()), ("b", "a"));
}

#[test]
fn cached_base_image_is_used_only_while_its_registry_is_broken() {
    let node = Node::start();
    let mut content = RegistryContent::default();
    let image = content.image(&oci::manifest::Platform::host().to_string(), &["a".as_bytes()], Compression::Gzip);
    content.tag("a", &image);

    let status = Arc::new(Mutex::new(200));
    let current = status.clone();
    let server = Server::start(&node, move |request| match *current.lock().unwrap() {
        200 => content.respond(request),
        other => Response::new(other, ""),
    });
    node.file("ctx/Dockerfile", &format!("FROM {}/x:a\n", server.address));
    let build = ["build", "--progress", "plain", "-o", "out", "ctx"];
    node.ok(&build);
    assert!(!node.ok(&["images", "-a"]).contains("/x"));
    node.ok(&["image", "prune", "-af"]);

    *status.lock().unwrap() = 403;
    assert!(node.fails(1, &build).contains("403"));

    // Unlike 503, this status is not retried.
    *status.lock().unwrap() = 418;
    let output = node.orca(&build);
    let progress = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{progress}");
    assert!(progress.contains("may be outdated"), "{progress}");
    assert!(node.fails(1, &["build", "--pull", "ctx"]).contains("418"));

    node.ok(&["builder", "prune", "-af"]);
    assert!(node.fails(1, &build).contains("418"));
}

#[test]
fn ssh_mount_forwards_client_agent() {
    let node = Node::start().with_busybox();
    let files = node.files();
    let script = r#"
        set -e; mkdir -p ctx/root
        for program in ssh-add ssh-keygen; do
          file=$(command -v $program); install -D "$file" "ctx/root/bin/$program"
          for library in $(ldd "$file" | grep -o '/[^ ]*'); do install -D "$library" "ctx/root$library"; done
        done
        ssh-keygen -q -t ed25519 -N '' -C of-the-caller -f key; cp key.pub ctx/"#;
    assert!(Command::new("sh").args(["-c", script]).current_dir(&files).status().unwrap().success());

    let dockerfile = "FROM busybox\nCOPY root /\nCOPY key.pub /key.pub\n\
        RUN --mount=type=ssh ssh-add -L && echo text > /t && ssh-keygen -q -Y sign -n file -f /key.pub /t && head -1 /t.sig\n\
        RUN --mount=type=ssh ssh-add -D && exit 1 || echo keys stay\nRUN test -z \"$SSH_AUTH_SOCK\" && test ! -e /run/buildkit/ssh_agent.0\n\
        RUN --mount=type=ssh,id=other,required=true true\n";
    node.file("ctx/Dockerfile", dockerfile);

    let mut agent = Command::new("ssh-agent").args(["-D", "-a", "agent"]).current_dir(&files).spawn().unwrap();
    let socket = files.join("agent");
    node.wait_for("the SSH agent is listening", || socket.exists());
    let add = Command::new("ssh-add").args(["-q", "key"]).current_dir(&files).env("SSH_AUTH_SOCK", &socket).status();
    let build = |args: &[&str]| {
        let args = [&["build", "--progress", "plain"], args, &["ctx"]].concat();
        let output = node.orca_command(&args).env("SSH_AUTH_SOCK", &socket).output().unwrap();
        (output.status.success(), String::from_utf8_lossy(&output.stderr).into_owned())
    };

    let (_, progress) = build(&["--ssh", "default"]);
    let (succeeded, second) = build(&["--ssh", "default", "--ssh", &format!("other={}", socket.display())]);
    agent.kill().unwrap();
    agent.wait().unwrap();
    assert!(add.unwrap().success());
    assert!(progress.contains("of-the-caller"), "{progress}");
    assert!(progress.contains("BEGIN SSH SIGNATURE"), "{progress}");
    assert!(progress.contains("keys stay"), "{progress}");
    assert!(progress.contains("no SSH agent \"other\" was given"), "{progress}");
    assert!(succeeded, "{second}");

    // Key files are loaded into a temporary agent that exits with the build.
    node.file("ctx/Dockerfile", "FROM busybox\nCOPY root /\nRUN --mount=type=ssh ssh-add -L\n");
    assert!(Command::new("install").args(["-m644", "key", "readable"]).current_dir(&files).status().unwrap().success());
    let mark = format!("OF_BUILD={}", files.display());
    let args = ["build", "--progress", "plain", "--ssh", "default=key,readable", "ctx"];
    let output = node.orca_command(&args).env("OF_BUILD", &files).output().unwrap();
    let progress = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{progress}");
    assert!(progress.contains("of-the-caller"), "{progress}");

    let find_agent = ["-c", "grep -qsz \"^$0$\" /proc/[0-9]*/environ", &mark];
    node.wait_for("the temporary SSH agent has exited", || {
        !Command::new("sh").args(find_agent).status().unwrap().success()
    });
    assert!(node.fails(1, &["build", "--ssh", "default=none", "ctx"]).contains("none: No such file"));
}
