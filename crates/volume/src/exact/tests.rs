mod extreme;

use std::fs;
use std::io::{self, Read, Write};
use std::os::unix::fs::{FileExt, MetadataExt};
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::process::Command;

use image_io::archive::{Entry, Kind, TarWriter};
use image_io::{Error, Result};
use proptest::prelude::*;
use tempfile::{TempDir, tempdir};

use super::*;

fn shell(dir: &Path, script: &str) -> String {
    let output = Command::new("sh").args(["-ec", script]).current_dir(dir).output().unwrap();
    assert!(output.status.success(), "{script}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8_lossy(&output.stdout).into_owned()
}

/// Describes a tree with other programs than the code under test.
fn listing(dir: &Path) -> String {
    shell(dir, "find . -printf '%p %y %m %U:%G %n %T@ %l\\n' -type f -exec cksum {} + | sort")
}

fn sample() -> TempDir {
    let dir = tempdir().unwrap();
    shell(
        dir.path(),
        "mkdir -p a/b empty many; head -c 1000000 /dev/urandom >a/big; ln a/big z; ln -s /etc link; ln -P link twin
         mkfifo pipe; echo x >setuid; chmod 4751 setuid; truncate -s 8M sparse; echo x >>sparse; truncate -s 9M sparse
         for n in $(seq 300); do echo $n >many/$n; done; chmod 750 .; find . -exec touch -h -d @1000 {} +",
    );
    rustix::fs::setxattr(dir.path().join("z"), "user.overlay.x=%3D", b"1", rustix::fs::XattrFlags::empty()).unwrap();
    dir
}

fn assert_is_sample(source: &Path, copy: &Path) {
    assert_eq!(listing(copy), listing(source));
    assert!(fs::metadata(copy.join("sparse")).unwrap().blocks() < 1024);
    assert_eq!(rustix::fs::getxattr(copy.join("z"), "user.overlay.x=%3D", &mut [0; 8][..]), Ok(1));
}

/// A stream with separate halves.
struct Halves<R, W>(R, W);

impl<R: Read, W> Read for Halves<R, W> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.0.read(buffer)
    }
}

impl<R, W: Write> Write for Halves<R, W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.1.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Runs a pass whose connection breaks after `limit` bytes, and returns the number of differing files.
fn pass(source: &Path, receiver: &mut Receiver, limit: u64) -> Result<u64> {
    std::thread::scope(|scope| {
        let (near, far) = UnixStream::pair().unwrap();
        scope.spawn(|| send(&mut Connection::new(far), source, |_| true, Writers::Stopped));
        receiver.receive(&mut Connection::new(Halves((&near).take(limit), &near))).map(|pass| pass.differing_files)
    })
}

fn exported(dir: &Path) -> Vec<u8> {
    let mut bytes = Vec::new();
    export(dir, &mut bytes, || Ok::<_, Error>(())).unwrap();
    bytes
}

#[test]
fn copies_and_archives_preserve_everything() {
    let source = sample();
    let [copied, imported, by_tar, of_tar, files] = [(); 5].map(|()| tempdir().unwrap());
    copy(source.path(), copied.path()).unwrap();
    assert_is_sample(source.path(), copied.path());
    import(&exported(source.path())[..], imported.path()).unwrap();
    assert_is_sample(source.path(), imported.path());

    let archive = files.path().join("archive");
    fs::write(&archive, exported(source.path())).unwrap();
    shell(by_tar.path(), &format!("tar --xattrs -xpf {0}; tar --xattrs -czf {0} .", archive.display()));
    import(fs::File::open(archive).unwrap(), of_tar.path()).unwrap();
    assert_is_sample(source.path(), of_tar.path());
}

#[test]
fn shadow_copy_follows_hidden_changes_and_leaves_other_files_alone() {
    let source = sample();
    let copy = tempdir().unwrap();
    let update =
        |shadow_copy: &mut ShadowCopy, writers| shadow_copy.update(source.path(), writers, &mut |_| true).unwrap();
    // Recently changed files are always compared.
    std::thread::sleep(std::time::Duration::from_millis(2100));
    let mut shadow_copy = ShadowCopy::new(copy.path().into());
    update(&mut shadow_copy, Writers::Running);
    assert_is_sample(source.path(), copy.path());
    let identities = || shell(copy.path(), "stat -c '%i %z' setuid many/2 empty");
    let before = identities();

    shell(source.path(), "echo 9 >many/1; truncate -s 5000 z; truncate -s 1000000 z; touch -d @1000 many/1 z");
    let mut steps = 0..4;
    shadow_copy.update(source.path(), Writers::Stopped, &mut |_| steps.next().is_some()).unwrap_err();
    update(&mut shadow_copy, Writers::Stopped);
    assert_is_sample(source.path(), copy.path());

    // After a power cut, a file may have its metadata but not its content.
    shell(copy.path(), "echo 0 >many/3; touch -d @1000 many/3");
    update(&mut ShadowCopy::new(copy.path().into()), Writers::Running);
    assert_is_sample(source.path(), copy.path());
    assert_eq!(identities(), before);
}

