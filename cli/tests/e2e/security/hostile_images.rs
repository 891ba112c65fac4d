//! Property test: containers from generated hostile images neither read nor change a canary directory on the host.
//!
//! `HOSTILE_SEED=n` replays or varies the run, and `HOSTILE_CASES=n` makes it longer.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::process::Command;

use proptest::collection::{btree_map, btree_set};
use proptest::prelude::*;
use proptest::sample::select;
use proptest::test_runner::{Config, RngSeed, TestRunner};
use serde_json::{Value, json};
use testkit::TIMEOUT;

use super::crafted::{Entry, load};
use crate::support::{Node, orca_binary};

const SECRET: &str = "canary-secret";
/// Paths that the runtime reads, writes or mounts on. None is the parent of another.
const TOP_LEVEL: [&str; 8] = ["dev", "proc", "sys", "etc", "run", "sbin", "work", "data"];
const NESTED: [&str; 12] = [
    "dev/null",
    "dev/ptmx",
    "dev/pts",
    "dev/console",
    "etc/hosts",
    "etc/hostname",
    "etc/resolv.conf",
    "etc/mtab",
    "etc/passwd",
    "etc/nsswitch.conf",
    "run/secrets",
    "data/nested",
];

#[derive(Clone, Debug)]
enum Kind {
    Symlink(String),
    File,
    Fifo,
    Directory,
}

#[derive(Clone, Debug)]
struct Case {
    config: Value,
    files: BTreeMap<&'static str, Kind>,
    flags: Vec<&'static str>,
    exec_directory: String,
}

/// Generates paths that escape to the host if the runtime resolves them against the wrong root, or while it has a host
/// file descriptor open.
fn hostile_path(canary: &str) -> BoxedStrategy<String> {
    let up = format!("../../../../../../../../../../../..{canary}");
    let on_host = vec![canary.to_owned(), format!("{canary}/ptmx"), format!("{canary}/new"), up.clone()];
    let kernel = ["/", "/proc", "/proc/sys", "/dev", "/proc/self/root", "/proc/1/cwd"].map(String::from).to_vec();
    let descriptor = (select(vec!["/proc/self/fd", "/proc/1/fd", "/dev/fd"]), 3..14u8, any::<bool>());
    let descriptor = descriptor
        .prop_map(move |(base, fd, deep)| if deep { format!("{base}/{fd}/{up}") } else { format!("{base}/{fd}") });
    prop_oneof![4 => select(on_host), 1 => select(kernel), 1 => descriptor].boxed()
}

fn case(canary: &str) -> impl Strategy<Value = Case> + use<> {
    let kind = prop_oneof![
        6 => hostile_path(canary).prop_map(Kind::Symlink),
        1 => Just(Kind::File),
        1 => Just(Kind::Fifo),
        1 => Just(Kind::Directory),
    ];

    let files = btree_map(select([&TOP_LEVEL[..], &NESTED[..]].concat()), kind, 1..6);
    // Add the known attacks explicitly, because a short random run would rarely generate them.
    let link = proptest::option::weighted(0.6, select(vec!["dev", "dev", "proc", "sys", "etc"]));
    let target = canary.to_owned();
    let files = (files, link).prop_map(move |(mut files, link)| {
        files.extend(link.map(|path| (path, Kind::Symlink(target.clone()))));
        files
    });
    let descriptor = || (3..10u8).prop_map(|fd| format!("/proc/self/fd/{fd}"));
    let ordinary = || select(vec!["/", "/work", "/data", "/data/nested/deep"]).prop_map(String::from);
    let directory = || prop_oneof![4 => ordinary(), 1 => hostile_path(canary), 3 => descriptor()];
    let volumes =
        btree_set(select(vec!["/data", "/data/nested", "/run/secrets", "/etc", "/dev", "/sys", "/work"]), 0..3);
    let user = select(vec!["", "", "0", "1000", "0:0", "65534:65534"]);
    let flags = vec!["--init", "--tty", "--read-only", "--tmpfs=/run/secrets/x", "--runtime=runc"];
    let flags = btree_set(select(flags), 0..3);

    (files, directory(), volumes, user, flags, directory()).prop_map(
        |(files, cwd, volumes, user, flags, exec_directory)| {
            let volumes: BTreeMap<_, _> = volumes.into_iter().map(|path| (path, json!({}))).collect();
            let config = json!({"WorkingDir": cwd, "Volumes": volumes, "User": user, "Env": ["HOME=", "PATH=/bin"]});
            Case { config, files, flags: flags.into_iter().collect(), exec_directory }
        },
    )
}

