//! Tests with the trees that a hostile container can create.

use std::os::fd::OwnedFd;
use std::process::{Child, Stdio};

use image_io::create::{self, open_dir};
use image_io::tree::remove::remove_directory;
use image_io::tree::size::dir_size;
use rustix::fs::{AtFlags, CWD, IFlags, Mode, XattrFlags};
use rustix::mount::{MountFlags, UnmountFlags};

use super::*;

/// A filesystem in memory. Unmounting it deletes trees that [`TempDir`] cannot.
struct Disk(TempDir);

impl Disk {
    fn new(kind: &str) -> Self {
        let dir = tempdir().unwrap();
        rustix::mount::mount(kind, dir.path(), kind, MountFlags::empty(), c"").unwrap();
        Self(dir)
    }

    fn path(&self) -> &Path {
        self.0.path()
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        let _ = rustix::mount::unmount(self.path(), UnmountFlags::DETACH);
    }
}

/// Creates nested directories and returns the innermost.
fn nest(root: &Path, name: &str, depth: usize) -> OwnedFd {
    (0..depth).fold(open_dir(CWD, root).unwrap(), |parent, _| {
        rustix::fs::mkdirat(&parent, name, Mode::RWXU).unwrap();
        open_dir(&parent, name).unwrap()
    })
}

fn transfer(source: &Path, target: &Path) -> Omissions {
    let mut receiver = Receiver::new(target.into());
    pass(source, &mut receiver, u64::MAX).unwrap();
    assert_eq!(pass(source, &mut receiver, u64::MAX).unwrap(), 0);
    receiver.omissions().clone()
}

fn through_archive(source: &Path, target: &Path) -> Omissions {
    let mut bytes = Vec::new();
    let mut omissions = export(source, &mut bytes, || Ok::<_, Error>(())).unwrap();
    omissions.merge(&import(&bytes[..], target).unwrap());
    omissions
}

/// Copies a tree in each way to a new filesystem, and checks the copy and the number of omissions.
fn check_copies(source: &Disk, filesystem: &str, omitted: u64, check: impl Fn(&Path)) {
    let ways: [fn(&Path, &Path) -> Omissions; 3] = [transfer, through_archive, |from, to| copy(from, to).unwrap()];
    for way in ways {
        let target = Disk::new(filesystem);
        let omissions = way(source.path(), target.path());
        assert_eq!(omissions.count, omitted, "{omissions}");
        assert!(omissions.to_string().len() < 500);
        check(target.path());
    }
}

fn outline(dir: &Path) -> String {
    shell(dir, "find . ! -type s -printf '%d %f %y %m %n %Ts\\n' | LC_ALL=C sort")
}

#[test]
fn deep_tree_with_a_hard_link_is_copied_measured_and_removed() {
    let source = Disk::new("tmpfs");
    let bottom = nest(source.path(), "directory", 1100);
    create::file(&bottom, c"file").unwrap().write_all(b"data").unwrap();
    assert_eq!(dir_size(source.path()), 4);
    rustix::fs::linkat(&bottom, "file", CWD, source.path().join("link"), AtFlags::empty()).unwrap();

    check_copies(&source, "tmpfs", 0, |copy| {
        assert_eq!(outline(copy), outline(source.path()));
        remove_directory(&copy.join("directory")).unwrap();
        assert_eq!(shell(copy, "ls -A; cat link"), "link\ndata");
    });
}

#[test]
fn path_beyond_the_limit_is_reported_and_the_rest_is_copied() {
    let source = Disk::new("tmpfs");
    let bottom = nest(source.path(), &"d".repeat(255), 520);
    create::file(&bottom, c"file").unwrap().write_all(b"data").unwrap();
    rustix::fs::linkat(&bottom, "file", CWD, source.path().join("link"), AtFlags::empty()).unwrap();

    let target = Disk::new("tmpfs");
    assert!(transfer(source.path(), target.path()).to_string().contains("more than 128 KiB"));
    assert_eq!(fs::read(target.path().join("link")).unwrap(), b"data");
}

#[test]
fn holes_cost_nothing() {
    let source = Disk::new("tmpfs");
    let file = fs::File::create(source.path().join("sparse")).unwrap();
    file.set_len(1 << 60).unwrap();
    file.write_all_at(b"data", 1 << 50).unwrap();

    let check = |copy: &Path| {
        let file = fs::File::open(copy.join("sparse")).unwrap();
        let mut bytes = [1; 5];
        file.read_exact_at(&mut bytes, 1 << 50).unwrap();
        assert_eq!(&bytes, b"data\0");
        assert_eq!(file.metadata().unwrap().len(), 1 << 60);
    };
    check_copies(&source, "tmpfs", 0, check);

    let by_tar = Disk::new("tmpfs");
    fs::write(by_tar.path().join("archive"), exported(source.path())).unwrap();
    shell(by_tar.path(), "tar -xf archive");
    check(by_tar.path());
}

