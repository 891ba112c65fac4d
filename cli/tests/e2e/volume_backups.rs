//! Tests snapshots, exports and imports of volumes.

use crate::cluster::{start, with_busybox};
use crate::cluster_volumes::{volumes, wait_for_starts};
use crate::volume_moves::{fails, files, ok, on_disk, with_database};

#[test]
fn volume_of_a_worker_is_backed_up_and_restored_from_a_manager() {
    let cluster = with_database(start(2));
    let dir = tempfile::tempdir().unwrap();
    let first = cluster.host(1);
    let before = files(&cluster);
    let archive = dir.path().join("data.tar");
    ok(first, "volume snapshot create data good");
    fails(first, "volume snapshot create data good", "already exists");
    fails(first, "volume snapshot create data ../x", "not a valid snapshot name");
    ok(first, &format!("volume export data -o {}", archive.display()));
    let import = format!("volume import data {}", archive.display());

    for restore in ["volume snapshot restore data good", &import] {
        ok(first, "exec db.1 rm -r /d/files");
        fails(first, restore, "in use by running container db.1");
        ok(first, "service scale db=0");
        cluster.wait_for("the task has stopped", || ok(cluster.host(2), "ps -q").is_empty());
        ok(first, restore);
        ok(first, "service scale db=1");
        wait_for_starts(&cluster, "db.1", 2);
        assert_eq!(files(&cluster), before);
    }
    ok(first, "volume snapshot rm data good");
    let kept = ok(first, "volume snapshot ls -q data");
    assert!(kept.starts_with("before-restore-2"), "{kept}");
    assert!(kept.contains("\nbefore-import-2"), "{kept}");

    let import = format!("volume import copy {}", archive.display());
    ok(first, &import);
    assert!(volumes(first).contains("copy host1 available"), "the managers know it when the command returns");
    let mut bytes = std::fs::read(&archive).unwrap();
    bytes[1_000_000] ^= 1;
    std::fs::write(&archive, bytes).unwrap();
    fails(first, &import, "checksum does not match");
    assert!(before.contains(&ok(first, "run --rm -v copy:/d -w /d/files busybox md5sum big")));
    assert_eq!(on_disk(first), "copy\n");
}

#[test]
fn snapshot_of_a_running_writer_is_consistent() {
    let cluster = start(1);
    with_busybox(&cluster);
    let host = cluster.host(1);

    // The files are copied in name order, so without a pause `z` would get ahead of `a`.
    let writer = "cd /d; head -c 30000000 /dev/zero >m; while :; do echo >>a; echo >>z; done";
    host.ok(&["run", "-d", "--name", "writer", "-v", "data:/d", "busybox", "sh", "-c", writer]);
    let size = |path: &str| std::fs::metadata(host.data_dir().join("volumes/data").join(path)).map_or(0, |it| it.len());
    cluster.wait_for("the container writes", || size("_data/z") > 0);
    ok(host, "volume snapshot create data one");

    let a = size("snapshots/one/_data/a");
    let z = size("snapshots/one/_data/z");
    assert!(z > 0, "{a} {z}");
    assert!((z..=z + 1).contains(&a), "{a} {z}");

    cluster.wait_for("the container continues", || size("_data/z") > a);
    ok(host, "rm -f writer");
}