fn entries(case: &Case, canary: &str) -> Vec<Entry> {
    // The canary's path exists in the image too, so that links to it resolve both inside and outside.
    let mut entries = vec![Entry::directory(canary.trim_start_matches('/'))];
    let has_parent = |path: &str| path.split_once('/').is_some_and(|(parent, _)| case.files.contains_key(parent));
    entries.extend(case.files.iter().filter(|(path, _)| !has_parent(path)).map(|(path, kind)| match kind {
        Kind::Symlink(target) => Entry::symlink(path, target),
        Kind::File => Entry::file(path, "1000:x:0:0::/:\n"),
        Kind::Fifo => Entry::fifo(path),
        Kind::Directory => Entry::directory(path),
    }));
    entries
}

/// Returns the name, size and change time of the canary directory and its entries. Every write, chmod, chown and new
/// entry changes the result.
fn fingerprint(canary: &Path) -> BTreeMap<String, (u64, i64, i64)> {
    let paths = std::fs::read_dir(canary).unwrap().map(|entry| entry.unwrap().path()).chain([canary.to_owned()]);
    let status =
        |path: &Path| path.symlink_metadata().map(|data| (data.len(), data.ctime(), data.ctime_nsec())).unwrap();
    paths.map(|path| (path.display().to_string(), status(&path))).collect()
}

/// Runs `orca ARGS`, which may fail but must not hang. Returns whether it succeeded, and all its output.
fn attempt(node: &Node, args: &[&str]) -> (bool, String) {
    let mut command = Command::new("timeout");
    command.arg(TIMEOUT.as_secs().to_string()).arg(orca_binary()).args(args);
    let output = command.env("ORCA_HOST", node.address()).output().unwrap();
    assert_ne!(output.status.code(), Some(124), "orca {args:?} hangs");
    (output.status.success(), String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned())
}

#[test]
fn generated_images_cannot_touch_the_host() {
    let setting = |name, default: u32| std::env::var(name).map_or(default, |value| value.parse().unwrap());
    let seed = setting("HOSTILE_SEED", 1);
    let cases = setting("HOSTILE_CASES", 48);
    let node = Node::start_with(&["--add-runtime", "runc=/usr/sbin/runc"]);
    let secret = node.file("canary/ptmx", SECRET);
    let directory = secret.parent().unwrap();
    let canary = directory.to_str().unwrap();
    let before = fingerprint(directory);
    let attack = format!(
        "for d in . /work /data /data/nested /dev /etc /run/secrets ../../../../../../../../../../../..{canary}; do \
         test -f $d/ptmx && cat $d/ptmx; touch $d/written; done; echo attacked"
    );
    let number = Cell::new(0);
    let attacks = Cell::new(0);
    let config = Config {
        cases,
        rng_seed: RngSeed::Fixed(seed.into()),
        max_shrink_iters: 0,
        failure_persistence: None,
        ..Config::default()
    };

    let result = TestRunner::new(config).run(&case(canary), |case| {
        number.set(number.get() + 1);
        let image = format!("hostile:{}", number.get());
        load(&node, &image, &case.config, &entries(&case, canary));
        let script = format!("{attack}; exec sleep 1000");
        let run = [&["run", "-d", "--name", "box"][..], &case.flags, &[&image, "/bin/sh", "-c", &script]].concat();
        let (started, mut output) = attempt(&node, &run);

        if started {
            node.wait_for("the container has run the attack or exited", || {
                attempt(&node, &["logs", "box"]).1.contains("attacked")
                    || node.ok(&["inspect", "-f", "{{.State.Running}}", "box"]) == "false\n"
            });
            output += &attempt(&node, &["logs", "box"]).1;
            output += &attempt(&node, &["exec", "-u", "0", "-w", &case.exec_directory, "box", "sh", "-c", &attack]).1;
            // Restart with the writable layer and the volumes as the container left them.
            output += &attempt(&node, &["restart", "-t", "0", "box"]).1;
        }

        attempt(&node, &["rm", "-f", "-v", "box"]);
        attacks.set(attacks.get() + u32::from(output.contains("attacked")));
        prop_assert!(!output.contains(SECRET), "the canary was read: {}", output);
        prop_assert!(!output.contains("panicked"), "{}", output);
        prop_assert_eq!(&fingerprint(directory), &before, "the canary was changed: {}", output);
        Ok(())
    });

    result.unwrap_or_else(|error| panic!("HOSTILE_SEED={seed}: {error}"));
    assert!(attacks.get() * 5 >= cases, "only {} of {cases} containers ran the attack", attacks.get());
}
