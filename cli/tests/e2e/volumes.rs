//! Tests for all volume and mount types and their options.

use std::fs;

use crate::attach::PtySession;
use crate::support::Node;

/// Returns whether `path`, relative to the node's data directory, is a mount point.
fn is_mounted(node: &Node, path: &str) -> bool {
    let point = node.data_dir().join(path);
    let table = fs::read_to_string("/proc/self/mountinfo").unwrap();
    table.lines().any(|line| line.split(' ').nth(4) == point.to_str())
}

#[test]
fn volume_with_mount_options_is_mounted_only_while_in_use() {
    let mut node = Node::start().with_busybox();
    node.ok(&["volume", "create", "-o", "type=tmpfs", "-o", "o=size=1m,uid=1000", "-o", "device=tmpfs", "fast"]);
    let mounted = |node: &Node| is_mounted(node, "volumes/fast/_data");
    assert!(!mounted(&node), "the volume is not mounted before its first use");
    let sleep = ["busybox", "sleep", "1000"];
    node.ok(&[&["run", "-d", "--name", "one", "-v", "fast:/f"][..], &sleep].concat());
    node.ok(&[&["run", "-d", "--name", "two", "-v", "fast:/f"][..], &sleep].concat());
    assert!(mounted(&node));
    node.ok(&["exec", "one", "sh", "-c", "echo here > /f/x; stat -c %u /f | grep -x 1000"]);
    assert_eq!(node.ok(&["exec", "two", "cat", "/f/x"]), "here\n");
    node.ok(&["rm", "-f", "one"]);
    assert!(mounted(&node), "the volume stays mounted while another container uses it");
    // The volume is unmounted when its last container exits, even across daemon crashes.
    node.kill_daemon();
    node.start_daemon();
    assert_eq!(node.ok(&["exec", "two", "cat", "/f/x"]), "here\n");
    assert!(mounted(&node));
    node.kill_daemon();
    let pid = fs::read_dir("/proc").unwrap().flatten().find_map(|entry| {
        let line = fs::read(entry.path().join("cmdline")).ok()?;
        let root = fs::read_link(entry.path().join("root")).ok()?;
        let table = fs::read_to_string(entry.path().join("mountinfo")).ok()?;
        let has_volume = table.contains(" /f ") && table.contains("size=1024k");
        (line.starts_with(b"sleep\0") && root.to_str() == Some("/") && has_volume).then(|| entry.file_name())
    });
    std::process::Command::new("kill").arg("-9").arg(pid.unwrap()).status().unwrap();
    node.start_daemon();
    node.wait_for("the volume is unmounted", || !mounted(&node));
    node.ok(&["rm", "-f", "two"]);
    node.ok(&["volume", "rm", "fast"]);

    let source = node.file("source/file", "shared\n");
    let device = format!("device={}", source.parent().unwrap().display());
    node.ok(&["volume", "create", "-o", "type=none", "-o", "o=bind,ro", "-o", &device, "bound"]);
    assert_eq!(node.ok(&["run", "--rm", "-v", "bound:/b", "busybox", "cat", "/b/file"]), "shared\n");
    node.fails(1, &["run", "--rm", "-v", "bound:/b", "busybox", "sh", "-c", "echo x > /b/file || exit 1"]);
    node.ok(&["volume", "rm", "bound"]);
    assert_eq!(fs::read_to_string(&source).unwrap(), "shared\n", "removing a bind volume keeps the source files");
    let error = node.fails(1, &["volume", "create", "-o", "type=nfs", "-o", "o=rw", "-o", "device=:/x", "remote"]);
    assert!(error.contains("addr="), "{error}");
    node.fails(1, &["volume", "create", "-d", "rexray", "plug"]);
    node.ok(&["volume", "create", "-o", "type=ext4", "-o", "device=/no/such/disk", "broken"]);
    let error = node.fails(127, &["run", "--rm", "-v", "broken:/b", "busybox", "true"]);
    assert!(error.contains("mount"), "{error}");
}

