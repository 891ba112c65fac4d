//! Tests for `orca build`: Dockerfiles, the build cache and error reporting.

use std::io::Write;
use std::process::Stdio;

use serde_json::Value;

use crate::attach::PtySession;
use crate::support::Node;

/// Starts a node with busybox and writes `files` to the build context `ctx`.
fn node_with_context(files: &[(&str, &str)]) -> Node {
    let node = Node::start().with_busybox();
    for (name, text) in files {
        node.file(&format!("ctx/{name}"), text);
    }
    node
}

fn inspect(node: &Node, image: &str) -> Value {
    serde_json::from_str::<Value>(&node.ok(&["image", "inspect", image])).unwrap()[0].take()
}

/// Runs a build, asserts that it succeeds, and returns its progress output.
fn build(node: &Node, args: &[&str]) -> String {
    let output = node.orca(&[&["build", "--progress", "plain"], args].concat());
    let progress = String::from_utf8_lossy(&output.stderr).into_owned();
    assert!(output.status.success(), "{progress}\n--- daemon\n{}", node.daemon_log());
    progress
}

const MULTI_STAGE_DOCKERFILE: &str = "ARG V=1\nFROM busybox AS builder\nARG V\nWORKDIR /work\nCOPY src/ .\n\
    RUN echo \"building $V as $(id -u) in $(pwd)\"; cat a.txt > out; rm a.txt\nFROM busybox AS unused\nRUN false\n\
    FROM busybox\nENV A=b PATH=/bin:$PATH\nLABEL x=y\nVOLUME /data/v\nEXPOSE 80\nCOPY --from=builder --chown=user --chmod=600 /work/out /data/\n\
    COPY <<EOT /etc/conf\nvalue $A\nEOT\nRUN <<EOT\nset -e\ncat /etc/conf\nEOT\nUSER user\nENTRYPOINT [\"cat\"]\nCMD [\"/data/out\", \"/etc/conf\"]\n";

#[test]
fn cached_context_is_never_stale_and_can_be_pruned() {
    let node = node_with_context(&[("Dockerfile", "FROM busybox\nCOPY kept edited /\n"), ("kept", "kept ")]);
    let edited = node.file("ctx/edited", "old");
    let mtime = std::fs::metadata(&edited).unwrap().modified().unwrap();
    let built_files = || {
        // A file that has changed just now is read anyway.
        std::thread::sleep(std::time::Duration::from_millis(150));
        build(&node, &["-t", "app", "ctx"]);
        node.ok(&["run", "--rm", "app", "cat", "/kept", "/edited"])
    };
    assert_eq!(built_files(), "kept old");

    // The file keeps its inode, size and modification time.
    std::fs::write(&edited, "new").unwrap();
    std::fs::File::open(&edited).unwrap().set_modified(mtime).unwrap();
    assert_eq!(built_files(), "kept new");

    let cached_contexts = || node.ok(&["buildx", "du", "--verbose"]).matches("build context of").count();
    assert_eq!(cached_contexts(), 1);
    node.ok(&["builder", "prune", "-f"]);
    assert_eq!(cached_contexts(), 0);
    assert_eq!(built_files(), "kept new");
}

