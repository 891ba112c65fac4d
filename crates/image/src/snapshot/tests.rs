use std::fs;
use std::io::Write;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::process::Command;

use tar::{EntryType, Header};

use super::*;
use crate::archive::{Entry, Kind, TarWriter};

/// Builds layer archives, including entry names that a well-behaved writer would reject.
struct Tar(Vec<u8>);

impl Tar {
    fn new() -> Tar {
        Tar(Vec::new())
    }

    fn entry(mut self, kind: EntryType, path: &str, link: &str, content: &[u8]) -> Tar {
        let mut header = Header::new_ustar();
        header.as_old_mut().name[..path.len()].copy_from_slice(path.as_bytes());
        header.as_old_mut().linkname[..link.len()].copy_from_slice(link.as_bytes());
        header.set_entry_type(kind);
        header.set_mode(0o755);
        header.set_uid(7);
        header.set_gid(8);
        header.set_mtime(1_000_000_000);
        header.set_size(content.len() as u64);
        header.set_device_major(0).unwrap();
        header.set_device_minor(0).unwrap();
        header.set_cksum();
        self.0.extend_from_slice(header.as_bytes());
        self.0.extend_from_slice(content);
        self.0.resize(self.0.len().next_multiple_of(512), 0);
        self
    }

    fn dir(self, path: &str) -> Tar {
        self.entry(EntryType::Directory, path, "", b"")
    }

    fn file(self, path: &str, content: &str) -> Tar {
        self.entry(EntryType::Regular, path, "", content.as_bytes())
    }

    fn symlink(self, path: &str, target: &str) -> Tar {
        self.entry(EntryType::Symlink, path, target, b"")
    }

    fn hard_link(self, path: &str, target: &str) -> Tar {
        self.entry(EntryType::Link, path, target, b"")
    }

    fn end(mut self) -> Vec<u8> {
        self.0.extend_from_slice(&[0; 1024]);
        self.0
    }
}

struct Fixture {
    dir: tempfile::TempDir,
}

impl Fixture {
    fn new() -> Fixture {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join("outside"), "untouched").unwrap();
        Fixture { dir }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    fn unpack(&self, name: &str, blob: &[u8], diff: &[u8], parents: &[PathBuf], limits: Limits) -> Result<UnpackStats> {
        let file = self.path(&format!("{name}.blob"));
        let into = self.path(name);
        fs::write(&file, blob).unwrap();
        fs::create_dir(&into).unwrap();
        let digest = Digest::sha256(blob);
        let diff_id = Digest::sha256(diff);
        let layer = Layer {
            blob: file,
            digest,
            size: blob.len() as u64,
            diff_id,
            chain_id: diff_id,
            parents,
            digests: Digests::Unverified,
        };
        unpack::unpack_layer(&layer, &into, limits)
    }

    fn plain(&self, name: &str, tar: Tar) -> Result<UnpackStats> {
        let bytes = tar.end();
        self.unpack(name, &bytes, &bytes, &[], Limits::default())
    }
}

fn message(result: Result<UnpackStats>) -> String {
    result.unwrap_err().to_string()
}

#[test]
fn parent_and_absolute_paths_are_contained() {
    let u = Fixture::new();
    for (case, path) in ["../outside", "a/../../outside", "/../outside"].iter().enumerate() {
        u.plain(&format!("dots{case}"), Tar::new().file(path, "evil")).unwrap();
        assert_eq!(fs::read_to_string(u.path(&format!("dots{case}/outside"))).unwrap(), "evil");
    }
    u.plain("absolute", Tar::new().file("/etc/passwd", "mine")).unwrap();
    assert_eq!(fs::read_to_string(u.path("absolute/etc/passwd")).unwrap(), "mine");
    assert_eq!(fs::read_to_string(u.path("outside")).unwrap(), "untouched");
}

