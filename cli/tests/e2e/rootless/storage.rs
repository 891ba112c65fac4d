//! Tests images, builds, files and volumes without root.

use std::fs::{self, File};
use std::os::unix::fs::MetadataExt;

use image_io::archive::{Entry, Kind, TarWriter};
use testkit::stdout_of;

use super::{SUBORDINATE, shell, start, words};
use crate::support::Node;

const DOCKERFILE: &str = "\
FROM busybox AS base
COPY --chown=7:8 note /kept/
ADD special.tar /
RUN mkdir -p /old/inner && touch /gone /special/ping && chmod 4755 /kept/note
RUN --mount=type=cache,target=/cache,uid=7 --mount=target=/context --mount=type=secret,id=key \
    rm -r /old /gone && mkdir /old && cat /context/note /run/secrets/key >/old/new

FROM base
COPY --from=base /special /copied
COPY --from=base /old /copied
";

fn ok(node: &Node, command: &str) -> String {
    node.ok(&words(command))
}

fn fails(node: &Node, command: &str, expected: &str) {
    let output = node.orca(&words(command));
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(!output.status.success(), "{command}");
    assert!(error.contains(expected), "{command}: {error}");
}

fn entry(path: &str, kind: Kind) -> Entry {
    Entry { path: path.into(), kind, mode: 0o755, uid: 0, gid: 0, mtime: (1, 0), xattrs: Vec::new() }
}

fn write_archive(node: &Node, name: &str, entries: &[Entry]) {
    let mut tar = TarWriter::new(File::create(node.file(name, "")).unwrap());
    for entry in entries {
        tar.entry(entry).unwrap();
    }
    tar.finish().unwrap();
}

/// Builds [`DOCKERFILE`] as `built`, and returns the digests of the layers above busybox.
fn build(node: &Node) -> Vec<String> {
    let with_xattr = |entry, name: &str, value: &[u8]| Entry { xattrs: vec![(name.into(), value.to_vec())], ..entry };
    let net_raw = [0x0200_0001, 0x2000, 0, 0, 0].map(u32::to_le_bytes).concat();
    let special = [
        with_xattr(entry("kept/", Kind::Directory), "user.overlay.opaque", b"y"),
        entry("special/", Kind::Directory),
        entry("special/null", Kind::CharDevice(1, 3)),
        with_xattr(entry("special/ping", Kind::File(0)), "security.capability", &net_raw),
    ];
    write_archive(node, "context/special.tar", &special);
    node.file("context/note", "note\n");
    node.file("context/Dockerfile", DOCKERFILE);

    ok(node, "build -t built --network none --build-arg SOURCE_DATE_EPOCH=7 --secret id=key,src=context/note context");
    let layers = node.ok(&["image", "inspect", "--format", "{{json .RootFS.Layers}}", "built"]);
    serde_json::from_str::<Vec<String>>(&layers).unwrap().split_off(1)
}

#[test]
fn built_image_equals_that_of_root() {
    let node = start().with_busybox();
    assert_eq!(build(&node), build(&Node::start().with_busybox()));

    let script = "test ! -e /gone; ls /old; ls /image/old; stat -c %u:%g /kept/note";
    assert_eq!(
        shell(&node, "run --network none --mount type=image,src=built,dst=/image built", script),
        "new\nnew\n7:8"
    );

    node.file("large/Dockerfile", "FROM busybox\nCOPY --chown=70000 Dockerfile /\nRUN true\n");
    fails(&node, "build --network none large", "/etc/subuid");
}

#[test]
fn files_are_copied_compared_and_committed() {
    let node = start().with_busybox();
    node.file("note", "note\n");
    shell(&node, "run --network none --name first busybox", "mkdir -p /old/inner");
    ok(&node, "cp note first:/stopped");
    ok(&node, "commit first base");

    shell(&node, "run --network none -d --name second base", "exec sleep 600");
    ok(&node, "exec second rm -r /old");
    ok(&node, "exec second mkdir /old");
    ok(&node, "cp note second:/old/running");
    assert!(ok(&node, "diff second").contains("D /old/inner\n"));

    ok(&node, "export -o all.tar second");
    ok(&node, "import all.tar exported");
    ok(&node, "commit --pause=false second committed");
    for image in ["exported", "committed"] {
        assert_eq!(
            shell(&node, &format!("run --network none {image}"), "stat -c %n:%u /stopped /old/*"),
            format!("/stopped:{0}\n/old/running:{0}", super::UID),
            "{image}"
        );
    }
}

#[test]
fn volumes_work_with_locked_flags_or_name_a_remedy() {
    let mut node = super::prepare(&[]);
    let script = "mkdir /run/disk; mount -t tmpfs -o nosuid,nodev,noatime disk /run/disk; echo note >/run/disk/note";
    stdout_of(node.account().root_command("sh").args(["-ec", script]));
    node.start_daemon();
    let node = node.with_busybox();

    ok(&node, "volume create -o o=bind,ro -o device=/run/disk locked");
    ok(&node, "volume create -o type=tmpfs -o o=size=1m,uid=7 memory");
    let script = "stat -c %u /memory; touch /locked/new || echo refused";
    assert_eq!(
        shell(
            &node,
            "run --network none --name user -v locked:/locked -v memory:/memory -v /run/disk:/host:ro busybox",
            script
        ),
        "7\nrefused"
    );

    ok(&node, "cp user:/host/note copy");
    fails(&node, "cp copy user:/host/", "read-only");

    ok(&node, "volume create -o type=nfs -o o=addr=192.0.2.1 -o device=:/share share");
    fails(&node, "run --network none -v share:/share busybox true", "mount it on the host");
}

#[test]
fn backup_restores_subordinate_owners() {
    let node = start().with_busybox();
    shell(
        &node,
        "run --network none --rm -v data:/data busybox",
        "echo note >/data/note; chmod 600 /data/note; chown 7 /data/note",
    );

    ok(&node, &format!("backup target create disk {}", node.files().join("disk").display()));
    ok(&node, "backup create data --target disk");
    ok(&node, "backup restore --name restored data");

    let restored = node.data_dir().join("volumes/restored/_data/note");
    assert_eq!(fs::read_to_string(&restored).unwrap(), "note\n");
    assert_eq!(fs::metadata(&restored).unwrap().uid(), SUBORDINATE + 6);
}