#[test]
fn odd_names_times_and_types_are_copied() {
    let source = Disk::new("tmpfs");
    let _socket = std::os::unix::net::UnixListener::bind(source.path().join("socket")).unwrap();
    shell(
        source.path(),
        r#"touch "$(printf 'a\n\377')" ... .wh.x; mkfifo pipe; mknod whiteout c 0 0; mkdir -m 0 closed
           touch -d @-99999999999 closed/old; touch -d @99999999999999 new; ln -s $(printf %04095d 0) link"#,
    );
    check_copies(&source, "tmpfs", 0, |copy| assert_eq!(outline(copy), outline(source.path())));
}

#[test]
fn xattrs_that_cannot_be_copied_are_reported() {
    // The values are too large, the names cannot be listed, or the destination has no xattrs.
    for (count, size, filesystem) in [(10, 60_000, "tmpfs"), (400, 1, "tmpfs"), (1, 1, "ramfs")] {
        let source = Disk::new("tmpfs");
        let file = source.path().join("file");
        fs::write(&file, "data").unwrap();
        for number in 0..count {
            rustix::fs::setxattr(&file, format!("trusted.{number:0200}"), &vec![1; size], XattrFlags::empty()).unwrap();
        }
        check_copies(&source, filesystem, 1, |copy| assert_eq!(fs::read(copy.join("file")).unwrap(), b"data"));
    }
}

#[test]
fn immutable_and_append_only_files_are_removed() {
    let disk = Disk::new("tmpfs");
    shell(disk.path(), "mkdir -p a/b; touch a/b/c");
    for (path, flag) in [("a/b/c", IFlags::IMMUTABLE), ("a/b", IFlags::APPEND), ("a", IFlags::IMMUTABLE)] {
        rustix::fs::ioctl_setflags(fs::File::open(disk.path().join(path)).unwrap(), flag).unwrap();
    }

    remove_directory(&disk.path().join("a")).unwrap();
    assert_eq!(shell(disk.path(), "ls -A"), "");
}

/// Starts a process that creates `file` and holds a write lease on it until its input closes or `SIGIO` ends it.
fn lease(file: &Path, on_signal: &str) -> Child {
    let script = r#"$SIG{IO} = pop; open F, ">", pop; fcntl F, 1024, 1 or die $!; syswrite STDOUT, "x"; <STDIN>"#;
    let mut command = Command::new("perl");
    command.args(["-e", script]).arg(file).arg(on_signal).stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut child = command.spawn().unwrap();
    child.stdout.take().unwrap().read_exact(&mut [0]).unwrap();
    child
}

#[test]
fn leases_are_awaited_for_a_limited_time() {
    for (on_signal, waited, omitted) in [("DEFAULT", 0, 0), ("IGNORE", 60, 1)] {
        let source = tempdir().unwrap();
        let mut holder = lease(&source.path().join("file"), on_signal);
        let mut walk = Walk::new(source.path()).unwrap();
        walk.lease_wait = std::time::Duration::from_secs(waited);

        let found = walk.by_ref().collect::<Result<Vec<_>>>().unwrap();
        holder.wait().unwrap();
        assert_eq!(found.len() as u64, 2 - omitted);
        assert_eq!(walk.omissions().count, omitted);
    }
}

#[test]
fn mirror_reproduces_a_walk_and_omits_a_file_that_is_too_large() {
    let source = sample();
    let target = tempdir().unwrap();
    let mut mirror = Mirror::new(target.path()).unwrap();
    for found in Walk::new(source.path()).unwrap() {
        let (entry, inode) = found.unwrap();
        match inode.open() {
            Ok(file) => mirror.write(&entry, file).unwrap(),
            Err(_) => mirror.write(&entry, io::empty()).unwrap(),
        }
    }

    for (path, kind) in [("z1", Kind::File(u64::MAX)), ("z2", Kind::HardLink("z1".into()))] {
        let entry = Entry { path: path.into(), kind, mode: 0, uid: 0, gid: 0, mtime: (0, 0), xattrs: Vec::new() };
        mirror.write(&entry, io::empty()).unwrap();
    }
    assert_eq!(mirror.omissions().count, 2);
    mirror.finish().unwrap();
    assert_is_sample(source.path(), target.path());
}