#[test]
fn symlinked_parents_cannot_escape_root() {
    let u = Fixture::new();
    let up = Tar::new().dir("d").symlink("d/up", "../..").file("d/up/outside", "evil");
    u.plain("up", up).unwrap();
    assert_eq!(fs::read_to_string(u.path("up/outside")).unwrap(), "evil");

    let absolute = Tar::new().symlink("abs", &u.dir.path().display().to_string()).file("abs/outside", "evil");
    assert!(message(u.plain("absolute", absolute)).contains("abs/outside"));
    let overwrite = Tar::new().symlink("f", "../outside").file("f", "evil");
    u.plain("overwrite", overwrite).unwrap();
    assert!(fs::symlink_metadata(u.path("overwrite/f")).unwrap().is_file());

    let looped = Tar::new().symlink("a", "b").symlink("b", "a").file("a/x", "evil");
    assert!(message(u.plain("looped", looped)).contains("a/x"));
    assert_eq!(fs::read_to_string(u.path("outside")).unwrap(), "untouched");
}

#[test]
fn escaping_or_invalid_hard_links_are_rejected() {
    let u = Fixture::new();
    assert!(message(u.plain("dots", Tar::new().hard_link("l", "../outside"))).contains("not in the layer"));
    let through = Tar::new().symlink("s", "..").hard_link("l", "s/outside");
    assert!(message(u.plain("through", through)).contains("not in the layer"));
    assert!(message(u.plain("missing", Tar::new().hard_link("l", "nothing"))).contains("nothing"));
    assert!(message(u.plain("dir", Tar::new().dir("d").hard_link("l", "d"))).contains("directory"));
    assert!(message(u.plain("own", Tar::new().file("f", "x").hard_link("f", "./f"))).contains("itself"));
    u.plain("good", Tar::new().file("f", "x").hard_link("/g", "/f")).unwrap();
    assert_eq!(fs::metadata(u.path("good/g")).unwrap().nlink(), 2);
}

#[test]
fn owners_modes_and_mtimes_are_preserved() {
    let u = Fixture::new();
    u.plain("m", Tar::new().dir("d").file("d/f", "x").symlink("d/s", "f").entry(EntryType::Fifo, "p", "", b""))
        .unwrap();
    for name in ["d", "d/f", "d/s", "p"] {
        let meta = fs::symlink_metadata(u.path("m").join(name)).unwrap();
        assert_eq!((meta.uid(), meta.gid(), meta.mtime()), (7, 8, 1_000_000_000), "{name}");
    }
    assert_eq!(fs::metadata(u.path("m/d/f")).unwrap().permissions().mode() & 0o7777, 0o755);
}

#[test]
fn directory_mtimes_survive_later_entries() {
    let u = Fixture::new();
    let tar = Tar::new()
        .dir("./")
        .dir("d")
        .symlink("s", "d")
        .file("d/f", "1")
        .dir("e")
        .file("e/f", "1")
        .file("s/late", "1")
        .file("d/implied/f", "1")
        .file("e/f", "2")
        .file("e/.wh.gone", "")
        .hard_link("e/hard", "d/f");

    u.plain("t", tar).unwrap();
    for name in ["", "d", "e"] {
        assert_eq!(fs::metadata(u.path("t").join(name)).unwrap().mtime(), 1_000_000_000, "{name:?}");
    }
}

#[test]
fn whiteouts_are_converted_to_overlayfs_format() {
    let u = Fixture::new();
    let tar = Tar::new()
        .file(".wh.gone", "")
        .dir("d")
        .file("d/.wh..wh..opq", "")
        .file(".wh.again", "")
        .dir("again")
        .file(".wh..wh.plnk", "");

    u.plain("w", tar).unwrap();
    let gone = fs::symlink_metadata(u.path("w/gone")).unwrap();
    assert_eq!((gone.mode() & 0o170_000, gone.rdev()), (0o020_000, 0));
    for name in ["d", "again"] {
        let mut value = [0; 4];
        let length = rustix::fs::getxattr(u.path("w").join(name), "trusted.overlay.opaque", &mut value[..]).unwrap();
        assert_eq!(&value[..length], b"y", "{name}");
    }

    assert!(!u.path("w/.wh..wh.plnk").exists());
    for (case, bad) in [".wh.", ".wh..", ".wh..."].iter().enumerate() {
        assert!(message(u.plain(&format!("bad{case}"), Tar::new().file(bad, ""))).contains("no valid target name"));
    }
}

