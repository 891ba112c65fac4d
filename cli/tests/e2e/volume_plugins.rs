//! Tests of volume plugins, with a fake one and with rclone.

use std::fs;
use std::path::Path;
use std::process::Child;

use crate::support::Node;

/// A process that is killed when the test ends.
struct Process(Child);

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Starts a node that looks for plugins in `dir`, where other tests do not see them.
fn start_node(dir: &Path) -> Node {
    let mut node = Node::prepare(&[]);
    node.add_env("ORCA_PLUGIN_PATH", dir.to_str().unwrap());
    node.start_daemon();
    node.with_busybox()
}

fn start_fake(node: &Node, dir: &Path, transport: &str) -> Process {
    let args = ["-c", include_str!("volume_plugin.py"), transport];
    let plugin = Process(node.host_command("python3").args(args).current_dir(dir).spawn().unwrap());
    node.wait_for("the plugin listens", || fs::remove_file(dir.join("ready")).is_ok());
    plugin
}

fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

fn count(dir: &Path) -> usize {
    fs::read_dir(dir).unwrap().count()
}

#[test]
fn plugin_volumes_are_created_found_and_removed_over_tls() {
    let dir = tempfile::tempdir().unwrap();
    let volumes = dir.path().join("volumes");
    let node = start_node(dir.path());
    let ok = |line: &str| node.ok(&words(line));
    let fails = |line: &str| node.fails(1, &words(line));
    assert!(fails("volume create -d fake data").contains("/run/docker/plugins"));

    let _plugin = start_fake(&node, dir.path(), "tls");
    assert!(fails("volume create -d fake -o bad=1 data").contains("unknown option"));
    ok("volume create -d fake -o size=1 data");
    assert_eq!(ok("run --rm -v data:/d busybox cat /d/options"), r#"{"size": "1"}"#);
    node.wait_for("inspect shows the status", || ok("volume inspect data").contains("gold"));
    assert_eq!(ok("volume ls --format {{.Driver}},{{.Scope}}"), "fake,global\n");
    assert!(fails("volume snapshot create data first").contains("driver fake"));

    ok("run --rm --volume-driver fake -v /d busybox cat /d/options");
    node.wait_for("the anonymous volume is removed", || count(&volumes) == 1);
    ok("volume create plain");
    assert!(fails("volume create -d fake plain").contains("driver local"));

    // Another node creates a volume.
    fs::create_dir(volumes.join("shared")).unwrap();
    node.wait_for("the volume is listed", || ok("volume ls -q").contains("shared"));
    ok("run --rm -v shared:/d busybox touch /d/file");
    ok("volume prune -af");
    assert!(volumes.join("shared/file").exists());

    // The plugin forgets it. Once the node has its options, that needs no operator.
    let read_options = "run --rm -v shared:/d busybox cat /d/options";
    fs::remove_dir_all(volumes.join("shared")).unwrap();
    assert!(String::from_utf8_lossy(&node.orca(&words(read_options)).stderr).contains("orca volume create -d fake"));
    assert!(fails("volume create -d fake -o bad=1 shared").contains("unknown option"));
    ok("volume create -d fake -o size=2 shared");
    ok("volume create -d fake -o size=3 shared");
    fs::remove_dir_all(volumes.join("shared")).unwrap();
    assert_eq!(ok(read_options), r#"{"size": "2"}"#);
    node.wait_for("the containers are removed", || ok("ps -aq").is_empty());

    // Another node removes it.
    fs::remove_dir_all(volumes.join("data")).unwrap();
    ok("volume rm data shared");
    assert_eq!(count(&volumes), 0);
}

#[test]
fn hung_or_late_plugin_blocks_only_its_volumes_and_mounts_stay_balanced() {
    let dir = tempfile::tempdir().unwrap();
    let mounts = || count(&dir.path().join("mounts"));
    let mut node = start_node(dir.path());
    let plugin = start_fake(&node, dir.path(), "unix");
    node.ok(&words("run -d --name db --restart always --mount src=data,dst=/d,volume-driver=fake busybox sleep 1000"));

    // The daemon crashes before it learns the result of a mount.
    fs::write(dir.path().join("hang"), "").unwrap();
    let copy = Process(node.orca_command(&words("create -v data:/bin busybox true")).spawn().unwrap());
    node.wait_for("the plugin has mounted the volume again", || mounts() == 2);
    node.ok(&words("run --rm -v plain:/d busybox true"));
    assert_eq!(node.ok(&words("volume ls -q")), "data\nplain\n");
    drop(copy);
    node.kill_daemon();
    node.start_daemon();
    node.wait_for("only the running container has a mount", || mounts() == 1);

    // As after a reboot, the container must start before the plugin is there.
    let pid = node.ok(&words("inspect -f {{.State.Pid}} db"));
    node.kill_daemon();
    drop(plugin);
    node.in_host(&["kill", "-9", pid.trim()]);
    node.start_daemon();
    node.wait_for("the start fails", || node.ok(&words("inspect -f {{.State.Error}} db")).contains("driver fake"));

    fs::remove_file(dir.path().join("hang")).unwrap();
    let _plugin = start_fake(&node, dir.path(), "unix");
    node.wait_for("the container runs", || node.orca(&words("exec db cat /d/options")).status.success());
    assert_eq!(mounts(), 1);

    node.ok(&words("rm -f db"));
    node.wait_for("the volume is unmounted", || mounts() == 0);
    drop(node);
    assert!(dir.path().join("volumes/data").exists(), "a reset keeps the data of plugins");
}

mod rclone {
    use super::*;

    #[test]
    fn compose_project_writes_to_a_remote_and_survives_a_crash_of_the_plugin() {
        let dir = tempfile::tempdir().unwrap();
        let root = dir.path().display();
        fs::create_dir(dir.path().join("remote")).unwrap();
        fs::create_dir(dir.path().join("media")).unwrap();
        let mut node = start_node(dir.path());
        let serve =
            format!("serve docker --base-dir {root}/mounts --cache-dir {root}/cache --socket-addr {root}/rclone.sock");
        let start = |node: &Node| Process(node.host_command("rclone").args(words(&serve)).spawn().unwrap());
        let plugin = start(&node);
        node.wait_for("info lists the plugin", || node.ok(&words("info -f {{.Plugins.Volume}}")).contains("rclone"));

        node.ok(&words(&format!("volume create -d rclone -o remote={root}/media media")));
        node.kill_daemon();
        node.start_daemon();

        let project = format!(
            "name: shop\n\
             services: {{app: {{image: busybox, command: sleep 1000, init: true, volumes: ['data:/d', 'media:/m']}}}}\n\
             volumes: {{media: {{external: true}}, data: {{driver: rclone, driver_opts: {{remote: {root}/remote}}}}}}"
        );
        node.file("compose.yml", &project);
        node.ok(&words("up -d"));
        node.ok(&["exec", "shop-app-1", "sh", "-c", "echo hello >/d/file && echo hello >/m/file"]);
        node.ok(&words(&format!("cp shop-app-1:/d/file {root}/copy")));
        assert_eq!(fs::read_to_string(dir.path().join("copy")).unwrap(), "hello\n");

        let can_read = || node.orca(&words("exec shop-app-1 cat /d/file /m/file")).status.success();
        drop(plugin);
        node.wait_for("why names the driver", || {
            node.ok(&words("why shop-app")).contains("driver rclone does not respond")
        });
        assert!(!can_read());

        fs::remove_file(dir.path().join("rclone.sock")).unwrap();
        let _plugin = start(&node);
        node.wait_for("the container has a new mount", can_read);
        node.ok(&words("down -v"));

        // A node has crashed during its first copy.
        let media = dir.path().join("media");
        node.ok(&[
            "run",
            "--name",
            "seed",
            "busybox",
            "sh",
            "-c",
            "mkdir -p /s/sub && echo whole >/s/sub/a && echo >/s/b",
        ]);
        node.ok(&words("commit seed seeded"));
        node.ok(&words("volume rm media"));
        fs::remove_file(media.join("file")).unwrap();
        fs::create_dir_all(media.join(".orca-copies/1/files/sub")).unwrap();
        fs::write(media.join(".orca-copies/1/pending"), "\n").unwrap();
        fs::write(media.join(".orca-copies/1/files/sub/a"), "wh").unwrap();

        node.ok(&words(&format!("volume create -d rclone -o remote={root}/media site")));
        assert_eq!(node.ok(&words("run --name reader -v site:/s seeded cat /s/sub/a")), "whole\n");
        assert_eq!(count(&media), 2);
        node.ok(&words("rm reader"));
        node.ok(&words("volume rm site"));

        assert_eq!(fs::read_to_string(dir.path().join("remote/file")).unwrap(), "hello\n");
        node.wait_for("rclone has removed the volume", || node.ok(&words("volume ls -q")).is_empty());
    }
}