#[test]
fn volume_and_image_mounts_support_subpaths() {
    let node = Node::start().with_busybox();
    node.ok(&[
        "run",
        "--rm",
        "-v",
        "data:/d",
        "busybox",
        "sh",
        "-c",
        "mkdir -p /d/a/b; echo part > /d/a/b/f; ln -s / /d/out; ln -s a/b /d/in",
    ]);

    for (subpath, file) in [("a/b", "/p/f"), ("in", "/p/f"), ("in/f", "/p")] {
        let mount = format!("source=data,target=/p,volume-subpath={subpath}");
        assert_eq!(node.ok(&["run", "--rm", "--mount", &mount, "busybox", "cat", file]), "part\n");
    }

    for (subpath, code) in [("out/etc", 125), ("../..", 125), ("nothing", 127)] {
        let mount = format!("source=data,target=/p,volume-subpath={subpath}");
        let error = node.fails(code, &["run", "--rm", "--mount", &mount, "busybox", "true"]);
        assert!(error.contains(subpath), "{error}");
    }

    // Mount an image with one layer, and an image with two.
    node.ok(&["run", "--name", "more", "busybox", "sh", "-c", "echo second > /etc/second"]);
    node.ok(&["commit", "more", "two:1"]);
    node.ok(&["rm", "more"]);
    for (image, file, text) in [("busybox", "var/data/seed", "from-the-image\n"), ("two:1", "etc/second", "second\n")] {
        let mount = format!("type=image,source={image},target=/i");
        let path = format!("/i/{file}");
        assert_eq!(node.ok(&["run", "--rm", "--mount", &mount, "busybox", "cat", &path]), text);
        node.fails(1, &["run", "--rm", "--mount", &mount, "busybox", "sh", "-c", "echo x > /i/x || exit 1"]);
    }

    let mount = "type=image,source=two:1,target=/i,image-subpath=etc";
    node.ok(&["run", "-d", "--name", "holder", "--mount", mount, "busybox", "sleep", "1000"]);
    assert_eq!(node.ok(&["exec", "holder", "cat", "/i/second"]), "second\n");
    let error = node.fails(1, &["rmi", "two:1"]);
    assert!(error.contains("container"), "{error}");

    node.ok(&["rm", "-f", "holder"]);
    assert_eq!(fs::read_dir(node.data_dir().join("mounts")).unwrap().count(), 0);
    node.ok(&["rmi", "two:1"]);
}

#[test]
fn volumes_from_inherits_mounts() {
    let node = Node::start().with_busybox();
    let shared = node.file("shared/file", "bound\n");
    let bind = format!("{}:/bound", shared.parent().unwrap().display());
    node.ok(&[
        "run",
        "--name",
        "from",
        "-v",
        "/anon",
        "-v",
        "data:/data:ro",
        "-v",
        &bind,
        "busybox",
        "sh",
        "-c",
        "echo kept > /anon/f",
    ]);

    let read = "cat /anon/f /bound/file; echo more > /anon/g; echo x > /data/x || echo read-only";
    let output = node.ok(&["run", "--rm", "--volumes-from", "from", "busybox", "sh", "-c", read]);
    assert_eq!(output, "kept\nbound\nread-only\n");
    node.ok(&[
        "create",
        "--name",
        "heir",
        "--volumes-from",
        "from:ro",
        "busybox",
        "sh",
        "-c",
        "cat /anon/g; echo x > /anon/y",
    ]);

    // The anonymous volume is kept while a container that inherited it exists.
    node.ok(&["rm", "-v", "from"]);
    let output = node.orca(&["start", "-a", "heir"]);
    assert_eq!(String::from_utf8_lossy(&output.stdout), "more\n");
    assert!(String::from_utf8_lossy(&output.stderr).contains("Read-only"));

    node.ok(&["rm", "-v", "heir"]);
    assert_eq!(node.ok(&["volume", "ls", "-q"]), "data\n", "the anonymous volume is removed with its last container");
    node.fails(125, &["run", "--rm", "--volumes-from", "nobody", "busybox", "true"]);

    // A volume is populated from the image even if its container never runs.
    node.ok(&["create", "--name", "assets", "-v", "assets:/var/data/", "busybox"]);
    assert_eq!(node.ok(&["run", "--rm", "-v", "assets:/a", "busybox", "cat", "/a/seed"]), "from-the-image\n");
    assert_eq!(node.ok(&["inspect", "-f", "{{(index .Mounts 0).Destination}}", "assets"]), "/var/data\n");
}

