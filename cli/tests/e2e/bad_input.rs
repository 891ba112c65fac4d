//! Tests that invalid input produces one clear error and a non-zero exit code, and leaves nothing behind.

use crate::support::Node;

#[test]
fn invalid_compose_files_are_rejected() {
    let node = Node::start().with_busybox();
    let table = [
        ("unknown key", "services: { a: { image: busybox, comand: [x] } }", "comand"),
        ("wrong type", "services: { a: { image: busybox, ports: 7.5.3 } }", "ports"),
        (
            "cycle",
            "services: { a: { image: busybox, depends_on: [b] }, b: { image: busybox, depends_on: [a] } }",
            "cycle",
        ),
        ("missing image", "services: { a: { image: nowhere } }", "nowhere"),
        (
            "missing bind",
            "services: { a: { image: busybox, volumes: [{ type: bind, source: /no/such/dir, target: /x }] } }",
            "/no/such/dir",
        ),
        (
            "unreadable secret",
            "services: { a: { image: busybox, secrets: [s] } }\nsecrets: { s: { file: ./nothing } }",
            "nothing",
        ),
        ("unsupported", "services: { a: { image: busybox, storage_opt: { size: 1g } } }", "storage_opt"),
        ("no yaml", "services: [", "compose.yml"),
        ("empty", "", "empty"),
    ];

    for (case, text, expected) in table {
        let file = node.file("compose.yml", text);
        let error = node.fails(1, &["up", "-d", "-f", file.to_str().unwrap()]);
        assert!(error.contains(expected), "{case}: {error}");
        assert!(!error.contains("panicked"), "{case}: {error}");
        assert_eq!(node.ok(&["ps", "-aq"]), "", "{case}: no container is left behind");
    }
    node.fails(1, &["up", "-d", "-f", "no-such-file.yml"]);
}

#[test]
fn node_findings_name_the_file_line_and_key_once() {
    let node = Node::start().with_busybox();
    let up = |setting: &str| {
        let text = format!("services:\n  a: &a\n    image: busybox\n    ipc: none\n    {setting}\n  b: *a\n");
        let output = node.orca(&["compose", "-f", node.file("compose.yml", &text).to_str().unwrap(), "create"]);
        let stderr = String::from_utf8_lossy(&output.stderr).into_owned();
        let located: Vec<&str> = stderr.lines().filter_map(|line| Some(line.split_once("compose.yml:")?.1)).collect();
        (output.status.success(), located.join("\n"))
    };

    let error = "5:22: services.a.cap_add[1]: capability FLY: unknown capability";
    assert_eq!(up("cap_add: [CHOWN, FLY]"), (false, error.into()));
    let (_, error) = up("ulimits: {nofile: -1}");
    assert!(error.contains("fs.nr_open"), "{error}");
    let (_, error) = up("tmpfs: [/proc/x]");
    assert!(error.contains("inside /proc"), "{error}");
    assert_eq!(node.ok(&["ps", "-aq"]), "");
    let warning = "5:5: services.a.shm_size has no effect: a container with ipc none has no private /dev/shm";
    assert_eq!(up("shm_size: 1g"), (true, warning.into()));
}

#[test]
fn invalid_workdir_hostname_and_domainname_are_rejected() {
    let node = Node::start().with_busybox();
    let long = "x".repeat(65);
    for (args, expected) in [
        (&["-w", "relative"][..], "it needs to be an absolute path"),
        (&["-h", &long], "it has 65 bytes, but Linux allows at most 64"),
        (&["--domainname", &long], "it has 65 bytes, but Linux allows at most 64"),
    ] {
        let error = node.fails(125, &[&["run", "--rm"], args, &["busybox", "true"]].concat());
        assert!(error.contains(expected), "{args:?}: {error}");
    }

    node.ok(&["run", "--rm", "-h", &long[..64], "busybox", "true"]);
    node.ok(&["network", "create", "n"]);
    // The exit code is still correct when stderr is a closed pipe.
    let (reader, writer) = std::io::pipe().unwrap();
    drop(reader);

    let status = node.orca_command(&["inspect", "nobody"]).stderr(writer).status().unwrap();
    assert_eq!(status.code(), Some(1));
}

#[test]
fn invalid_image_reference_is_rejected() {
    let node = Node::start();
    for name in ["", "UPPER", "a//b", "a:b:c", "-x y"] {
        let error = node.fails(125, &["run", "--", name, "true"]);
        assert!(error.contains("invalid reference format"), "{name:?}: {error}");
    }
    let missing = node.fails(125, &["run", "--pull", "never", "missing:1", "true"]);
    assert!(missing.contains("No such image: missing:1"), "{missing}");
}