#[test]
fn multi_stage_build_is_cached_and_runs() {
    let node = node_with_context(&[
        ("Dockerfile", MULTI_STAGE_DOCKERFILE),
        ("src/a.txt", "hello\n"),
        ("b.md", "no"),
        (".dockerignore", "*.md\n"),
    ]);
    let progress = build(&node, &["-t", "app:1", "-t", "app:2", "--build-arg", "V=2", "--label", "l=m", "ctx"]);
    assert!(progress.contains("building 2 as 0 in /work"), "{progress}");
    assert!(progress.contains("[builder 3/4] COPY src/ ."), "{progress}");
    assert!(!progress.contains("unused"), "{progress}");
    assert_eq!(node.ok(&["run", "--rm", "app:1"]), "hello\nvalue b\n");
    let image = inspect(&node, "app:2");
    let config = &image["Config"];
    assert_eq!(
        (config["User"].as_str(), config["Labels"]["x"].as_str(), config["Labels"]["l"].as_str()),
        (Some("user"), Some("y"), Some("m"))
    );
    assert!(config["Volumes"].get("/data/v").is_some());
    assert!(config["ExposedPorts"].get("80/tcp").is_some());
    // One layer each for busybox, the copied file, the heredoc and `RUN`. Instructions that only edit the config add no
    // layer.
    assert_eq!(image["RootFS"]["Layers"].as_array().unwrap().len(), 4, "{image}");
    assert_eq!(node.ok(&["run", "--rm", "--entrypoint", "stat", "app:1", "-c", "%a %U", "/data/out"]), "600 user\n");

    let progress = build(&node, &["-t", "app:3", "--build-arg", "V=2", "--label", "l=m", "ctx"]);
    assert!(!progress.contains("building 2"), "{progress}");
    assert!(progress.matches("CACHED").count() >= 6, "{progress}");
    assert_eq!(inspect(&node, "app:3")["Id"], image["Id"]);
    // When a file changes, only the steps that depend on it are rebuilt.
    node.file("ctx/src/a.txt", "other\n");
    let progress = build(&node, &["-t", "app:4", "--build-arg", "V=2", "ctx"]);
    assert!(progress.contains("building 2"), "{progress}");
    assert_eq!(node.ok(&["run", "--rm", "app:4"]), "other\nvalue b\n");
    // A build leaves no containers and no dangling images.
    assert_eq!(node.ok(&["ps", "-aq"]), "");
    assert!(!node.ok(&["images"]).contains("<none>"));
    assert!(node.ok(&["buildx", "du"]).contains("Reclaimable"));
    assert!(node.ok(&["builder", "prune", "-af"]).contains("Total:"));
    let progress = build(&node, &["-q", "--target", "builder", "ctx"]);
    assert_eq!(progress, "");
    // If a stage produces identical output, the steps that consume it stay cached and the image ID does not change.
    let file = "FROM busybox AS b\nCOPY src /src\nRUN grep -v ^# /src/code > /program\nFROM busybox\nCOPY --from=b /program /\n\
        RUN --mount=type=bind,from=b,source=/program,target=/p cat /p; echo la''ter\n";
    node.file("ctx/Dockerfile", file);
    node.file("ctx/src/code", "# one\nsame\n");
    assert!(build(&node, &["-t", "same", "ctx"]).contains(" later"));
    let first = inspect(&node, "same")["Id"].clone();
    node.file("ctx/src/code", "# two\nsame\n");
    let progress = build(&node, &["-t", "same", "ctx"]);
    assert!(!progress.contains(" later"), "{progress}");
    assert!(inspect(&node, "same")["Id"] == first, "{progress}");
    node.file("ctx/src/code", "# two\nother\n");
    let output = node.orca(&["build", "--progress", "rawjson", "ctx"]);
    let progress = String::from_utf8_lossy(&output.stderr).into_owned();
    let progress: Vec<Value> = progress.lines().map(|line| serde_json::from_str(line).expect(line)).collect();
    let has = |field: &str, value: Value| progress.iter().any(|line| line["vertexes"][0][field] == value);
    assert!(has("name", "[b 2/3] COPY src /src".into()), "{progress:?}");
    assert!(has("cached", true.into()), "{progress:?}");
    assert!(progress.iter().any(|line| line["logs"][0]["data"].is_string()), "{progress:?}");
    // An `ONBUILD` trigger can copy from a stage of the current Dockerfile, even if nothing else uses that stage.
    node.file("ctx/Dockerfile", "FROM busybox\nONBUILD COPY --from=build /made /taken\n");
    build(&node, &["-t", "base", "ctx"]);
    node.file("ctx/Dockerfile", "FROM busybox AS build\nRUN echo made > /made\nFROM base\n");
    build(&node, &["-t", "triggered", "ctx"]);
    assert_eq!(node.ok(&["run", "--rm", "triggered", "cat", "/taken"]), "made\n");
    node.file("ctx/Dockerfile", "FROM base AS build\n");
    let progress = node.fails(1, &["build", "ctx"]);
    assert!(progress.contains("Dockerfile:1"), "{progress}");
    assert!(progress.contains("circular dependency detected on stage: build"), "{progress}");
}