#[test]
fn bind_and_tmpfs_options_are_applied() {
    let node = Node::start().with_busybox();
    node.file("dir/file", "x\n");
    let run =
        |flag: &str, value: &str, script: &str| node.orca(&["run", "--rm", flag, value, "busybox", "sh", "-c", script]);
    let text = |output: std::process::Output| String::from_utf8_lossy(&output.stdout).into_owned();
    let options = |output: String| output.split_whitespace().nth(5).unwrap_or_default().to_owned();
    let tmpfs = options(text(run("--tmpfs", "/t:exec,size=1m,uid=7,mode=750", "mount | grep ' /t '")));
    assert!(tmpfs.contains("size=1024k"), "{tmpfs}");
    assert!(tmpfs.contains("uid=7"), "{tmpfs}");
    assert!(!tmpfs.contains("noexec"), "{tmpfs}");
    assert!(tmpfs.contains("mode=750"), "{tmpfs}");
    assert!(tmpfs.contains("nosuid"), "{tmpfs}");

    let long = options(text(run("--mount", "type=tmpfs,target=/t,tmpfs-size=2m,readonly", "mount | grep ' /t '")));
    assert!(long.contains("size=2048k"), "{long}");
    assert!(long.contains("ro,"), "{long}");

    // By default, submounts of a read-only bind are visible and read-only.
    let dir = node.files().join("dir");
    fs::create_dir(dir.join("below")).unwrap();
    let mounted = std::process::Command::new("mount").args(["-t", "tmpfs", "tmpfs"]).arg(dir.join("below")).status();
    assert!(mounted.unwrap().success());

    let script = "mount | grep -c '/b/below '; echo x > /b/below/x && echo written";
    let found = |options: &str| {
        let value = format!("type=bind,source=dir,target=/b,readonly{options}");
        text(run("--mount", &value, script))
    };
    let results = [
        found(""),
        found(",bind-recursive=readonly"),
        found(",bind-recursive=writable"),
        found(",bind-recursive=disabled"),
    ];

    let unmounted = std::process::Command::new("umount").arg(dir.join("below")).status();
    assert!(unmounted.unwrap().success());
    assert_eq!(results, ["1\n", "1\n", "1\nwritten\n", "0\n"]);

    // A bind mount can replace `/dev`, and terminals still work.
    let setup = "mkdir -p dev/pts dev/shm dev/mqueue && cp -a /dev/null /dev/ptmx dev";
    assert!(std::process::Command::new("sh").args(["-c", setup]).current_dir(node.files()).status().unwrap().success());
    node.ok(&["run", "-dit", "--name", "dev", "-v", "./dev:/dev", "busybox"]);
    let session = PtySession::spawn(node.orca_command(&["exec", "-it", "dev", "sh", "-c", "ls /dev | wc -l; tty"]));
    session.wait_for("5\r\n/dev/pts/1");
    assert_eq!(session.exit_code(), Some(0));

    // With `rshared`, mounts propagate in both directions. The host's mount must be shared.
    let mount =
        |args: &[&str]| assert!(std::process::Command::new("mount").args(args).arg(&dir).status().unwrap().success());
    mount(&["--bind", dir.to_str().unwrap()]);
    mount(&["--make-private"]);

    let make =
        ["run", "--rm", "--privileged", "-v", "./dir:/b:rshared", "busybox", "mount", "-t", "tmpfs", "own", "/b/below"];
    let error = node.fails(125, &make);
    mount(&["--make-shared"]);
    node.ok(&make);

    let table = fs::read_to_string("/proc/self/mountinfo").unwrap();
    let unmounted = std::process::Command::new("umount").arg("--recursive").arg(&dir).status();
    assert!(unmounted.unwrap().success());
    assert!(error.contains("mount --make-shared"), "{error}");
    assert!(table.contains("dir/below rw"), "{table}");

    node.fails(125, &["run", "--rm", "--mount", "type=bind,source=/no/such,target=/x", "busybox", "true"]);
    node.fails(125, &["run", "--rm", "-v", "data:/x", "--tmpfs", "/x", "busybox", "true"]);
    // A relabel option warns that it has no effect when SELinux is not active.
    let output = run("-v", &format!("{}:/b:z", dir.display()), "true");
    let warning = String::from_utf8_lossy(&output.stderr).into_owned();
    assert!(output.status.success(), "{warning}");
    assert!(warning.contains("SELinux is not active"), "{warning}");
}