/// The OCI image specification says that a whiteout hides entries of lower layers only, never those of the same layer,
/// regardless of their order.
#[test]
fn whiteouts_do_not_hide_entries_of_same_layer() {
    let u = Fixture::new();
    let tar = Tar::new()
        .file("first", "1")
        .file(".wh.first", "")
        .file(".wh.last", "")
        .file("last", "1")
        .dir("d")
        .file("d/before", "1")
        .file("d/.wh..wh..opq", "")
        .file("d/after", "1");

    u.plain("w", tar).unwrap();
    for name in ["first", "last", "d/before", "d/after"] {
        assert_eq!(fs::read_to_string(u.path("w").join(name)).unwrap(), "1", "{name}");
    }
}

#[test]
fn implicit_parents_inherit_lower_layer_owner_and_mode() {
    let u = Fixture::new();
    u.plain("low", Tar::new().dir("tmp")).unwrap();
    fs::set_permissions(u.path("low/tmp"), fs::Permissions::from_mode(0o1777)).unwrap();
    let bytes = Tar::new().file("tmp/f", "x").end();
    u.unpack("high", &bytes, &bytes, &[u.path("low")], Limits::default()).unwrap();
    let meta = fs::metadata(u.path("high/tmp")).unwrap();
    assert_eq!((meta.mode() & 0o7777, meta.uid()), (0o1777, 7));
}

#[test]
fn exceeded_limits_and_digest_mismatches_are_reported() {
    let u = Fixture::new();
    let tar = Tar::new().entry(EntryType::Regular, "zeros", "", &vec![0; 4 << 20]).end();
    let mut gzip = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    gzip.write_all(&tar).unwrap();
    let gzip = gzip.finish().unwrap();
    let small = Limits { entries: 10, bytes: 1 << 20 };
    assert!(message(u.unpack("bomb", &gzip, &tar, &[], small)).contains("limit of 1048576 bytes"));

    let wrong = u.unpack("wrong", &gzip, b"other", &[], Limits::default());
    assert!(
        matches!(&wrong, Err(Error::Oci(oci::Error::DigestMismatch { expected, actual, .. })) if *expected == Digest::sha256(b"other") && *actual == Digest::sha256(&tar))
    );
    assert!(message(u.unpack("cut", &gzip[..gzip.len() / 2], &tar, &[], Limits::default())).contains("truncated"));

    let many = (0..11).fold(Tar::new(), |tar, n| tar.file(&format!("f{n}"), "")).end();
    assert!(message(u.unpack("many", &many, &many, &[], small)).contains("limit of 10 entries"));
}

#[test]
fn overlayfs_xattrs_and_devices_have_no_effect() {
    let u = Fixture::new();
    u.plain("low", Tar::new().file("d/old", "1")).unwrap();

    let names = [
        "trusted.overlay.opaque",
        "trusted.overlay.redirect",
        "trusted.overlay.metacopy",
        "user.overlay.opaque",
        "com.apple.provenance",
        "trusted.kept",
    ];
    let entries = [
        (".", Kind::Directory),
        ("d", Kind::Directory),
        ("link", Kind::Symlink(b"d".to_vec())),
        ("disk", Kind::BlockDevice(8, 0)),
        ("mem", Kind::CharDevice(1, 1)),
        ("twin", Kind::HardLink(b"disk".to_vec())),
    ];
    let mut writer = TarWriter::new(Vec::new());
    for (uid, (path, kind)) in (0..).zip(entries.clone()) {
        let xattrs = names.iter().map(|name| (name.as_bytes().to_vec(), b"y".to_vec())).collect();
        writer.entry(&Entry { path: path.into(), kind, mode: 0o755, uid, gid: 0, mtime: (1, 0), xattrs }).unwrap();
    }
    u.plain("high", Tar(writer.finish().unwrap())).unwrap();

    for (path, _) in entries {
        let is_set = |name: &&str| rustix::fs::lgetxattr(u.path("high").join(path), *name, &mut [0_u8; 8][..]).is_ok();
        assert_eq!(names.into_iter().filter(is_set).collect::<Vec<_>>(), ["trusted.kept"], "{path}");
    }
    for path in ["high/disk", "high/mem", "high/twin"] {
        assert!(fs::symlink_metadata(u.path(path)).unwrap().is_file(), "{path}");
    }
    assert_eq!(mounted_names(&u), "./d\n./d/old\n./disk\n./link\n./mem\n./twin\n");
}