#[test]
fn too_many_published_ports_are_rejected() {
    let node = Node::start().with_busybox();
    let run = |args: &[&str]| node.fails(125, &[&["run", "--rm"], args, &["busybox", "true"]].concat());
    for args in [
        &["-p", "1-65535:1-65535"][..],
        &["-p", "1-9000:1-9000", "-p", "1-9000:1-9000/udp"],
        &["--expose", "1-65535", "-P"],
    ] {
        let error = run(args);
        assert!(error.contains("at most 16384 can be published"), "{args:?}: {error}");
    }

    let ports = "['1-9000:1-9000', '1-9000:1-9000/udp']";
    let file = node.file("compose.yml", &format!("services: {{ a: {{ image: busybox, ports: {ports} }} }}"));
    let error = node.fails(1, &["up", "-d", "-f", file.to_str().unwrap()]);
    assert!(error.contains("compose.yml:1:"), "{error}");
    assert!(error.contains("too many published ports (18000)"), "{error}");
    assert_eq!(node.ok(&["ps", "-aq"]), "");
}

#[test]
fn port_conflict_is_reported_and_existing_container_keeps_running() {
    let node = Node::start().with_busybox();
    node.ok(&["run", "-d", "--name", "holder", "-p", "8085:80", "busybox", "sleep", "1000"]);
    let file = node.file(
        "compose.yml",
        "name: late\nservices: { web: { image: busybox, command: [sleep, '9'], ports: ['8085:80'] } }",
    );
    let error = node.fails(1, &["up", "-d", "-f", file.to_str().unwrap()]);
    assert!(error.contains("8085"), "{error}");
    assert_eq!(node.ok(&["ps", "-q"]).lines().count(), 1, "only the container that holds the port is running");
    node.ok(&["rm", "-f", "holder"]);
}

#[test]
fn unreadable_file_error_names_the_file() {
    let node = Node::start().with_busybox();
    let service = |rest: &str| format!("services: {{ a: {{ image: busybox, {rest} }} }}");
    let table = [
        ("env_file", service("env_file: ./absent.env"), "absent.env"),
        ("extends", service("extends: { file: ./absent.yml, service: b }"), "absent.yml"),
        ("include", "include: [./absent-too.yml]\nservices: {}".into(), "absent-too.yml"),
        ("a directory", service("env_file: ./dir"), "dir"),
        ("config", format!("{}\nconfigs: {{ c: {{ file: ./gone }} }}", service("configs: [c]")), "gone"),
    ];

    std::fs::create_dir(node.files().join("dir")).unwrap();
    for (case, text, expected) in table {
        let file = node.file("compose.yml", &text);
        let error = node.fails(1, &["up", "-d", "-f", file.to_str().unwrap()]);
        assert!(error.contains(expected), "{case}: {error}");
        assert!(!error.contains("panicked"), "{case}: {error}");
    }

    std::fs::write(node.files().join("bytes.yml"), b"services:\n  a: \xff\xfe").unwrap();
    let error = node.fails(1, &["up", "-d", "-f", "bytes.yml"]);
    assert!(error.contains("bytes.yml"), "{error}");
    let error = node.fails(1, &["up", "-d", "-f", "dir"]);
    assert!(error.contains("dir"), "{error}");
    assert_eq!(node.ok(&["ps", "-aq"]), "", "no container is left behind");
}

/// Script that builds a root file system whose symlinks point to a host directory (`$1`) and archives it as `$2`.
const SYMLINK_ROOTFS_SCRIPT: &str = r#"
    set -e; root=$(mktemp -d); mkdir -p $root/bin $root/etc $root/tmp; up=../../../../../../../../../../..
    cp "$(command -v busybox)" $root/bin/busybox
    for applet in sh cat ls touch true pwd; do ln -s /bin/busybox $root/bin/$applet; done
    for name in passwd group hosts hostname resolv.conf; do ln -s $up$1/victim $root/etc/$name; done
    ln -s $up$1 $root/out; ln -s $1 $root/straight
    tar --numeric-owner -C $root -cf "$2" .; rm -rf $root"#;

#[test]
fn image_symlinks_cannot_escape_rootfs() {
    let node = Node::start();
    let host = node.files().join("host");
    std::fs::create_dir(&host).unwrap();
    let secret = "root:x:0:0:of the host:/:/bin/sh\nmallory:x:777:777::/:/bin/sh\n";
    std::fs::write(host.join("victim"), secret).unwrap();
    let tar = node.files().join("traps.tar");
    let status = std::process::Command::new("sh")
        .args(["-c", SYMLINK_ROOTFS_SCRIPT, "sh"])
        .arg(&host)
        .arg(&tar)
        .status()
        .unwrap();
    assert!(status.success());
    node.ok(&["import", tar.to_str().unwrap(), "traps"]);

    let output = node.orca(&["run", "--rm", "traps", "sh", "-c", "cat /etc/passwd /out/victim /straight/victim; true"]);
    assert!(!String::from_utf8_lossy(&output.stdout).contains("of the host"), "{output:?}");
    let error = node.fails(125, &["run", "--rm", "-u", "mallory", "traps", "true"]);
    assert!(error.contains("mallory"), "{error}");
    for link_path in ["/out", "/straight"] {
        let inside = format!("v:{link_path}/made");
        node.orca(&["run", "--rm", "-v", &inside, "-w", &format!("{link_path}/cwd"), "traps", "touch", "here"]);
    }
    let left: Vec<_> = std::fs::read_dir(&host).unwrap().map(|entry| entry.unwrap().file_name()).collect();
    assert_eq!(left, ["victim"], "nothing was created on the host");
    assert_eq!(std::fs::read_to_string(host.join("victim")).unwrap(), secret, "nothing was written on the host");
}

