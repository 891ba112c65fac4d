//! Captures of volumes that a real container writes to.

use std::time::Duration;

use agent::Agent;
use agent::volumes::capture::{Request, VolumeHooks};
use model::{BackupHooks, Mount, MountSource};
use volume::shadow_copies::Purpose;

use super::{request, wait_until};

fn backup(before: &str, after: &str) -> Request {
    let hooks = |volume: &str| VolumeHooks {
        volume: volume.into(),
        commands: BackupHooks { before: before.into(), after: after.into(), ..BackupHooks::default() },
        ..VolumeHooks::default()
    };
    Request {
        volumes: vec!["second".into(), "first".into()],
        purpose: Purpose::Backup,
        max_pause: Duration::from_secs(600),
        hooks: vec![hooks("first"), hooks("second")],
        live: Default::default(),
        exclusions: Default::default(),
        unneeded: Default::default(),
        keep_for: Duration::ZERO,
    }
}

pub async fn capture_is_one_moment_and_always_runs_the_after_hook(agent: &Agent) {
    let node = agent.node();
    let mut writer = request("while :; do echo >>/first/n; echo >>/second/n; done");
    writer.spec.labels.insert(model::compose_label::SERVICE.into(), "db".into());
    for name in ["first", "second"] {
        let source =
            MountSource::Volume { name: Some(name.into()), no_copy: false, subpath: None, spec: Default::default() };
        writer.spec.mounts.push(Mount { target: format!("/{name}"), read_only: false, source });
    }

    let id = node.containers.create(writer).await.unwrap().id;
    node.containers.start(id).await.unwrap();
    let exists = |name: &str| node.volumes.mountpoint("second").join(name).exists();
    wait_until("the container writes", || exists("n")).await;

    // Both volumes have this hook, which would fail if it ran twice.
    let capture = node.captures.capture(backup("mkdir /second/dump", "touch /second/done")).await.unwrap();
    let size = |volume: &str| capture.directories[volume].join("n").metadata().unwrap().len();
    assert!((size("second")..=size("second") + 1).contains(&size("first")));
    assert!(capture.directories["second"].join("dump").exists());
    assert!(!capture.directories["second"].join("done").exists());
    assert!(exists("done"));
    assert!(!capture.had_no_writer);
    drop(capture);

    let hurried = Request { max_pause: Duration::from_nanos(1), ..backup("", "touch /second/late") };
    let failing = backup("exit 3", "touch /second/failed");
    for (request, text, file) in [(hurried, "max_pause", "late"), (failing, "status 3", "failed")] {
        let error = node.captures.capture(request).await.err().unwrap().to_string();
        assert!(error.contains(text), "{error}");
        assert!(exists(file));
    }

    for (owner, confined_stack) in [(Some("other".to_owned()), None), (None, Some("other".to_owned()))] {
        let mut foreign = backup("touch /second/foreign", "");
        foreign.hooks[0].owner = owner;
        foreign.hooks[0].confined_stack = confined_stack;
        assert!(node.captures.capture(foreign).await.is_err());
        assert!(!exists("foreign"));
    }

    let slow = backup("touch /second/started; sleep 1000", "touch /second/cancelled");
    tokio::select! {
        _ = node.captures.capture(slow) => panic!("the capture did not wait for its hook"),
        () = wait_until("the hook starts", || exists("started")) => {}
    }
    wait_until("the after hook runs", || exists("cancelled")).await;

    node.containers.remove(id, true, false).await.unwrap();
    let error = node.captures.capture(backup("true", "")).await.err().unwrap().to_string();
    assert!(error.contains("no running container can run the backup hooks"), "{error}");
    assert!(node.captures.capture(backup("", "false")).await.unwrap().had_no_writer);

    for name in ["first", "second"] {
        node.containers.remove_volume(name, false).await.unwrap();
    }
}