#[test]
fn run_supports_mounts_secrets_networks_and_dockerignore() {
    let file = "FROM busybox\nRUN --mount=type=secret,id=s --mount=type=secret,id=e,env=E cat /run/secrets/s; echo \"env $E\"\n\
        RUN --mount=type=cache,target=/cache,sharing=locked echo x >> /cache/n; echo lines $(wc -l < /cache/n)\n\
        RUN --mount=type=bind,target=/src,rw --mount=type=tmpfs,target=/t cp /src/a.txt /copied && echo w > /src/w && touch /t/x; ls /src\n\
        RUN --mount=type=bind,source=one,target=/one test -f /one/file\n\
        WORKDIR /here\nRUN --mount=source=one test -f file && test -f /here/file\n\
        RUN --network=none test $(ip -o link | wc -l) = 1\nRUN --network=host ip link show of-the-host\n\
        RUN --mount=type=cache,id=two,target=/x,sharing=locked --mount=type=cache,id=two,target=/y,sharing=locked touch /x/f && test -e /y/f\n\
        RUN test ! -e /cache/n && test ! -e /run/secrets && test ! -e /src\n";

    let node = node_with_context(&[
        ("Dockerfile", file),
        ("a.txt", "a"),
        ("one/file", ""),
        ("no.md", ""),
        (".dockerignore", "*.md"),
    ]);

    node.in_host(&["ip", "link", "add", "of-the-host", "type", "bridge"]);
    node.in_host(&["ip", "address", "add", "192.0.2.1/24", "dev", "of-the-host"]);
    let secret = node.file("secret.txt", "a-word-that-is-nowhere-else\n");
    let secret = format!("id=s,src={}", secret.display());
    let args = ["-t", "m", "--secret", &secret, "--secret", "id=e,env=NO_COLOR", "ctx"];
    let progress = build(&node, &[&args[..], &["--allow", "network.host"]].concat());
    assert!(progress.contains("a-word-that-is-nowhere-else"), "{progress}");
    assert!(progress.contains("env 1"), "{progress}");
    assert!(progress.contains("lines 1"), "{progress}");
    assert!(progress.contains("a.txt"), "{progress}");
    assert!(!progress.contains("no.md"), "{progress}");
    assert!(build(&node, &[&args[..], &["--network", "host"]].concat()).contains("lines 2"));
    assert!(build(&node, &[&args[..], &["--network", "host", "--no-cache"]].concat()).contains("lines 1"));

    let file = "FROM busybox\nENV V=env\nARG V=arg\n\
        RUN --mount=type=cache,target=/cache echo x >> /cache/n; echo \"$(hostname) has $(wc -l < /cache/n) $V\"\n\
        ENV V=late\nRUN echo \"then $V\"\n";
    node.file("ctx/Dockerfile", file);
    let custom =
        ["--build-arg", "BUILDKIT_CACHE_MOUNT_NS=own", "--build-arg", "BUILDKIT_SANDBOX_HOSTNAME=forge", "ctx"];
    let progress = build(&node, &custom);
    assert!(progress.contains("forge has 1 arg"), "{progress}");
    assert!(progress.contains("then late"), "{progress}");

    // By default a build step has a separate network, from which the node and its published ports are reachable.
    node.ok(&["run", "-d", "-p", "8080:80", "busybox", "httpd", "-f", "-h", "/etc"]);
    node.ok(&["run", "-d", "--network", "host", "busybox", "httpd", "-f", "-p", "8081", "-h", "/etc"]);
    node.wait_for("both servers respond", || {
        [8080, 8081].iter().all(|port| node.get(&format!("http://192.0.2.1:{port}/passwd")).is_some())
    });

    let custom = "FROM busybox\nRUN ! ip link show of-the-host && wget -O - 192.0.2.1:8080/passwd && wget -O - 192.0.2.1:8081/passwd\n";
    node.file("ctx/Dockerfile", custom);
    build(&node, &["ctx"]);
    let disk_usage = node.ok(&["buildx", "du", "--verbose"]);
    assert!(disk_usage.contains("\tRUN --mount=type=cache,id=two\n"), "{disk_usage}");
    assert!(disk_usage.contains("\texec.cachemount\n"), "{disk_usage}");
    assert_eq!(
        node.ok(&["run", "--rm", "m", "sh", "-c", "cat /copied; ls / | grep -e cache -e src -e '^t$' | wc -l"]),
        "a0\n"
    );

    let files = std::process::Command::new("grep")
        .args(["-rl", "a-word-that-is-nowhere-else"])
        .arg(node.data_dir())
        .output()
        .unwrap();
    assert_eq!(String::from_utf8_lossy(&files.stdout), "", "a secret is on disk");
}