#[test]
fn archive_entries_cannot_escape_rootfs() {
    let node = Node::start().with_busybox();
    let evil = node.files().join("evil");
    let outside = node.files().join("outside");
    std::fs::create_dir_all(&outside).unwrap();
    let dots = "../".repeat(12) + outside.to_str().unwrap().trim_start_matches('/') + "/dots";
    let link = outside.to_str().unwrap();
    let plain = outside.join("absolute");
    let table: [&[(&str, &str)]; 3] =
        [&[(&dots, "file")], &[("link", link), ("link/through", "file")], &[(plain.to_str().unwrap(), "file")]];

    for (number, entries) in table.iter().enumerate() {
        write_tar(&evil, entries);
        let name = format!("evil{number}");
        let imported = node.orca(&["import", evil.to_str().unwrap(), &name]);
        let run = node.orca(&["run", "--rm", &name, "/bin/true"]);
        assert!(!run.status.success(), "{number}: {imported:?} {run:?}");
        assert_eq!(std::fs::read_dir(&outside).unwrap().count(), 0, "{number}: written outside: {imported:?} {run:?}");
    }

    assert_eq!(node.ok(&["run", "--rm", "busybox", "echo", "still working"]), "still working\n");
    assert_eq!(node.ok(&["ps", "-aq"]), "");
}

/// Writes a tar archive without validating entry names. An entry with the content `file` is a regular file. Any other
/// content is a symlink target.
fn write_tar(path: &std::path::Path, entries: &[(&str, &str)]) {
    let mut out = Vec::new();
    for (name, content) in entries {
        let is_file = *content == "file";
        let mut header = [0u8; 512];
        header[..name.len()].copy_from_slice(name.as_bytes());
        header[100..108].copy_from_slice(b"0000644\0");
        header[108..116].copy_from_slice(b"0000000\0");
        header[116..124].copy_from_slice(b"0000000\0");
        header[124..136].copy_from_slice(if is_file { b"00000000004\0" } else { b"00000000000\0" });
        header[136..148].copy_from_slice(b"00000000000\0");
        header[148..156].copy_from_slice(b"        ");
        header[156] = if is_file { b'0' } else { b'2' };
        if !is_file {
            header[157..157 + content.len()].copy_from_slice(content.as_bytes());
        }

        header[257..265].copy_from_slice(b"ustar\x0000");
        let sum: u32 = header.iter().map(|byte| u32::from(*byte)).sum();
        header[148..155].copy_from_slice(format!("{sum:06o}\0").as_bytes());
        out.extend_from_slice(&header);
        if is_file {
            out.extend_from_slice(b"evil");
            out.resize(out.len().next_multiple_of(512), 0);
        }
    }

    out.resize(out.len() + 1024, 0);
    std::fs::write(path, out).unwrap();
}

#[test]
fn every_command_rejects_an_absurd_replica_count_with_the_same_error() {
    let mut cluster = crate::cluster::start(1);
    crate::cluster::with_busybox(&cluster);
    cluster.form(1, 0);
    let manager = cluster.host(1);
    manager.ok(&["service", "create", "-d", "--name", "idle", "--replicas", "0", "busybox"]);

    let huge = "services: {web: {image: busybox, deploy: {replicas: 4294967295}}}";
    for args in [
        "service create -d --replicas 4294967295 busybox",
        "service create -d --mode replicated-job --replicas 4294967295 busybox",
        "service scale -d idle=4294967295",
        "service update -d --replicas 4294967295 idle",
        "stack deploy -d -c - huge",
        "compose -p huge -f - up -d",
    ] {
        let output = manager.orca_with(&Vec::from_iter(args.split(' ')), huge);
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(!output.status.success(), "{args}");
        assert!(error.contains("4294967295 replicas are too many"), "{args}: {error}");
    }
}

#[test]
fn script_with_windows_line_endings_is_named_as_the_cause() {
    let node = Node::start().with_busybox();
    let script = node.file("run.sh", "#!/bin/sh\r\necho started\r\n");
    std::fs::set_permissions(&script, std::os::unix::fs::PermissionsExt::from_mode(0o755)).unwrap();

    let error = node.fails(1, &["run", "--rm", "-v", &format!("{}:/run.sh", script.display()), "busybox", "/run.sh"]);
    assert!(error.starts_with("exec /run.sh: no such file or directory\n"), "{error}");
    assert!(error.contains("Windows line endings"), "{error}");
}