#[test]
fn shadow_copy_neither_holds_nor_counts_excluded_paths() {
    let source = tempdir().unwrap();
    let copy = tempdir().unwrap();
    shell(source.path(), "mkdir -p cache/keep tmp d; touch cache/keep/a d/a.log d/b; seq 200000 | tee tmp/a >cache/a");
    let mut shadow_copy = ShadowCopy::new(copy.path().into());
    shadow_copy.update(source.path(), Writers::Running, &mut |_| true).unwrap();

    let patterns = ["cache", "!cache/keep", "/tmp", "**/*.log"].map(String::from);
    shadow_copy.exclude(model::dockerignore::IgnoreRules::from_patterns(&patterns).unwrap());
    shadow_copy.update(source.path(), Writers::Running, &mut |_| true).unwrap();

    let paths =
        Vec::from_iter(Walk::new(copy.path()).unwrap().map(|it| String::from_utf8(it.unwrap().0.path).unwrap()));
    assert_eq!(paths, ["", "cache", "cache/keep", "cache/keep/a", "d", "d/b"]);
    assert!(shadow_copy.size() < 100_000);
    assert_eq!(shadow_copy.space_needed(source.path()).unwrap(), shadow_copy.size());
}

#[test]
fn shadow_copy_inside_its_source_is_refused() {
    let source = tempdir().unwrap();
    shell(source.path(), "mkdir copy");

    let updated = ShadowCopy::new(source.path().join("copy")).update(source.path(), Writers::Running, &mut |_| true);
    assert!(updated.unwrap_err().to_string().contains("contains the directory"));
}

#[test]
fn damaged_archive_is_rejected() {
    let source = tempdir().unwrap();
    fs::write(source.path().join("file"), [7; 1000]).unwrap();
    let bytes = exported(source.path());
    for zeroed in [1024, bytes.len()] {
        let damaged = [&vec![0; zeroed], &bytes[zeroed..]].concat();
        assert!(import(&damaged[..], tempdir().unwrap().path()).unwrap_err().is_invalid(), "{zeroed}");
    }

    for at in (1024..bytes.len()).step_by(256) {
        let mut flipped = bytes.clone();
        flipped[at] ^= 1;
        for damaged in [&flipped, &bytes[..at]] {
            assert!(import(damaged, tempdir().unwrap().path()).unwrap_err().is_invalid(), "{at}");
        }
    }
}

#[test]
fn interrupted_transfer_resumes_and_verification_repairs_damage() {
    let source = sample();
    let copy = tempdir().unwrap();
    pass(source.path(), &mut Receiver::new(copy.path().into()), 900_000).unwrap_err();
    let mut receiver = Receiver::new(copy.path().into());
    assert!(pass(source.path(), &mut receiver, 400_000).unwrap() > 300);
    fs::File::options().write(true).open(copy.path().join("sparse")).unwrap().write_all_at(b"bit rot", 9).unwrap();
    assert_eq!([(); 2].map(|()| pass(source.path(), &mut receiver, 100_000).unwrap()), [1, 0]);
    assert_is_sample(source.path(), copy.path());
}

#[test]
fn change_that_keeps_the_size_and_mtime_of_a_verified_file_is_copied() {
    let source = sample();
    let copy = tempdir().unwrap();
    // Recently changed files are always compared.
    std::thread::sleep(std::time::Duration::from_millis(2100));
    let mut receiver = Receiver::new(copy.path().into());
    (0..2).for_each(|_| drop(pass(source.path(), &mut receiver, u64::MAX)));
    let before = fingerprint(source.path()).unwrap().unwrap();
    assert_eq!(fingerprint(source.path()).unwrap(), Some(before));

    shell(source.path(), "echo 9 >many/1; touch -d @1000 many/1; sleep 2.1");
    assert_ne!(fingerprint(source.path()).unwrap().unwrap(), before);
    assert_eq!(pass(source.path(), &mut receiver, u64::MAX).unwrap(), 1);
    assert_is_sample(source.path(), copy.path());

    shell(copy.path(), "echo 0 1<>many/2; touch -d @1000 many/2");
    assert_eq!(pass(source.path(), &mut receiver, u64::MAX).unwrap(), 1, "a change of the copy is repaired too");
    assert_is_sample(source.path(), copy.path());
}