/// Dockerfile that covers a user with a different UID in each stage, a `RUN` heredoc with a shebang, a custom `SHELL`,
/// and `--security=insecure`.
const RUN_AND_COPY_DOCKERFILE: &str = "FROM busybox AS other\nRUN echo app:x:7:7::/:/bin/sh >> /etc/passwd\nCOPY --link --chown=app a/b/in /owned\n\
    FROM busybox\nMAINTAINER Ann\nRUN echo app:x:8:8::/:/bin/sh >> /etc/passwd\nCOPY --link --chown=app a/b/in /owned\n\
    COPY --from=other /owned /first\nCOPY --parents --exclude=a/*.md a /kept/\nRUN <<EOT\n#!/bin/cat\nof a program\nEOT\n\
    RUN ! mount -t tmpfs own /tmp\nRUN --security=insecure mount -t tmpfs own /tmp\n\
    RUN [\"touch\", \"/two words\"]\nSHELL [\"/bin/touch\"]\nRUN /by-the-shell\n";

#[test]
fn run_variants_and_copy_flags_are_supported() {
    let node = node_with_context(&[("Dockerfile", RUN_AND_COPY_DOCKERFILE), ("a/b/in", ""), ("a/no.md", "")]);
    let progress = build(&node, &["-t", "forms", "--allow", "security.insecure", "ctx"]);
    assert!(progress.contains(" of a program"), "{progress}");
    let script = "stat -c %u /owned /first; find /kept -type f; test -e '/two words' -a -e /by-the-shell && echo made";
    assert_eq!(node.ok(&["run", "--rm", "forms", "sh", "-c", script]), "8\n7\n/kept/a/b/in\nmade\n");
    assert_eq!(inspect(&node, "forms")["Author"], "Ann");

    // A step's mounts are part of its cache key.
    let build_with_env = |name: &str| {
        let file = format!("FROM busybox\nRUN --mount=type=secret,id=s,env={name} echo \"says $WORD\"\n");
        node.file("ctx/Dockerfile", &file);
        build(&node, &["--secret", "id=s,env=NO_COLOR", "ctx"])
    };
    assert!(!build_with_env("OTHER").contains("says 1"));
    assert!(build_with_env("WORD").contains("says 1"));

    // On a terminal, the progress display is redrawn in place.
    let tty = ["build", "--progress", "tty", "--secret", "id=s,env=NO_COLOR", "ctx"];
    let session = PtySession::spawn(node.orca_command(&tty));
    session.wait_for_screen("=> [2/2] RUN --mount=type=secret,id=s,env=WORD");
    node.wait_for("one frame is shown", || session.screen().matches("[+] Building ").count() == 1);
    assert_eq!(session.exit_code(), Some(0));
    assert!(String::from_utf8_lossy(&node.orca(&tty).stderr).contains("standard error is not a terminal"));

    // A secret passed as an environment variable is byte-exact, even in an image without `/bin/sh`.
    node.file("word", "two\n\n");
    let run = r#"RUN --mount=type=secret,id=s,env=WORD ["/busybox", "sh", "-c", "echo has ${#WORD}"]"#;
    node.file("ctx/Dockerfile", &format!("FROM scratch\nCOPY --from=busybox /bin/busybox /\n{run}\n"));
    assert!(build(&node, &["--secret", "id=s,src=word", "ctx"]).contains(" has 5\n"));
}

