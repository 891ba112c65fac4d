//! Tests for builds with remote inputs: Git repositories, HTTP URLs and SSH agent keys.

use std::process::Command;
use std::sync::{Barrier, Mutex};

use image::Digest;

use crate::compose_git::Served;
use crate::registry::images::{Compression, Content};
use crate::registry::server::{Cut, Response, Server};
use crate::support::Node;

/// Starts an HTTP server that serves a file with an ETag, an archive, a file without cache validators, and a redirect.
fn web(node: &Node, address: &str, archive: Vec<u8>, dockerfile: &'static str) -> Server {
    let times = Mutex::new(0);
    Server::start_at(node, address, move |request| match request.path.as_str() {
        "/tool" => {
            let mut times = times.lock().unwrap();
            *times += 1;
            let whole = Response::new(200, "#!/bin/sh\necho tool\n").with("ETag", "\"1\"");
            match *times {
                1 => Response::new(503, "busy"),
                3 => whole.cut(5, Cut::Close),
                _ => whole,
            }
        }
        "/a.tar.gz" => Response::new(200, archive.clone()).with("Last-Modified", "Wed, 21 Oct 2015 07:28:00 GMT"),
        "/get?file=1" => Response::new(200, "loose").with("Content-Disposition", "attachment; filename=\"loose.txt\""),
        "/Dockerfile" => Response::new(200, dockerfile),
        path if path.starts_with("/to/") => Response::new(302, "").with("Location", format!("http://{}", &path[4..])),
        _ => Response::new(404, "nothing"),
    })
}

#[test]
fn what_is_elsewhere_is_fetched_once_and_checked() {
    let served = Served::start();
    let node = &served.node;
    node.file("work/app/Dockerfile", "FROM busybox\nCOPY . /app/\nRUN test ! -e /app/.git && cat /app/page > /said\n");
    node.file("work/app/page", "from the repository\n");
    served.publish();
    node.file("x/inner", "inner");
    let tar = Command::new("tar").current_dir(node.files()).args(["-C", "x", "-czf", "a.tar.gz", "inner"]).status();
    assert!(tar.unwrap().success());
    let archive = std::fs::read(node.files().join("a.tar.gz")).unwrap();
    let server = web(node, "127.0.0.1:0", archive, "FROM busybox\nRUN echo alone > /said\n");
    let (web, sum) = (format!("http://{}", server.address), Digest::of(b"#!/bin/sh\necho tool\n"));
    let git = "git://127.0.0.1/shop.git";
    let dockerfile = format!(
        "FROM busybox\nADD {web}/tool /opt/\nADD --chmod=755 --checksum={sum} {web}/tool /bin/tool\n\
         ADD {web}/a.tar.gz {web}/get?file=1 /two/\nADD --unpack=true {web}/a.tar.gz /in/\n\
         ADD {git}#main:deploy /deploy/\nADD --keep-git-dir=true {git} /repo/\n\
         CMD tool; stat -c '%a %Y %n' /opt/tool /two/*; cat /in/inner /deploy/web.env; ls -d /deploy/.git /repo/.git\n"
    );
    node.file("ctx/Dockerfile", &dockerfile);
    let build = |args: &[&str]| {
        let output = served.orca(&[&["build", "--progress", "plain"], args].concat());
        (output.status.success(), String::from_utf8_lossy(&output.stderr).into_owned())
    };
    let built = |args: &[&str]| {
        let (succeeded, told) = build(args);
        assert!(succeeded, "{told}\n--- daemon\n{}", node.daemon_log());
        told
    };
    assert!(built(&["-t", "r", "ctx"]).contains(&format!("[internal] fetch {web}/tool")));
    let output = node.orca(&["run", "--rm", "r"]);
    let said = String::from_utf8_lossy(&output.stdout).into_owned();
    let files =
        "tool\n600 0 /opt/tool\n600 1445412480 /two/a.tar.gz\n600 0 /two/loose.txt\ninnerGREETING=one\n/repo/.git\n";
    assert_eq!(said, files);
    // Files with a cache validator or a checksum are not fetched again.
    let told = built(&["-t", "r", "ctx"]);
    assert!(told.matches("CACHED").count() >= 8 && !told.contains("fetch git"), "{told}");
    assert!(!told.contains(&format!("fetch {web}/tool")), "{told}");

    // Remote build contexts.
    let said = |args: &[&str]| {
        built(&[&["-t", "said"], args].concat());
        node.ok(&["run", "--rm", "said", "cat", "/said"])
    };
    assert_eq!(said(&[&format!("{git}#main:app")]), "from the repository\n");
    assert_eq!(said(&[&format!("{web}/Dockerfile")]), "alone\n");
    let more = format!("more={web}/a.tar.gz");
    node.file("D", "FROM busybox\nCOPY --from=more inner /said\n");
    assert_eq!(said(&["--build-context", &more, "-f", "D", "ctx"]), "inner");

    // A server with a public address cannot redirect to a private address.
    node.in_host(&["ip", "address", "add", "192.0.2.1/32", "dev", "lo"]);
    let public = self::web(node, "192.0.2.1:0", Vec::new(), "").address;
    for (line, part) in [
        (format!("ADD --checksum={} {web}/tool /", Digest::of(b"x")), "digest mismatch"),
        (format!("ADD --checksum=0123456789 {git} /"), "not at 0123456789"),
        (format!("ADD {web}/missing /"), "404"),
        (format!("ADD {git}#nosuch /"), "no such ref \"nosuch\""),
        (format!("ADD {git}#main:../x /"), "cannot be fetched"),
        (format!("ADD http://{public}/to/{}/tool /", server.address), "private address"),
        (format!("ADD http://{public}/to/localhost:{}/tool /", server.address.port()), "private address"),
        ("ADD --keep-git-dir=true Dockerfile /".to_owned(), "apply only to remote sources"),
    ] {
        node.file("ctx/Dockerfile", &format!("FROM busybox\n{line}\n"));
        let (succeeded, told) = build(&["ctx"]);
        assert!(
            !succeeded && told.contains(part) && told.contains("Dockerfile:2"),
            "the output for {line} lacks {part:?}:\n{told}"
        );
    }
}

