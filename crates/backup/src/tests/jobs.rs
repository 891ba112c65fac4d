use std::convert::identity;
use std::fs;
use std::ops::Range;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use api::store::{StoreRequest, StoreResponse};
use bytes::Bytes;
use futures::StreamExt;
use image_io::archive::Kind;
use rustix::fs::inotify;
use volume::exact::{ShadowCopy, Walk, Writers};

use super::noise;
use crate::id::Id;
use crate::job::*;
use crate::layout::FileKind;
use crate::repository::documents::SnapshotFile;
use crate::repository::index::{self, Index};
use crate::repository::pack::{self, BlobKind, Packer};
use crate::repository::tree::{Node, TreeBuilder};
use crate::repository::{Files, Repository};
use crate::{Access, Confined, Directory, Entry, Error, ErrorKind, SharedStore, Store, child, link, remote};

async fn run<J: Job>(job: J, store: &SharedStore) -> Result<J::Output, Error> {
    let (near, far) = tokio::net::UnixStream::pair().unwrap();
    let (requests, responses) = link::open::<StoreRequest, StoreResponse>(far);
    tokio::spawn(child::work(remote::connect(requests, identity, responses), |_| Ok(())));

    let result = crate::run::supervise(job.into(), store.clone(), near, &mut |_| {}).await?;
    link::from_json::<Result<J::Output, Error>>(&result.unwrap())?
}

fn password() -> Password {
    Password("random".into())
}

fn init() -> Init {
    Init { operator_password: Password("operator".into()), password: password() }
}

fn ids(snapshots: &[&Saved]) -> Vec<String> {
    snapshots.iter().map(|saved| saved.snapshot.clone()).collect()
}

fn prune(keep: &[&Saved]) -> Prune {
    Prune { password: password(), keep: ids(keep) }
}

fn entries(root: &Path) -> Vec<image_io::archive::Entry> {
    Walk::new(root).unwrap().map(|item| item.unwrap().0).collect()
}

/// A store that refuses all changes after the first few. For the repository, that is the same as a killed job.
struct Failing {
    store: SharedStore,
    changes: AtomicI64,
}

impl Failing {
    fn change(&self) -> Result<(), Error> {
        if self.changes.fetch_sub(1, Ordering::Relaxed) > 0 { Ok(()) } else { Err(Error::failed("killed")) }
    }
}

#[tonic::async_trait]
impl Store for Failing {
    async fn list(&self, directory: &str) -> Result<Vec<Entry>, Error> {
        self.store.list(directory).await
    }

    async fn read(&self, name: &str, range: Option<Range<u64>>) -> Result<Bytes, Error> {
        self.store.read(name, range).await
    }

    async fn write(&self, name: &str, data: Bytes) -> Result<(), Error> {
        self.change()?;
        self.store.write(name, data).await
    }

    async fn delete(&self, name: &str) -> Result<(), Error> {
        self.change()?;
        self.store.delete(name).await
    }
}

/// A directory with `source` and `repository`.
struct Fixture {
    temp: tempfile::TempDir,
    store: SharedStore,
    key_id: String,
}

impl Fixture {
    async fn blank() -> Self {
        let temp = tempfile::tempdir().unwrap();
        fs::create_dir(temp.path().join("source")).unwrap();
        let store = Arc::new(Directory::initialize(temp.path().join(link::REPOSITORY)).await.unwrap());
        Self { temp, store, key_id: String::new() }
    }

    async fn new() -> Self {
        let mut fixture = Self::blank().await;
        fixture.key_id = run(init(), &fixture.store).await.unwrap().key_id;
        fixture
    }

    fn path(&self, name: &str) -> PathBuf {
        self.temp.path().join(name)
    }

    fn write(&self, name: &str, data: &[u8]) {
        fs::write(self.path("source").join(name), data).unwrap();
    }

    fn sh(&self, script: &str) {
        let mut command = Command::new("bash");
        command.args(["-ec", script]).current_dir(self.temp.path());
        command.envs([("RESTIC_REPOSITORY", link::REPOSITORY), ("RESTIC_PASSWORD", "operator")]);
        let output = command.output().unwrap();
        assert!(output.status.success(), "{script}: {output:?}");
    }

    fn check(&self) {
        self.sh("restic --no-cache --no-lock check --read-data");
    }

    fn confined(&self, access: Access) -> SharedStore {
        Arc::new(Confined::new(self.store.clone(), [(String::new(), self.key_id.clone())].into(), access, || true))
    }