#[test]
fn gnu_tar_archive_round_trips() {
    let u = Fixture::new();
    let source = u.path("source");
    let script = r#"set -e; mkdir -p "$1/d/e"; cd "$1"; echo hello > d/f; ln d/f d/hard; ln -s ../f d/e/sym; mkfifo d/p
        mknod d/null c 1 3; chmod 4755 d/f; chown 12:34 d/hard; touch -d @1234567890.5 d/f; chmod 1777 d/e
        n=$(printf 'n%.0s' $(seq 200)); echo long > "d/$n"
        tar --format=pax --xattrs --xattrs-include='*' --numeric-owner -cf ../packed.tar ."#;
    fs::create_dir(&source).unwrap();
    rustix::fs::setxattr(&source, "user.colour", b"blue", rustix::fs::XattrFlags::empty()).unwrap();
    assert!(Command::new("sh").args(["-c", script, "sh"]).arg(&source).status().unwrap().success());

    let packed = fs::read(u.path("packed.tar")).unwrap();
    u.unpack("copy", &packed, &packed, &[], Limits::default()).unwrap();
    let listing = |dir: &Path| {
        let find = r#"cd "$1"; find . -printf '%p %y %m %U:%G %T@ %n %l\n' | sort; find . -type f | sort | xargs cat"#;
        String::from_utf8(Command::new("sh").args(["-c", find, "sh"]).arg(dir).output().unwrap().stdout).unwrap()
    };
    assert_eq!(listing(&source), listing(&u.path("copy")));

    let mut value = [0; 8];
    assert_eq!(rustix::fs::getxattr(u.path("copy"), "user.colour", &mut value[..]).unwrap(), 4);
}

#[test]
fn whiteouts_work_in_real_overlay_mount() {
    let u = Fixture::new();
    u.plain("low", Tar::new().dir("d").file("d/old", "1").file("gone", "1").file("kept", "1")).unwrap();
    u.plain("high", Tar::new().dir("d").file("d/.wh..wh..opq", "").file("d/new", "2").file(".wh.gone", "")).unwrap();
    assert_eq!(mounted_names(&u), "./d\n./d/new\n./kept\n");
}

/// Lists a real overlay mount of `high` on `low`, in a mount namespace that is destroyed when the command exits.
fn mounted_names(u: &Fixture) -> String {
    let script = r#"mkdir "$1/m" && mount -t overlay overlay -o "lowerdir=$1/high:$1/low" "$1/m" && cd "$1/m" && find . -mindepth 1 | LC_ALL=C sort"#;
    let output = Command::new("unshare")
        .args(["-m", "--propagation", "private", "sh", "-c", script, "sh"])
        .arg(u.dir.path())
        .output()
        .unwrap();
    String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned()
}

#[test]
fn very_deep_trees_are_removed() {
    let u = Fixture::new();
    let top = u.path("deep");
    fs::create_dir(&top).unwrap();
    let script = r#"cd "$1"; for i in $(seq 1500); do mkdir d && cd -P d 2>/dev/null || exit 1; : > f; done"#;
    let made = Command::new("sh").args(["-c", script, "sh"]).arg(&top).status().unwrap();
    assert!(made.success());
    remove_tree(&top).unwrap();
    assert!(!top.exists());
    remove_tree(&top).unwrap();
}