#[test]
fn build_errors_report_dockerfile_line() {
    let node = node_with_context(&[("ok", "")]);
    let fails = |file: &str, parts: &[&str]| {
        node.file("ctx/Dockerfile", file);
        let progress = node.fails(1, &["build", "--progress", "plain", "ctx"]);
        for part in parts {
            assert!(progress.contains(part), "the output for {file:?} lacks {part:?}:\n{progress}");
        }
    };

    fails(
        "FROM busybox\nRUM x\n",
        &["Dockerfile:2", "   2 | >>> RUM x", "unknown instruction: RUM (did you mean RUN?)"],
    );
    fails(
        "FROM busybox\nRUN echo out; exit 3\n",
        &[
            "Dockerfile:2",
            "did not complete successfully: exit code: 3",
            "\n------\n > [2/2] RUN echo out; exit 3:\nout\n",
            "\norca: failed to solve: process",
        ],
    );

    // The error is longer than an HTTP/2 header may be.
    let long_lines = format!("true {}; \\\n", "x".repeat(2000)).repeat(15);
    fails(&format!("FROM busybox\nRUN {long_lines}exit 42\n"), &["bytes omitted", "exit code: 42"]);

    let chain = |stages: usize| String::from_iter((1..stages).map(|at| format!("FROM s{} AS s{at}\n", at - 1)));
    fails(&format!("FROM busybox AS s0\n{}", chain(5000)), &["needs more than 1000 stages"]);
    let large = format!("ENV A={}", "a".repeat(600_000));
    fails(&format!("FROM busybox AS s0\n{large}\n{}", chain(500)), &["all stages exceed 256 MiB"]);

    fails("FROM busybox\nCOPY missing /\n", &["Dockerfile:2", "\"/missing\": not found"]);
    fails("FROM busybox\nCOPY ../../etc/passwd /\n", &["\"/../../etc/passwd\": not found"]);
    fails(
        "FROM busybox\nCOPY https://localhost/a /\n",
        &["Dockerfile:2", "COPY does not support remote sources", "use ADD"],
    );
    fails("FROM busybox\nRUN --mount=target=/ ls\n", &["Dockerfile:2", "invalid mount target \"/\""]);
    fails("FROM busybox AS a\nCOPY --from=b x y\nFROM a AS b\n", &["circular dependency"]);
    fails("FROM busybox\nCOPY --chown=4294967295 ok /\n", &["Dockerfile:2", "must be in range"]);
    fails("FROM busybox\nCOPY ok /etc/passwd/x\n", &["not a directory"]);
    fails("FROM busybox\nRUN --security=insecure x\n", &["security.insecure is not allowed"]);
    fails("FROM busybox\nRUN --network=host x\n", &["Dockerfile:2", "network.host is not allowed"]);

    fails(
        "# check=error=true\nFROM busybox as a\n",
        &["WARN: FromAsCasing: 'as' and", "Dockerfile:2", "lint violation found for rules: FromAsCasing"],
    );
    fails("FROM scratch\nRUN x\n", &["Dockerfile:2"]);
    assert!(node.fails(1, &["build", "none"]).contains("Dockerfile"));

    node.file("ctx/Dockerfile", "FROM busybox\n");
    assert_eq!(node.ok(&["build", "--check", "ctx"]), "Check complete, no warnings found.\n");
    node.file("ctx/Dockerfile", "FROM busybox as a\nCMD sleep 1\n");
    let checked = node.orca(&["build", "--check", "ctx"]);
    let progress = String::from_utf8_lossy(&checked.stdout);
    assert!(checked.status.code() == Some(1), "{progress}");
    assert!(progress.starts_with("Check complete, 2 warnings have been found!"), "{progress}");
    assert!(progress.contains("rule/from-as-casing/\n'as' and"), "{progress}");
    assert!(progress.contains("   2 | >>> CMD sleep 1\n"), "{progress}");
    assert!(node.fails(1, &["build", "-t", "BAD NAME", "ctx"]).contains("--tag"));
    assert_eq!(node.ok(&["ps", "-aq"]), "");

    // Users cannot label a container as a build container. Build containers are hidden from listings and removed at the
    // next daemon start.
    assert!(node.fails(1, &["create", "-l", "io.orca.build=x", "busybox"]).contains("io.orca.build"));
    node.file("ctx/Dockerfile", "FROM busybox\nLABEL io.orca.build=x\n");
    node.ok(&["build", "-q", "-t", "marked", "ctx"]);
    node.ok(&["create", "marked", "true"]);
    assert_eq!(node.ok(&["ps", "-aq"]).lines().count(), 1);
}