#[test]
fn volumes_are_listed_filtered_and_pruned() {
    let node = Node::start().with_busybox();
    node.ok(&["volume", "create", "--label", "tier=db", "named"]);
    node.ok(&["volume", "create", "spare"]);
    node.ok(&["volume", "create", "-o", "type=tmpfs", "mounted"]);
    node.ok(&["create", "--name", "user", "-v", "named:/n", "busybox"]);
    node.ok(&["run", "--name", "left", "-v", "/anon", "busybox", "sh", "-c", "head -c 100000 /dev/zero > /anon/zeros"]);
    node.ok(&["rm", "left"]);

    let sizes = node.ok(&["system", "df", "-v", "--format", "{{range .Volumes}}{{.Name}}={{.Size}} {{end}}"]);
    assert!(sizes.matches("=100kB").count() == 1, "{sizes}");
    assert!(sizes.contains("spare=0B"), "{sizes}");
    assert_eq!(node.ok(&["volume", "ls", "-q", "-f", "label=tier=db"]), "named\n");
    assert_eq!(node.ok(&["volume", "ls", "-q", "-f", "dangling=false"]), "named\n");
    assert_eq!(node.ok(&["volume", "ls", "-q", "-f", "dangling=true"]).lines().count(), 3);

    node.fails(1, &["volume", "ls", "-f", "color=red"]);
    let pruned = node.ok(&["volume", "prune", "-f"]);
    assert!(pruned.contains("Deleted Volumes:"), "{pruned}");
    assert!(!pruned.contains("spare"), "{pruned}");
    assert!(!pruned.contains(" 0B"), "{pruned}");
    assert!(node.ok(&["volume", "prune", "-f", "-a", "--filter", "label!=tier"]).contains("spare"));
    assert_eq!(node.ok(&["volume", "prune", "-f", "-a"]), "Total reclaimed space: 0B\n");

    node.ok(&["rm", "user"]);
    assert!(node.ok(&["volume", "prune", "-f", "-a"]).contains("named"));
    assert_eq!(node.ok(&["volume", "ls", "-q"]), "mounted\n", "prune keeps a volume that has driver options");
    let event_count = |action: &str| {
        let events = node.ok(&["events", "--since", "1", "--until", "0s", "-f", "type=volume", "-f", action]);
        events.lines().count()
    };
    assert_eq!((event_count("event=create"), event_count("event=destroy")), (4, 3));
}

#[test]
fn compose_supports_all_mount_types() {
    let node = Node::start().with_busybox();
    node.file("host/file", "bound\n");
    node.file(
        "compose.yml",
        r#"
name: app
services:
  first:
    image: busybox
    stop_grace_period: 0s
    command: sh -c 'mkdir -p /data/sub; echo deep > /data/sub/f; touch /data/done; sleep 1000'
    volumes:
      - data:/data
      - type: volume
        source: fast
        target: /fast
        volume: {nocopy: true}
      - type: bind
        source: ./host
        target: /host
        read_only: true
        bind: {propagation: rslave, create_host_path: false, recursive: writable}
      - type: tmpfs
        target: /scratch
        tmpfs: {size: 1m, mode: 0700}
      - type: image
        source: busybox
        target: /image
        image: {subpath: var/data}
    healthcheck: {test: test -e /data/done, interval: 200ms, retries: 300}
  second:
    image: busybox
    stop_grace_period: 0s
    depends_on: {first: {condition: service_healthy}}
    volumes_from: ["first:ro"]
    volumes:
      - {type: volume, source: data, target: /part, volume: {subpath: sub}}
    command: sh -c 'cat /part/f /host/file /image/seed; echo x > /data/y || echo refused; sleep 1000'
volumes:
  data: {labels: {a: b}}
  fast: {driver: local, driver_opts: {type: tmpfs, o: "size=1m", device: tmpfs}}
"#,
    );

    let up = node.orca(&["up", "-d"]);
    assert!(up.status.success(), "{} {}", String::from_utf8_lossy(&up.stderr), node.ok(&["inspect", "app-first-1"]));
    let expected = ["deep", "bound", "from-the-image", "refused"];
    node.wait_for("the second service has read all mounts", || {
        let logs = node.ok(&["logs", "app-second-1"]);
        expected.iter().all(|line| logs.contains(line))
    });

    let mounts = node.ok(&["exec", "app-first-1", "mount"]);
    assert!(mounts.contains(" /scratch "), "{mounts}");
    assert!(mounts.contains(" /fast "), "{mounts}");
    assert!(is_mounted(&node, "volumes/app_fast/_data"));

    node.ok(&["down", "-v"]);
    assert_eq!(node.ok(&["volume", "ls", "-q"]), "");
}