    fn failing(&self, changes: i64) -> SharedStore {
        Arc::new(Failing { store: self.store.clone(), changes: changes.into() })
    }

    fn backup_job(&self, parent: Option<&Saved>) -> Backup {
        let parent = parent.map(|saved| saved.snapshot.clone());
        Backup {
            password: password(),
            directory: self.path("source"),
            origin: Origin::Copy,
            exclude: Vec::new(),
            parent,
            quiet: None,
            label: Label::default(),
        }
    }

    async fn backup(&self, parent: Option<&Saved>) -> Saved {
        run(self.backup_job(parent), &self.confined(Access::Append { max_bytes: u64::MAX })).await.unwrap()
    }

    async fn upload_quiet(&self, parent: Option<&Saved>) -> QuietFiles {
        let Backup { password, directory, exclude, parent, .. } = self.backup_job(parent);
        let job = UploadQuiet { password, directory, exclude, parent };
        run(job, &self.confined(Access::Append { max_bytes: u64::MAX })).await.unwrap()
    }

    /// Copies the source to `copy`, without the files of `quiet` that are unchanged. Returns the job that saves both.
    fn copy_the_rest(&self, quiet: QuietFiles) -> Backup {
        self.sh("rm -rf copy; mkdir copy");
        let mut copy = ShadowCopy::new(self.path("copy"));
        copy.skip(Arc::new(quiet.versions.iter().copied().collect()));
        copy.update(&self.path("source"), Writers::Stopped, &mut |_| true).unwrap();

        let quiet = QuietFiles { versions: copy.skipped().versions.clone(), ..quiet };
        Backup { directory: self.path("copy"), quiet: Some(quiet), ..self.backup_job(None) }
    }

    async fn restore(&self, snapshot: &str) -> Result<Restored, Error> {
        self.sh("rm -rf restored; mkdir restored");
        let job = Restore {
            password: password(),
            snapshot: snapshot.to_owned(),
            directory: self.path("restored"),
            paths: Vec::new(),
        };
        run(job, &self.confined(Access::ReadOnly)).await
    }

    async fn assert_restores(&self, saved: &Saved) {
        self.restore(&saved.snapshot).await.unwrap();
        assert_eq!(entries(&self.path("restored")), entries(&self.path("source")));
        self.sh("diff -r --no-dereference -x 'special*' source restored");
    }

    async fn damaged(&self, snapshots: &[&Saved]) -> Vec<String> {
        let job = Verify { password: password(), snapshots: ids(snapshots), read_data: true };
        run(job, &self.store).await.unwrap().damaged.into_iter().map(|damage| damage.snapshot).collect()
    }

    /// Acts as a worker that has the master key.
    async fn forge<T: Send + 'static>(&self, attack: impl FnOnce(&Repository) -> T + Send + 'static) -> T {
        let files = Files::new(Arc::new(Directory::initialize(self.temp.path()).await.unwrap()));
        crate::store::blocking(move || attack(&Repository::open(&files, &password()).unwrap())).await.unwrap()
    }
}