#[test]
fn build_supports_archive_and_stdin_contexts_and_outputs() {
    let node = node_with_context(&[
        (
            "Dockerfile",
            "FROM busybox AS b\nRUN echo made > /made\nFROM scratch\nADD t.tar.gz /in/\nCOPY --from=b /made /\n",
        ),
        ("x/inner", "inner"),
    ]);

    let files = node.files();
    let tar = |args: &[&str]| {
        assert!(std::process::Command::new("tar").current_dir(&files).args(args).status().unwrap().success())
    };
    tar(&["-C", "ctx/x", "-czf", "ctx/t.tar.gz", "inner"]);

    let epoch = |time: &str, args: &[&str]| {
        let output =
            node.orca_command(&[&["build", "-q"], args].concat()).env("SOURCE_DATE_EPOCH", time).output().unwrap();
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8(output.stdout).unwrap()
    };

    // With `SOURCE_DATE_EPOCH`, a rebuild without the cache yields the same digest.
    let time = "1700000000";
    let later = "1700000001";
    let first = epoch(time, &["--no-cache", "-t", "r", "--iidfile", "id", "--metadata-file", "meta", "ctx"]);
    let from_files = node.file("F", "FROM more\n");
    let from_files = ["--build-context", "more=ctx/x", "-f", from_files.to_str().unwrap(), "ctx"];
    let files_first = epoch(time, &from_files);
    std::thread::sleep(std::time::Duration::from_millis(1100));
    assert_eq!(first, epoch(time, &["--no-cache", "-t", "r", "ctx"]));

    node.file("ctx/x/inner", "inner");
    assert_eq!(files_first, epoch(time, &from_files));
    // Cache entries from a build with a different `SOURCE_DATE_EPOCH` are not reused.
    assert_ne!(first, epoch(later, &["--no-cache", "ctx"]));
    assert_eq!(first, epoch(time, &["-t", "r", "ctx"]));
    assert_eq!(std::fs::read_to_string(files.join("id")).unwrap(), first.trim());

    let meta: Value = serde_json::from_str(&std::fs::read_to_string(files.join("meta")).unwrap()).unwrap();
    assert_eq!(meta["containerimage.config.digest"], first.trim());
    node.ok(&["build", "-q", "-o", "out", "ctx"]);
    assert_eq!(std::fs::read_to_string(files.join("out/in/inner")).unwrap(), "inner");
    assert_eq!(std::fs::read_to_string(files.join("out/made")).unwrap(), "made\n");

    node.ok(&["build", "-q", "-o", "type=tar,dest=all.tar", "ctx"]);
    tar(&["-xf", "all.tar", "made"]);
    assert_eq!(std::fs::read_to_string(files.join("made")).unwrap(), "made\n");
    assert_eq!(node.orca(&["build", "-q", "-o", "-", "ctx"]).stdout, std::fs::read(files.join("all.tar")).unwrap());

    node.ok(&["build", "-q", "-t", "kept:1", "-o", "type=oci,dest=a.tar", "ctx"]);
    assert!(node.fails(1, &["image", "inspect", "kept:1"]).contains("No such image"));
    assert!(node.ok(&["load", "-i", "a.tar"]).contains("kept:1"));

    // Standard input can supply a context archive or just a Dockerfile.
    tar(&["-C", "ctx", "-cf", "ctx.tar", "."]);
    let piped = |bytes: &[u8], args: &[&str]| {
        let mut command = node.orca_command(&[&["build", "-q"], args].concat());
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
        let _ = child.stdin.take().unwrap().write_all(bytes);
        child.wait_with_output().unwrap()
    };

    let output = piped(&std::fs::read(files.join("ctx.tar")).unwrap(), &["-t", "t", "-"]);
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    // Files from the archive are owned by root. Ignored files are omitted, but a hard link to an ignored file keeps its
    // content.
    let check = "test $(stat -c %u /plain)$(cat /all/link)$(ls /all | wc -l) = 0content2";
    node.file("tar/Dockerfile", &format!("FROM busybox\nADD plain /\nCOPY . /all\nRUN {check}\n"));
    node.file("tar/.dockerignore", "dir\nDockerfile\n.dockerignore\n");
    node.file("tar/plain", "");
    std::fs::hard_link(node.file("tar/dir/file", "content"), files.join("tar/link")).unwrap();
    tar(&["-C", "tar", "--owner=7", "--group=7", "--sort=name", "-cf", "owned.tar", "."]);

    let output = piped(&std::fs::read(files.join("owned.tar")).unwrap(), &["-"]);
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let output = piped(b"FROM busybox\nRUN echo alone > /f\n", &["-t", "alone", "-"]);
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    assert_eq!(node.ok(&["run", "--rm", "alone", "cat", "/f"]), "alone\n");

    let output = piped(b"FROM busybox\nCOPY x/inner /\n", &["-f", "-", "ctx"]);
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let output = piped(b"FROM busybox\nCOPY a /\n", &["-"]);
    assert!(String::from_utf8_lossy(&output.stderr).contains("no build context"));

    let progress = build(
        &node,
        &[
            "--build-context",
            "more=ctx/x",
            "--build-context",
            "base=docker-image://busybox",
            "-f",
            node.file("D", "FROM base\nCOPY --from=more inner /\n").to_str().unwrap(),
            "-t",
            "named",
            "ctx",
        ],
    );
    assert_eq!(node.ok(&["run", "--rm", "named", "cat", "/inner"]), "inner", "{progress}");

    // Use an image from an OCI layout after all its content was pruned from the node.
    node.file("L", "FROM scratch\nCOPY x/inner /only\n");
    node.ok(&["build", "-q", "-t", "laid:1", "-o", "type=oci,dest=l.tar", "-f", "L", "ctx"]);
    node.ok(&["builder", "prune", "-af"]);
    std::fs::create_dir(files.join("laid")).unwrap();
    tar(&["-C", "laid", "-xf", "l.tar"]);
    node.file("L", "FROM laid AS base\nFROM busybox\nCOPY --from=laid /only /first\nCOPY --from=base /only /second\n");

    let layout_context = |reference: &str| format!("laid=oci-layout://{reference}");
    build(&node, &["--build-context", &layout_context("laid:1"), "-f", "L", "-t", "laid", "ctx"]);
    assert_eq!(node.ok(&["run", "--rm", "laid", "cat", "/first", "/second"]), "innerinner");
    assert!(node.fails(1, &["build", "--build-context", &layout_context("laid:2"), "ctx"]).contains("not one of them"));

    let service = "{context: ctx, dockerfile_inline: \"FROM busybox\\nCOPY --from=laid /only /\\n\", additional_contexts: \
        {laid: 'oci-layout://laid:1'}}";
    node.file("laid.yml", &format!("name: laid\nservices:\n  app:\n    build: {service}\n"));
    node.ok(&["compose", "-f", "laid.yml", "build", "-q"]);
    assert_eq!(node.ok(&["run", "--rm", "laid-app", "cat", "/only"]), "inner");
}

