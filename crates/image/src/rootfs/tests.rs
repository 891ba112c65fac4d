use std::fs;
use std::os::unix::fs::{MetadataExt, symlink};

use rustix::fs::{CWD, Mode, XattrFlags};

use super::*;
use crate::xattr::opaque_xattr;

/// Creates the layer `top` over the layer `low`, with a whiteout, an opaque directory, a merged directory and links.
fn fixture() -> (tempfile::TempDir, MergedRoot) {
    let dir = tempfile::tempdir().unwrap();
    let top = dir.path().join("top");
    let low = dir.path().join("low");
    for (layer, name) in [(&low, "etc"), (&low, "opaque"), (&low, "merged/sub"), (&top, "opaque"), (&top, "merged/sub")]
    {
        fs::create_dir_all(layer.join(name)).unwrap();
    }

    for (path, text) in [
        ("low/etc/passwd", "low"),
        ("low/gone", "x"),
        ("low/opaque/old", "x"),
        ("top/opaque/new", "x"),
        ("low/merged/a", "low a"),
        ("top/merged/a", "top a"),
        ("low/merged/sub/b", "b"),
    ] {
        fs::write(dir.path().join(path), text).unwrap();
    }

    rustix::fs::mknodat(CWD, top.join("gone"), FileType::CharacterDevice, Mode::empty(), 0).unwrap();
    rustix::fs::setxattr(top.join("opaque"), opaque_xattr(), b"y", XattrFlags::empty()).unwrap();
    fs::write(dir.path().join("secret"), "host").unwrap();
    symlink("/etc/passwd", top.join("absolute")).unwrap();
    symlink("../../../../secret", top.join("escape")).unwrap();
    symlink("loop", top.join("loop")).unwrap();
    symlink("etc", top.join("conf")).unwrap();
    fs::hard_link(low.join("merged/sub/b"), low.join("merged/c")).unwrap();
    std::os::unix::fs::chown(top.join("merged"), Some(5), Some(6)).unwrap();

    let root = MergedRoot::new(vec![top, low]);
    (dir, root)
}

#[test]
fn files_are_read_as_overlayfs_would_show_them() {
    let (_dir, root) = fixture();
    let read = |path: &str| root.read_file(path, 100).map(|bytes| String::from_utf8(bytes).unwrap());
    assert_eq!(read("/etc/passwd").unwrap(), "low");
    assert_eq!(read("absolute").unwrap(), "low");
    assert_eq!(read("/conf/../conf/./passwd").unwrap(), "low");
    assert_eq!(read("merged/a").unwrap(), "top a");
    assert_eq!(read("merged/sub/b").unwrap(), "b");

    for gone in ["gone", "opaque/old", "escape", "/../secret", "nothing/at/all"] {
        assert!(matches!(read(gone), Err(Error::NotFoundInRootfs { .. })), "{gone}");
    }

    assert!(read("loop").unwrap_err().to_string().contains("symlinks"));
    assert!(read("etc").unwrap_err().to_string().contains("directory"));
    assert!(read("etc/passwd/x").unwrap_err().to_string().contains("not a directory"));
    assert!(matches!(root.read_file("etc/passwd", 2), Err(Error::Oci(oci::Error::TooLarge { .. }))));
}

#[test]
fn metadata_follows_links() {
    let (_dir, root) = fixture();
    let absolute = root.metadata("absolute").unwrap().unwrap();
    assert!(absolute.is_file);
    assert!(absolute.size == 3);
    assert_eq!(root.metadata("merged").unwrap().unwrap().uid, 5);
    assert_eq!(root.metadata("gone").unwrap(), None);
}

#[test]
fn trees_are_copied_with_owners_and_hard_links() {
    let (dir, root) = fixture();
    let out = dir.path().join("out");
    fs::create_dir(&out).unwrap();
    assert!(root.copy_tree("/merged", &out).unwrap());
    assert_eq!(fs::read_to_string(out.join("a")).unwrap(), "top a");
    let b = fs::metadata(out.join("sub/b")).unwrap();
    let c = fs::metadata(out.join("c")).unwrap();
    assert_eq!((b.ino(), b.nlink()), (c.ino(), 2));
    assert_eq!(fs::metadata(&out).unwrap().uid(), 5);

    let whole = dir.path().join("whole");
    fs::create_dir(&whole).unwrap();
    assert!(root.copy_tree("/", &whole).unwrap());
    assert!(!whole.join("gone").exists());
    assert!(!whole.join("opaque/old").exists());
    assert!(whole.join("opaque/new").exists());
    assert_eq!(fs::read_link(whole.join("escape")).unwrap().to_str(), Some("../../../../secret"));
    let mut value = [0; 4];
    assert!(rustix::fs::getxattr(whole.join("opaque"), opaque_xattr(), &mut value[..]).is_err());

    assert!(!root.copy_tree("/nothing", &whole).unwrap());
    assert!(root.copy_tree("/etc/passwd", &whole).is_err());
}

/// Simulates the changes that a container sharing the volume could make between two steps of the copy.
#[test]
fn copy_up_does_not_follow_symlinks_swapped_into_the_volume() {
    use rustix::io::Errno;

    let dir = tempfile::tempdir().unwrap();
    let volume = dir.path().join("volume");
    let host = dir.path().join("host");
    for parent in [&volume.join("intact"), &host] {
        fs::create_dir_all(parent).unwrap();
        fs::write(parent.join("file"), "").unwrap();
    }
    let canary = || fs::metadata(host.join("file")).map(|file| (file.mode(), file.nlink())).unwrap();
    let before = canary();
    symlink(&host, volume.join("swapped-dir")).unwrap();
    symlink(host.join("file"), volume.join("swapped-fifo")).unwrap();
    rustix::fs::mknodat(CWD, volume.join("fifo"), FileType::Fifo, Mode::empty(), 0).unwrap();
    let root = std::os::fd::OwnedFd::from(fs::File::open(&volume).unwrap());
    let fifo_mode = FileType::Fifo.as_raw_mode() | 0o4777;

    assert_eq!(copy::hard_link(&root, b"swapped-dir/file", &root, c"stolen"), Err(Errno::LOOP));
    assert_eq!(copy::set_node_mode(&root, c"swapped-fifo", fifo_mode), Err(Errno::STALE));
    assert_eq!(canary(), before);

    copy::hard_link(&root, b"intact/file", &root, c"link").unwrap();
    copy::set_node_mode(&root, c"fifo", fifo_mode).unwrap();
    assert_eq!(fs::metadata(volume.join("link")).unwrap().nlink(), 2);
    assert_eq!(fs::metadata(volume.join("fifo")).unwrap().mode(), fifo_mode);
}

#[test]
fn failed_copy_removes_only_its_own_files() {
    let layer = tempfile::tempdir().unwrap();
    fs::create_dir(layer.path().join("dir")).unwrap();
    for name in ["a", "dir/b", "z"] {
        fs::write(layer.path().join(name), "image").unwrap();
    }
    let volume = tempfile::tempdir().unwrap();
    fs::write(volume.path().join("z"), "another writer").unwrap();

    assert!(MergedRoot::new(vec![layer.path().to_owned()]).copy_tree("/", volume.path()).is_err());

    assert_eq!(fs::read_dir(volume.path()).unwrap().count(), 1);
    assert_eq!(fs::read_to_string(volume.path().join("z")).unwrap(), "another writer");
}