#[test]
fn images_that_stages_begin_with_come_beside_each_other() {
    let node = Node::start();
    let mut content = Content::default();
    for tag in ["a", "b"] {
        let image = content.image(&image::manifest::Platform::host().to_string(), &[tag.as_bytes()], Compression::Gzip);
        content.tag(tag, &image);
    }
    let both = Barrier::new(2);
    let server = Server::start(&node, move |request| {
        // Hold back each manifest until the other one has been requested too.
        if request.path.ends_with("/manifests/a") || request.path.ends_with("/manifests/b") {
            both.wait();
        }
        content.answer(request)
    });
    let from = format!("FROM {0}/x:a AS a\nFROM {0}/x:b\nCOPY --from=a /file0 /file1\n", server.address);
    node.file("ctx/Dockerfile", &from);
    let output = node.orca(&["build", "--progress", "plain", "-o", "out", "ctx"]);
    let told = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success() && told.matches(" extracting sha256:").count() == 2, "{told}");
    let read = |name: &str| std::fs::read_to_string(node.files().join("out").join(name)).unwrap();
    assert_eq!((read("file0").as_str(), read("file1").as_str()), ("b", "a"));
}

#[test]
fn programs_ask_the_callers_ssh_agent() {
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
    let (_, told) = build(&["--ssh", "default"]);
    let (succeeded, second) = build(&["--ssh", "default", "--ssh", &format!("other={}", socket.display())]);
    agent.kill().unwrap();
    agent.wait().unwrap();
    assert!(add.unwrap().success());
    assert!(told.contains("of-the-caller") && told.contains("BEGIN SSH SIGNATURE"), "{told}");
    assert!(told.contains("keys stay") && told.contains("no SSH agent \"other\" was given"), "{told}");
    assert!(succeeded, "{second}");
    // Key files are loaded into a temporary agent that exits with the build.
    node.file("ctx/Dockerfile", "FROM busybox\nCOPY root /\nRUN --mount=type=ssh ssh-add -L\n");
    let mark = format!("OF_BUILD={}", files.display());
    let args = ["build", "--progress", "plain", "--ssh", "default=key", "ctx"];
    let output = node.orca_command(&args).env("OF_BUILD", &files).output().unwrap();
    let told = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success() && told.contains("of-the-caller"), "{told}");
    let look = ["-c", "grep -qsz \"^$0$\" /proc/[0-9]*/environ", &mark];
    node.wait_for("the temporary SSH agent has exited", || !Command::new("sh").args(look).status().unwrap().success());
    assert!(node.fails(1, &["build", "--ssh", "default=none", "ctx"]).contains("none: No such file"));
}