#[test]
fn interrupted_build_leaves_nothing_behind() {
    let mut node = node_with_context(&[("Dockerfile", "FROM busybox\nRUN echo begun; sleep 1000\n")]);
    let mut child = node.orca_command(&["build", "--progress", "plain", "ctx"]).stderr(Stdio::null()).spawn().unwrap();
    let mounted = |node: &Node| {
        let table = std::fs::read_to_string("/proc/self/mountinfo").unwrap();
        table.lines().filter(|line| line.contains(node.dir().to_str().unwrap()) && line.contains("overlay")).count()
    };
    let running = |node: &Node| std::fs::read_dir(node.data_dir().join("containers")).map_or(0, Iterator::count);
    node.wait_for("the build step is running", || running(&node) == 1);
    node.kill_daemon();
    child.wait().unwrap();
    node.start_daemon();
    node.wait_for("the build container is removed", || running(&node) == 0);
    assert_eq!(mounted(&node), 0);
    assert_eq!(std::fs::read_dir(node.data_dir().join("image/staging")).unwrap().count(), 0);

    // The build is cancelled when its client disconnects.
    let mut child = node.orca_command(&["build", "ctx"]).stderr(Stdio::null()).spawn().unwrap();
    node.wait_for("the build step is running", || running(&node) == 1);
    child.kill().unwrap();
    child.wait().unwrap();
    node.wait_for("the build container is removed", || running(&node) == 0);
}