#[tokio::test]
async fn orca_and_restic_restore_every_kind_of_file() {
    let fixture = Fixture::new().await;
    fixture.write("large", &noise(1, 10 << 20));
    fixture.write("a tree's content", b"{\"nodes\":[]}\n");
    fixture.sh(r#"cd source; mkdir -p d/empty; echo a > d/f; ln d/f link; ln -s ../x symlink; touch $'\xff\n"\\' d.e
        mkfifo special-fifo; mknod special-null c 1 3; truncate -s 20M sparse; echo end >> sparse
        chown 12:34 . d/f; chmod 6751 d/f; chmod 1750 .; touch -d '1960-01-01 00:00:00.25' d"#);
    rustix::fs::setxattr(fixture.path("source/d"), "user.a", b"\0b", rustix::fs::XattrFlags::empty()).unwrap();

    fixture.assert_restores(&fixture.backup(None).await).await;
    assert!(fs::metadata(fixture.path("restored/sparse")).unwrap().blocks() < 2048);

    fixture.check();
    fixture.sh("restic --no-cache restore latest -t plain; diff -r --no-dereference -x 'special*' source plain/data");
    assert_eq!(entries(&fixture.path("plain/data")), entries(&fixture.path("source")));
}

#[tokio::test]
async fn original_may_have_files_that_are_shorter_than_their_size() {
    let fixture = Fixture::new().await;
    // These files state a size of one page, like files that shrink while they are read.
    let job = |origin| Backup { directory: "/sys/class/net/lo/statistics".into(), origin, ..fixture.backup_job(None) };
    assert!(run(job(Origin::Copy), &fixture.store).await.unwrap_err().message.contains("shorter"));

    let saved = run(job(Origin::Original), &fixture.store).await.unwrap();
    fixture.restore(&saved.snapshot).await.unwrap();
    assert_eq!(fs::read_to_string(fixture.path("restored/collisions")).unwrap(), "0\n");
    fixture.check();
}

#[tokio::test]
async fn write_through_a_mapping_reaches_the_next_backup_of_an_original() {
    use std::io::{Read, Write};
    use std::process::Stdio;

    let fixture = Fixture::new().await;
    fixture.write("mapped", b"0");
    let script = "import mmap, os\npage = mmap.mmap(os.open('mapped', os.O_RDWR), 1)\n\
                  while byte := os.read(0, 1): page[:] = byte; os.write(1, byte)";
    let mut command = Command::new("python3");
    command.args(["-c", script]).current_dir(fixture.path("source")).stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut writer = command.spawn().unwrap();

    let mut parent = None;
    // The second write finds the page dirty, and changes no timestamp.
    for byte in [b"1", b"2"] {
        writer.stdin.as_mut().unwrap().write_all(byte).unwrap();
        writer.stdout.as_mut().unwrap().read_exact(&mut [0]).unwrap();

        let job = Backup { origin: Origin::Original, ..fixture.backup_job(parent.as_ref()) };
        let saved = run(job, &fixture.store).await.unwrap();
        fixture.assert_restores(&saved).await;
        parent = Some(saved);
    }
    writer.wait().unwrap();
}

/// Waits until the files are old enough for their ctime to show the next change.
async fn settle() {
    tokio::time::sleep(std::time::Duration::from_millis(2100)).await;
}

#[tokio::test]
async fn only_files_that_change_around_a_backup_are_copied() {
    let fixture = Fixture::new().await;
    fixture.sh("cd source; mkdir -p d/e gone moved many; touch many/{100..299}; ln -s a symlink; truncate -s 9M z
        for name in a d/e/quiet d/hidden d/last gone/f linked mode moved/f removed to-link; do echo 1 >$name; done
        ln linked linked2; touch -d @1 d/hidden");
    rustix::fs::setxattr(fixture.path("source/a"), "user.a", b"b", rustix::fs::XattrFlags::empty()).unwrap();
    settle().await;
    let quiet = fixture.upload_quiet(None).await;
    assert_eq!(quiet.versions.len(), 210);

    fixture.sh("cd source; echo 2 >d/hidden; touch -d @1 d/hidden; chmod 600 mode; ln to-link to-link2
        rm -r gone removed many/200; mv moved renamed; echo new >many/150x");
    let saved = run(fixture.copy_the_rest(quiet), &fixture.store).await.unwrap();
    fixture.sh("test \"$(cd copy; find -type f | sort | xargs)\" = \
        './d/hidden ./linked ./linked2 ./many/150x ./mode ./renamed/f ./to-link ./to-link2'");
    assert_eq!(saved.files, 211);
    fixture.assert_restores(&saved).await;
    fixture.check();

    let quiet = fixture.upload_quiet(Some(&saved)).await;
    let second = run(fixture.copy_the_rest(quiet), &fixture.store).await.unwrap();
    run(prune(&[&second]), &fixture.store).await.unwrap();
    fixture.assert_restores(&second).await;
}

#[tokio::test]
async fn backup_fails_if_its_quiet_files_are_lost() {
    let fixture = Fixture::new().await;
    fixture.write("quiet", &noise(1, 100_000));
    settle().await;

    // The larger pack has the data, and the other the trees.
    for order in ["-S", "-Sr"] {
        let job = fixture.copy_the_rest(fixture.upload_quiet(None).await);
        fixture.sh(&format!("rm $(ls {order} repository/data/*/* | head -1)"));
        assert_eq!(run(job, &fixture.store).await.unwrap_err().kind, ErrorKind::Damaged);
        fixture.sh("rm -r repository/data repository/index");
    }
    assert_eq!(run(ListSnapshots { password: password() }, &fixture.store).await.unwrap(), []);
}

#[tokio::test]
async fn settled_files_are_not_opened_again_until_their_content_or_metadata_changes() {
    let fixture = Fixture::new().await;
    fixture.sh("cd source; for name in content linked mode owner same xattr; do echo 1 >$name; done; touch -d @1 *");
    settle().await;
    let job = |parent| Backup { origin: Origin::Original, ..fixture.backup_job(parent) };
    let first = run(job(None), &fixture.store).await.unwrap();

    fixture.sh("cd source; echo 2 >content; touch -d @1 content; ln linked a; chmod 600 mode; chown 1 owner");
    rustix::fs::setxattr(fixture.path("source/xattr"), "user.a", b"b", rustix::fs::XattrFlags::empty()).unwrap();
    let watcher = inotify::init(inotify::CreateFlags::NONBLOCK).unwrap();
    inotify::add_watch(&watcher, fixture.path("source/same"), inotify::WatchFlags::OPEN).unwrap();
    let second = run(job(Some(&first)), &fixture.store).await.unwrap();

    assert_eq!(rustix::io::read(&watcher, &mut [0; 64]), Err(rustix::io::Errno::AGAIN));
    assert_eq!((second.files, second.bytes), (7, 14));
    fixture.assert_restores(&second).await;
}

#[tokio::test]
async fn one_of_two_passwords_opens_the_repository_whenever_a_change_is_killed() {
    let old = init().operator_password;
    let new = Password("new".into());
    let job = Rekey { password: new.clone(), known: vec![old.clone()], former_keys: FormerKeys::Delete };

    for (changes, expected) in [(0, [true, false]), (1, [true, true]), (2, [false, true])] {
        let fixture = Fixture::new().await;
        let opens =
            async |password: &Password| run(ListSnapshots { password: password.clone() }, &fixture.store).await.is_ok();

        assert_eq!(run(job.clone(), &fixture.failing(changes)).await.is_ok(), changes == 2);
        assert_eq!([opens(&old).await, opens(&new).await], expected);

        run(job.clone(), &fixture.store).await.unwrap();
        assert_eq!([opens(&old).await, opens(&new).await, opens(&password()).await], [false, true, true]);
    }
}

#[tokio::test]
async fn hostile_files_do_not_block_a_backup() {
    let fixture = Fixture::new().await;
    fixture.sh(r"cd source; truncate -s 8T special-huge; echo end >> special-huge; ln -s $'\xff' symlink
        long=special$(printf %0200d 0); for i in {1..30}; do mkdir $long; cd $long; done");

    fixture.assert_restores(&fixture.backup(None).await).await;
    fixture.sh("test $(tail -c 4 restored/special-huge) = end");
    fixture.check();
}

#[tokio::test]
async fn large_directories_are_split_into_parts() {
    let fixture = Fixture::new().await;
    fixture.sh("cd source; mkdir -p 5/orca-part-0000000000; touch {1000..1999} 5/{10..99}; echo a > z; ln z 0");
    let first = fixture.backup(None).await;

    fixture.sh("cd source; rm 1500; echo b > 1700");
    let second = fixture.backup(Some(&first)).await;
    run(prune(&[&second]), &fixture.store).await.unwrap();
    fixture.assert_restores(&second).await;

    fixture.check();
    fixture.sh(r"restic --no-cache restore latest -t plain; cmp source/z plain/data/orca-part-*/orca-part-*/z
        diff <(find source -type f -printf '%f %s\n' | sort) <(find plain -type f -printf '%f %s\n' | sort)");
}

#[tokio::test]
async fn files_beyond_a_limit_are_reported_and_block_nothing() {
    let fixture = Fixture::new().await;
    fixture.sh("cd source; truncate -s 10G huge; echo a > kept");
    let saved = fixture.backup(None).await;
    assert!(saved.warning.as_ref().unwrap().contains("huge"));

    fixture.restore(&saved.snapshot).await.unwrap();
    fixture.sh("diff -r -x huge source restored");
}

#[tokio::test]
async fn later_backups_add_only_changes_and_miss_none() {
    let fixture = Fixture::new().await;
    let large = noise(1, 24 << 20);
    fixture.write("large", &large);
    fixture.sh("echo a > source/f; touch -d @1 source/f");

    assert_eq!(run(fixture.backup_job(None), &fixture.failing(2)).await.unwrap_err().message, "killed");
    let first = fixture.backup(None).await;
    assert!(first.added_bytes < 9 << 20, "the packs of the interrupted backup were not used: {first:?}");

    fixture.write("large", &[b"inserted".as_slice(), &large[..]].concat());
    fixture.sh("echo b > source/f; touch -d @1 source/f");
    let second = fixture.backup(Some(&first)).await;
    assert!(second.added_bytes < 20 << 20, "{second:?}");

    fixture.assert_restores(&second).await;
    fixture.check();
}

#[tokio::test]
async fn init_can_be_interrupted_and_repeated() {
    let fixture = Fixture::blank().await;
    for _ in 0..2 {
        assert!(run(init(), &fixture.failing(1)).await.is_err());
    }
    let first = run(init(), &fixture.store).await.unwrap();
    assert_eq!(run(init(), &fixture.failing(0)).await.unwrap(), first);

    let wrong = Init { operator_password: Password("wrong".into()), ..init() };
    assert_eq!(run(wrong, &fixture.store).await.unwrap_err().kind, ErrorKind::WrongPassword);

    run(Init { password: Password("new".into()), ..init() }, &fixture.store).await.unwrap();
    fixture.sh("RESTIC_PASSWORD=new restic --no-cache snapshots");
}

#[tokio::test]
async fn streams_are_saved_whole_or_not_at_all() {
    let fixture = Fixture::new().await;
    let data = noise(1, 3 << 20);
    let label = Label { unix_seconds: 1_700_000_000, hostname: "h".into(), tags: vec!["a=b".into()] };
    let job = |data: Bytes, parent: Option<String>| {
        let data = futures::stream::iter([Ok(data)]).boxed();
        let streams = vec![NamedStream { name: "blob".into(), size: 3 << 20, immutable: true, data }];
        BackupStreams { password: password(), streams, parent, label: label.clone() }
    };

    assert!(run(job(data.slice(1..), None), &fixture.store).await.unwrap_err().message.contains("shorter"));
    let first = run(job(data.clone(), None), &fixture.store).await.unwrap().snapshot;
    let listed = run(ListSnapshots { password: password() }, &fixture.store).await.unwrap();
    assert_eq!(listed, [Snapshot { id: first.clone(), label: label.clone(), files: 1, bytes: 3 << 20 }]);

    // This would fail if the unchanged file were read.
    let snapshot = run(job(Bytes::new(), Some(first)), &fixture.store).await.unwrap().snapshot;
    let listed = run(ListStreams { password: password(), snapshot: snapshot.clone() }, &fixture.store).await.unwrap();
    assert_eq!(listed, [Entry { name: "blob".into(), size: 3 << 20 }]);

    let (output, mut parts) = tokio::sync::mpsc::channel(100);
    run(ReadStream { password: password(), snapshot, name: "blob".into(), output }, &fixture.store).await.unwrap();
    let read: Bytes = std::iter::from_fn(|| parts.try_recv().ok()).flatten().collect();
    assert!(read == data);
}

#[tokio::test]
async fn dump_is_deduplicated_and_may_be_idle_but_not_cut_short() {
    let fixture = Fixture::new().await;
    let data = noise(1, 12 << 20);
    let job = |parts: Vec<std::io::Result<Bytes>>| {
        let slowly = futures::stream::iter(parts).then(|part| async {
            tokio::time::sleep(std::time::Duration::from_millis(200)).await;
            part
        });
        BackupDump { password: password(), label: Label::default(), data: slowly.boxed() }
    };

    let cut = job(vec![Ok(data.slice(..100)), Err(std::io::Error::other("killed"))]);
    assert!(run(cut, &fixture.store).await.unwrap_err().message.contains("killed"));
    assert_eq!(run(ListSnapshots { password: password() }, &fixture.store).await.unwrap(), []);

    run(job(vec![Ok(data.clone())]), &fixture.store).await.unwrap();
    let shifted = run(job(vec![Ok("new row".into()), Ok(data.clone())]), &fixture.store).await.unwrap();
    assert_eq!(shifted.bytes, (12 << 20) + 7);
    assert!(shifted.added_bytes < 9 << 20);
    fixture.check();

    let (output, mut parts) = tokio::sync::mpsc::channel::<Bytes>(1);
    let read_slowly = async {
        let mut all = parts.recv().await.unwrap().to_vec();
        tokio::time::sleep(std::time::Duration::from_millis(200)).await;
        while let Some(part) = parts.recv().await {
            all.extend_from_slice(&part);
        }
        all
    };
    let job = ReadDump { password: password(), snapshot: shifted.snapshot, output };
    let (ended, read) = tokio::join!(run(job, &fixture.store), read_slowly);
    ended.unwrap();
    assert!(read[7..] == data);
}

#[tokio::test]
async fn the_backup_after_a_verification_repairs_a_corrupt_pack() {
    let fixture = Fixture::new().await;
    let empty = fixture.backup(None).await;
    fixture.write("f", &noise(1, 100_000));
    let first = fixture.backup(None).await;

    let largest = fixture.store.list("data").await.unwrap().into_iter().max_by_key(|pack| pack.size).unwrap();
    let file = fs::File::options().write(true).open(fixture.path(link::REPOSITORY).join(largest.name)).unwrap();
    file.write_all_at(b"corruption", 1000).unwrap();

    assert_eq!(fixture.restore(&first.snapshot).await.unwrap_err().kind, ErrorKind::Damaged);
    assert_eq!(fixture.damaged(&[&empty, &first]).await, ids(&[&first]));
    assert_eq!(run(prune(&[&first]), &fixture.store).await.unwrap_err().kind, ErrorKind::Damaged);

    let second = fixture.backup(Some(&first)).await;
    fixture.assert_restores(&first).await;
    assert!(run(prune(&[&empty, &second]), &fixture.store).await.unwrap().damaged.is_empty());
    assert!(fixture.store.list("damaged").await.unwrap().is_empty());
    fixture.check();
}

fn repair() -> Repair {
    Repair { passwords: init(), is_thorough: true }
}

#[tokio::test]
async fn restic_reads_a_repository_whose_config_key_and_index_were_repaired() {
    let mut fixture = Fixture::new().await;
    fixture.write("f", b"genuine");
    let saved = fixture.backup(None).await;

    for damage in [
        r#"rm config index/* $(grep -l '"operator"' keys/*)"#,
        r#"echo x | tee config index/* $(grep -l '"orca"' keys/*)"#,
    ] {
        fixture.sh(&format!("cd repository; {damage}"));
        let repaired = run(repair(), &fixture.store).await.unwrap().unwrap();
        assert_eq!(repaired.parts, ["the config", "the key files", "the index"], "{damage}");

        fixture.key_id = repaired.key_id;
        fixture.assert_restores(&saved).await;
        fixture.check();
    }
    assert!(run(repair(), &fixture.failing(0)).await.unwrap().unwrap().parts.is_empty());
}

#[tokio::test]
async fn only_a_repository_without_keys_is_replaced_and_its_data_stays_until_it_expires() {
    let mut fixture = Fixture::new().await;
    fixture.write("f", b"genuine");
    let old = fixture.backup(None).await;

    let passwords = Init { operator_password: Password("a".into()), password: Password("b".into()) };
    let refusal = run(Repair { passwords, ..repair() }, &fixture.store).await.unwrap_err();
    assert_eq!(refusal.kind, ErrorKind::WrongPassword);

    fixture.sh("echo x | tee repository/keys/*");
    assert_eq!(run(repair(), &fixture.failing(0)).await.unwrap(), None);
    assert!(run(Abandon, &fixture.failing(2)).await.is_err());
    run(Abandon, &fixture.store).await.unwrap();
    fixture.key_id = run(init(), &fixture.store).await.unwrap().key_id;
    let new = fixture.backup(Some(&old)).await;
    fixture.sh("restic --no-cache --no-lock dump latest /data/f | cmp - source/f");

    run(prune(&[&old, &new]), &fixture.store).await.unwrap();
    assert_eq!(fixture.store.list("data").await.unwrap().len(), 4);
    assert!(fixture.path(&format!("repository/lost/snapshots-{}", old.snapshot)).exists());

    run(prune(&[&new]), &fixture.store).await.unwrap();
    assert_eq!(fixture.store.list("data").await.unwrap().len(), 2);
    assert!(fixture.store.list("lost").await.unwrap().is_empty());
}

#[tokio::test]
async fn prune_can_be_killed_at_every_step() {
    let fixture = Fixture::new().await;
    fixture.write("dropped", &noise(1, 300_000));
    fixture.write("kept", &noise(2, 100_000));
    fixture.backup(None).await;
    fixture.sh("rm source/dropped");
    let kept = fixture.backup(None).await;
    fixture.sh("cp -a repository before");

    for changes in 0..20 {
        fixture.sh("rm -r repository; cp -a before repository");
        if run(prune(&[&kept]), &fixture.failing(changes)).await.is_ok() {
            return fixture.check();
        }

        fixture.assert_restores(&kept).await;
        assert!(run(prune(&[&kept]), &fixture.store).await.unwrap().stored_bytes < 110_000);
        fixture.assert_restores(&kept).await;
    }
    panic!("no prune has succeeded");
}

/// Adds false copies of all blobs, false descriptions of all packs, and unreadable files.
fn poison(repository: &Repository) {
    let mut packs = Index::load(repository).unwrap().packs;
    let packer = Packer::new(repository);
    for blob in packs.iter_mut().flat_map(|pack| &mut pack.blobs) {
        // Packs are tried in the order of their random IDs.
        for _ in 0..8 {
            packer.add(pack::seal(&repository.key, vec![(blob.name(), b"forged".to_vec())]).unwrap()).unwrap();
            packer.flush().unwrap();
        }
        blob.id = Id::of(b"unused");
    }

    packs.extend(packer.into_written());
    index::save(repository, &packs).unwrap();
    for kind in [FileKind::Index, FileKind::Snapshot, FileKind::Pack] {
        repository.files.save(kind, b"garbage".to_vec()).unwrap();
    }
}

#[tokio::test]
async fn forged_files_neither_damage_a_backup_nor_block_pruning() {
    let fixture = Fixture::new().await;
    fixture.write("f", b"genuine");
    let saved = fixture.backup(None).await;

    fixture.forge(poison).await;
    fixture.assert_restores(&saved).await;

    run(prune(&[&saved]), &fixture.store).await.unwrap();
    fixture.assert_restores(&saved).await;
    assert_eq!(fixture.store.list("data").await.unwrap().len(), 2);
    fixture.check();
}

fn forge_tree(repository: &Repository, nodes: &[Node]) -> Id {
    let mut tree = TreeBuilder::default();
    for node in nodes {
        tree.push(&link::to_json(node).unwrap());
    }
    let json = tree.finish();
    let id = Id::of(&json);

    let packer = Packer::new(repository);
    packer.add(pack::seal(&repository.key, vec![((BlobKind::Tree, id), json)]).unwrap()).unwrap();
    packer.flush().unwrap();
    id
}

fn forge_directory(repository: &Repository, name: &str, nodes: &[Node]) -> Node {
    let mut node = Node::synthetic(name, Kind::Directory, 0o700);
    node.subtree = Some(forge_tree(repository, nodes));
    node
}

fn forge_snapshot(repository: &Repository, nodes: &[Node]) -> String {
    let tree = forge_tree(repository, &[forge_directory(repository, ROOT, nodes)]);
    repository.save(FileKind::Snapshot, &SnapshotFile::new(tree, jiff::Timestamp::now())).unwrap().to_string()
}

#[tokio::test]
async fn forged_parts_cannot_repeat() {
    let fixture = Fixture::new().await;
    for nodes in [vec![], vec![Node::synthetic("f", Kind::File(0), 0o600)]] {
        let repeat = move |repository: &Repository| {
            let tree = forge_tree(repository, &nodes);
            forge_snapshot(repository, &[Node::part(0, tree), Node::part(1, tree)])
        };
        let job = ListStreams { password: password(), snapshot: fixture.forge(repeat).await };
        assert!(run(job, &fixture.store).await.unwrap_err().message.contains("malformed"));
    }
}

/// Saves a snapshot with a symlink `a` to the parent directory, and a directory with this name that contains `escaped`.
fn forge_escape(repository: &Repository, name: &str) -> String {
    let directory = forge_directory(repository, name, &[Node::synthetic("escaped", Kind::File(0), 0o700)]);
    forge_snapshot(repository, &[Node::synthetic("a", Kind::Symlink(b"..".to_vec()), 0o700), directory])
}

#[tokio::test]
async fn forged_snapshot_cannot_leave_the_directory() {
    let fixture = Fixture::new().await;
    for name in ["harmless", "a", "..", "a/escaped", "../escaped"] {
        let snapshot = fixture.forge(move |repository| forge_escape(repository, name)).await;
        assert_eq!(fixture.restore(&snapshot).await.is_ok(), name == "harmless", "{name}");
        assert!(!fixture.path("escaped").exists(), "{name}");
    }
}