#[test]
fn blocks_come_from_the_basis_which_stays_unchanged() {
    let source = sample();
    let [basis, target] = [(); 2].map(|()| tempdir().unwrap());
    copy(source.path(), basis.path()).unwrap();
    shell(basis.path(), "echo outdated 1<>z; rm many/1; mkfifo many/1; echo longer >>many/2");
    let before = listing(basis.path());

    let mut receiver = Receiver::new(target.path().into()).with_basis(basis.path().into());
    pass(source.path(), &mut receiver, 150_000).unwrap();
    assert_is_sample(source.path(), target.path());
    assert_eq!(listing(basis.path()), before);
}

#[test]
fn hostile_entries_cannot_leave_the_destination() {
    let outside = tempdir().unwrap();
    shell(outside.path(), "mkdir copy; echo secret >file");
    let copy = outside.path().join("copy");
    let owner = fs::metadata(outside.path()).unwrap();
    let entry = |path: &str, kind| Entry {
        path: path.into(),
        kind,
        mode: 0o777,
        uid: owner.uid(),
        gid: owner.gid(),
        mtime: (1, 0),
        xattrs: Vec::new(),
    };

    let state = || shell(outside.path(), "stat -c '%a %h %s %y' . file; ls");
    let before = state();
    let attacks = [
        entry("..", Kind::Directory),
        entry("../file", Kind::File(0)),
        entry("link/file", Kind::File(0)),
        entry("x", Kind::HardLink("../file".into())),
        entry("x", Kind::HardLink("link/file".into())),
        entry("", Kind::Symlink("..".into())),
    ];

    for attack in attacks {
        let mut sent = Vec::new();
        let mut tar = TarWriter::new(Vec::new());
        let mut sender = Connection::new(Halves(io::empty(), &mut sent));
        sender.put_item(&[]).unwrap();
        for entry in [&entry("", Kind::Directory), &entry("link", Kind::Symlink("..".into())), &attack] {
            sender.put_entry(entry, None).and_then(|()| tar.entry(entry)).unwrap();
        }

        (0..5).try_for_each(|_| sender.put_end()).and_then(|()| sender.flush()).unwrap();
        let received = Receiver::new(copy.clone()).receive(&mut Connection::new(Halves(&sent[..], io::sink())));
        assert!(received.is_err(), "{attack:?}");
        assert!(import(&tar.finish().unwrap()[..], &copy).is_err(), "{attack:?}");
        assert_eq!(state(), before, "{attack:?}");
    }
}

/// Returns a shell command that changes a small tree, or fails.
fn change() -> impl Strategy<Value = String> {
    const COMMANDS: &[&str] = &[
        "echo $$ >>A",
        "echo B >A",
        "rm -r A",
        "mkdir -p A",
        "mv -T A B",
        "ln -fPT A B",
        "ln -sT none A",
        "cp -p A t && mv -T t A",
        "truncate -s 0 A && truncate -s 300k A",
        "chmod 700 A",
    ];

    (prop::sample::select(COMMANDS), "[abc]|a/[ab]", "[abc]|a/[ab]")
        .prop_map(|(command, a, b)| command.replace('A', &a).replace('B', &b))
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]

    #[test]
    fn one_pass_reproduces_any_changes(rounds in prop::collection::vec(prop::collection::vec(change(), 6), 4)) {
        let (source, copy) = (tempdir().unwrap(), tempdir().unwrap());
        shell(source.path(), "mkdir a; echo 1 >b; ln b c; ln b a/a");
        let mut receiver = Receiver::new(copy.path().into());
        let local = tempdir().unwrap();
        let mut shadow_copy = ShadowCopy::new(local.path().into());
        for changes in [Vec::new()].into_iter().chain(rounds) {
            shell(source.path(), &format!("set +e\n{}\ntrue", changes.join("\n")));
            pass(source.path(), &mut receiver, u64::MAX).unwrap();
            prop_assert_eq!(listing(copy.path()), listing(source.path()));
            shadow_copy.update(source.path(), Writers::Running, &mut |_| true).unwrap();
            prop_assert_eq!(listing(local.path()), listing(copy.path()));
            prop_assert_eq!(pass(source.path(), &mut receiver, u64::MAX).unwrap(), 0);
        }
    }
}

#[test]
fn copy_that_leaves_the_disk_full_is_not_accepted() {
    let source = tempdir().unwrap();
    let target = tempdir().unwrap();
    fs::write(source.path().join("file"), vec![1; 512 << 10]).unwrap();
    rustix::mount::mount("tmpfs", target.path(), "tmpfs", rustix::mount::MountFlags::empty(), c"size=512k").unwrap();

    let mut receiver = Receiver::new(target.path().into());
    let copied = pass(source.path(), &mut receiver, u64::MAX).and_then(|_| receiver.flush());
    rustix::mount::unmount(target.path(), rustix::mount::UnmountFlags::DETACH).unwrap();
    assert!(copied.unwrap_err().is_disk_full());
}