const PROJECT: &str = "name: built\nservices:\n  base:\n    build: {context: ./base, dockerfile_inline: \"FROM busybox\\nCOPY shared /shared\\n\"}\n    scale: 0\n\
    \x20 web:\n    build:\n      context: ./web\n      args: {V: one}\n      target: final\n      additional_contexts: {common: 'service:base'}\n\
    \x20     secrets: [s]\n      labels: {l: m}\n      tags: ['extra:1']\n    command: [sleep, '1000']\n    stop_grace_period: 0s\n\
    \x20 other: {image: busybox, command: [sleep, '1000'], stop_grace_period: 0s}\nsecrets: {s: {file: ./secret}}\n";

#[test]
fn compose_builds_missing_or_requested_images() {
    let dockerfile = "FROM busybox AS final\nARG V\nCOPY page /page\nCOPY --from=common /shared /shared\n\
        RUN --mount=type=secret,id=s test -s /run/secrets/s && echo $V > /v\nFROM busybox\nRUN false\n";
    let node = node_with_context(&[]);
    node.file("web/Dockerfile", dockerfile);
    node.file("web/page", "first\n");
    node.file("base/shared", "shared\n");
    node.file("secret", "hush");
    node.file("compose.yml", PROJECT);
    assert!(node.fails(1, &["compose", "up", "-d", "--no-build"]).contains("built-web"));

    node.ok(&["compose", "up", "-d"]);
    let cat = |file: &str| node.ok(&["compose", "exec", "-T", "web", "cat", file]);
    assert_eq!((cat("/page").as_str(), cat("/shared").as_str(), cat("/v").as_str()), ("first\n", "shared\n", "one\n"));
    let image = inspect(&node, "extra:1");
    assert_eq!(image["Id"], inspect(&node, "built-web")["Id"]);
    assert_eq!(image["Config"]["Labels"]["l"], "m");

    let ids = |service: &str| node.ok(&["compose", "ps", "-q", service]);
    let web = ids("web");
    let other = ids("other");

    // An existing image is rebuilt only with `--build`, and then only the changed services are recreated.
    node.file("web/page", "second\n");
    node.ok(&["compose", "up", "-d"]);
    assert_eq!(ids("web"), web);

    node.ok(&["compose", "up", "-d", "--build"]);
    assert_ne!(ids("web"), web);
    assert_eq!((cat("/page").as_str(), ids("other")), ("second\n", other));
    node.file("web/page", "third\n");
    let output = node.orca(&["compose", "--progress", "json", "build", "web"]);
    let progress = String::from_utf8_lossy(&output.stderr);
    assert!(progress.contains("COPY page /page"), "{progress}");
    assert!(progress.lines().all(|line| line.starts_with('{')), "{progress}");

    node.ok(&["compose", "build", "-q", "--build-arg", "V=two", "--build-arg", "SOURCE_DATE_EPOCH=7", "web"]);
    assert!(inspect(&node, "built-web")["Created"].as_str().unwrap().starts_with("1970-01-01T00:00:07"));
    assert_eq!(node.ok(&["compose", "run", "--rm", "-T", "web", "cat", "/page", "/v"]), "third\ntwo\n");
    node.file("web/Dockerfile", "FROM busybox\nRUN exit 4\n");
    let progress = node.fails(1, &["compose", "build", "web"]);
    assert!(progress.contains("service web"), "{progress}");
    assert!(progress.contains("Dockerfile:1"), "{progress}");
    assert!(progress.contains("target stage \"final\""), "{progress}");

    node.file("compose.yml", "services: {a: {build: {context: ., isolation: hyperv, sbom: true}}}\n");
    let progress = node.fails(1, &["compose", "build"]);
    assert!(progress.contains("isolation"), "{progress}");
    assert!(progress.contains("sbom"), "{progress}");
}
