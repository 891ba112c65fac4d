//! Property tests for the watch rules, and tests of the file watcher on a real filesystem.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use compose_spec::watch::{Action, Trigger};
use model::dockerignore::IgnoreRules;
use proptest::prelude::*;

use super::rules::{self, Context, Rule, initial_plan, plan, topmost};
use super::watcher::FileWatcher;

fn rule(action: Action, ignore: &[&str], include: &[&str]) -> Rule {
    let texts = |list: &[&str]| list.iter().map(|text| (*text).to_owned()).collect();
    let trigger = Trigger {
        service: "web".into(),
        action,
        path: "/p/src".into(),
        target: action.syncs().then(|| "/app/".into()),
        ignore: texts(ignore),
        include: texts(include),
        initial_sync: true,
        exec: None,
    };
    Rule::new(trigger, false, None).unwrap()
}

fn targets(rule: Rule, path: &str) -> Vec<String> {
    let plan = plan(&[rule], &[PathBuf::from(path)]);
    let copies = plan.sync.into_values().flatten();
    copies.map(|(target, _)| String::from_utf8(target).unwrap()).collect()
}

#[test]
fn local_paths_map_to_container_paths() {
    let sync = |ignore: &[&str], include: &[&str]| rule(Action::Sync, ignore, include);
    assert_eq!(targets(sync(&[], &[]), "/p/src/a/b.js"), ["/app/a/b.js"]);
    assert!(targets(sync(&[], &[]), "/p/src").is_empty(), "the watched directory itself must not be synced");
    assert!(targets(sync(&[], &[]), "/p/srcs/a").is_empty());
    assert!(targets(sync(&["node_modules/"], &[]), "/p/src/node_modules/x").is_empty());
    assert_eq!(targets(sync(&["node_modules/", "!node_modules/mine"], &[]), "/p/src/node_modules/mine").len(), 1);
    assert!(targets(sync(&[], &["**/*.js"]), "/p/src/a/b.css").is_empty());
    assert_eq!(targets(sync(&[], &["**/*.js"]), "/p/src/a/b.js"), ["/app/a/b.js"]);

    for never in [".git/HEAD", "a/.git/index", "a/b.js~", ".b.js.swp", "4913", "a/.#b"] {
        assert!(targets(sync(&[], &[]), &format!("/p/src/{never}")).is_empty(), "{never}");
    }

    let mut file = sync(&[], &[]);
    file.is_file = true;
    file.trigger.target = Some("/etc/app.conf".into());
    assert_eq!(targets(file, "/p/src"), ["/etc/app.conf"]);
}

#[test]
fn mounted_file_is_not_copied_onto_itself() {
    let mounted = |at: &str| rule(Action::Sync, &[], &[]).with_binds(vec![("/p/src/data".into(), at.into())]);
    assert!(targets(mounted("/app/data"), "/p/src/data").is_empty());
    assert!(targets(mounted("/app/data"), "/p/src/data/a").is_empty());
    assert_eq!(targets(mounted("/app/data"), "/p/src/a"), ["/app/a"]);
    assert_eq!(targets(mounted("/other"), "/p/src/data/a"), ["/app/data/a"]);
}

#[test]
fn symlinks_are_resolved_in_a_path_that_does_not_exist_yet() {
    let dir = tempfile::tempdir().unwrap();
    let root = dir.path().canonicalize().unwrap();
    fs::create_dir(root.join("release")).unwrap();
    std::os::unix::fs::symlink("release", root.join("current")).unwrap();

    assert_eq!(super::real_path(&root.join("current/later/file")), root.join("release/later/file"));
}

#[test]
fn dockerignore_is_relative_to_build_context() {
    let context = Context { directory: "/p".into(), ignored: IgnoreRules::parse("src/gen\n*.log").unwrap() };
    let with = |path: &str| {
        let mut trigger = rule(Action::Sync, &[], &[]).trigger;
        trigger.path = path.into();
        Rule::new(trigger, false, Some(Arc::new(context.clone()))).unwrap()
    };

    let rule = with("/p/src");
    assert!(!rule.matches(Path::new("/p/src/gen/x")));
    assert!(rule.excludes_dir(Path::new("/p/src/gen")));
    assert!(rule.matches(Path::new("/p/src/a.log")), "the pattern matches only at the context root");
    assert!(!with("/p").matches(Path::new("/p/a.log")));
    assert!(with("/other").matches(Path::new("/other/a.log")));
}

#[test]
fn actions_of_multiple_rules_are_combined() {
    let changed = [PathBuf::from("/p/src/a"), PathBuf::from("/p/src/b")];
    let rules = [
        rule(Action::SyncRestart, &["b"], &[]),
        rule(Action::SyncExec, &[], &[]),
        rule(Action::Rebuild, &[], &["none"]),
        rule(Action::Restart, &[], &["none"]),
    ];

    let found = plan(&rules, &changed);
    assert_eq!(found.sync["web"].len(), 2);
    assert_eq!((found.restarts(), found.exec.len()), (vec!["web".to_owned()], 1));
    assert!(found.rebuild.is_empty());

    let built = plan(&[rule(Action::Rebuild, &[], &[]), rule(Action::Restart, &[], &[])], &changed);
    assert!(built.rebuild.contains("web"), "a rebuilt service needs no restart");
    assert!(built.restarts().is_empty(), "a rebuilt service needs no restart");
    let mut late = rule(Action::Sync, &[], &[]);
    late.trigger.initial_sync = false;
    assert!(initial_plan(&[late], &changed).sync.is_empty());
    assert_eq!(initial_plan(&rules, &changed), plan(&rules[1..2], &changed).without_exec());
}

#[test]
fn only_the_initial_sync_skips_definitions() {
    let files = ["/p/src/Dockerfile", "/p/src/compose.yml", "/p/src/a"].map(PathBuf::from);
    let rules = [rule(Action::Sync, &[], &[]).with_definitions(files[..2].to_vec())];

    assert_eq!(initial_plan(&rules, &files), plan(&rules, &files[2..]));
    assert_eq!(plan(&rules, &files).sync["web"].len(), 3);
}

#[test]
fn topmost_drops_paths_inside_other_paths() {
    let paths: [&[u8]; 6] = [b"/a/b", b"/a-b", b"/a/b/c", b"/d", b"/a/bc", b"/d"];
    let expected: [&[u8]; 4] = [b"/a/b", b"/a/bc", b"/a-b", b"/d"];
    assert_eq!(topmost(paths), expected);
}

impl rules::Plan {
    fn without_exec(mut self) -> Self {
        self.exec.clear();
        self
    }
}

fn paths() -> impl Strategy<Value = BTreeSet<PathBuf>> {
    prop::collection::btree_set("/p/src(/[ab.~]{1,2}){0,3}".prop_map(PathBuf::from), 0..12)
}

fn rules() -> impl Strategy<Value = Vec<Rule>> {
    let action = prop::sample::select(vec![
        Action::Sync,
        Action::Rebuild,
        Action::Restart,
        Action::SyncRestart,
        Action::SyncExec,
    ]);

    let pattern = || prop::collection::vec("!?(\\*\\*/)?[ab*]{1,2}", 0..3);
    let one = (action, pattern(), pattern()).prop_map(|(action, ignore, include)| {
        let texts = |list: &[String]| list.iter().map(|text| text.clone().leak() as &str).collect::<Vec<_>>();
        rule(action, &texts(&ignore), &texts(&include))
    });
    prop::collection::vec(one, 0..4)
}

proptest! {
    #[test]
    fn planning_changes_together_equals_merging_separate_plans(rules in rules(), one in paths(), other in paths()) {
        let (a, b) = (plan(&rules, &one), plan(&rules, &other));
        let whole = plan(&rules, one.union(&other));
        prop_assert_eq!(&whole.rebuild, &a.rebuild.union(&b.rebuild).cloned().collect());
        prop_assert_eq!(&whole.restart, &a.restart.union(&b.restart).cloned().collect());
        prop_assert_eq!(&whole.exec, &a.exec.union(&b.exec).copied().collect());
        let mut copies = a.sync;
        for (service, more) in b.sync {
            copies.entry(service).or_default().extend(more);
        }
        prop_assert_eq!(whole.sync, copies);
    }

    #[test]
    fn synced_files_stay_under_target_and_match_a_rule(rules in rules(), changed in paths()) {
        for (target, path) in plan(&rules, &changed).sync.into_values().flatten() {
            let target = String::from_utf8(target).unwrap();
            prop_assert!(target.starts_with("/app/") && target.len() > 5, "{target}");
            prop_assert!(changed.contains(&path) && rules.iter().any(|rule| rule.matches(&path)));
        }
    }

    #[test]
    fn no_path_in_excluded_directory_matches(rules in rules(), dir in "/p/src(/[ab.~]{1,2}){0,2}", name in "[ab.~]{1,2}") {
        let below = Path::new(&dir).join(name);
        for rule in rules.iter().filter(|rule| rule.excludes_dir(Path::new(&dir))) {
            prop_assert!(!rule.matches(&below));
        }
    }
}

struct WatchedDir {
    dir: tempfile::TempDir,
    watcher: FileWatcher,
}

fn watched(roots: &[&str], setup: impl FnOnce(&Path)) -> WatchedDir {
    let dir = tempfile::tempdir().unwrap();
    setup(dir.path());
    let roots = roots.iter().map(|root| dir.path().join(root)).collect();
    let filter = |dir: &Path| !dir.ends_with("blind");
    WatchedDir { watcher: FileWatcher::new(roots, Box::new(filter)).unwrap(), dir }
}

impl WatchedDir {
    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    fn write(&self, name: &str) {
        fs::write(self.path(name), name).unwrap();
    }

    /// Collects changed paths until all of `wanted` have been seen. Because inotify events are ordered, the result also
    /// includes every earlier change.
    fn changes(&mut self, wanted: &[&str]) -> Vec<String> {
        let mut found = BTreeSet::new();
        while !wanted.iter().all(|name| found.contains(&self.path(name))) {
            found.extend(self.watcher.changes().unwrap());
        }
        let below = |path: PathBuf| path.strip_prefix(self.dir.path()).unwrap().to_str().unwrap().to_owned();
        found.into_iter().map(below).collect()
    }
}

#[test]
fn polling_finds_new_changed_and_removed_files() {
    let dir = tempfile::tempdir().unwrap();
    let path = |name: &str| dir.path().join(name);
    fs::create_dir(path("blind")).unwrap();
    for name in ["same", "changed", "removed"] {
        fs::write(path(name), "").unwrap();
    }
    let filter = |dir: &Path| !dir.ends_with("blind");
    let mut watcher = FileWatcher::start([dir.path().to_owned()].into(), Box::new(filter), false).unwrap();

    for name in ["changed", "new", "blind/new"] {
        fs::write(path(name), "1").unwrap();
    }
    fs::remove_file(path("removed")).unwrap();
    assert_eq!(watcher.changes().unwrap(), BTreeSet::from(["changed", "new", "removed"].map(path)));
    assert!(watcher.changes().unwrap().is_empty());
}

#[test]
fn watcher_reports_saves_new_directories_and_removals() {
    let mut watched = watched(&["src"], |dir| {
        fs::create_dir_all(dir.join("src/a")).unwrap();
        fs::create_dir_all(dir.join("src/blind")).unwrap();
        fs::write(dir.join("src/a/f"), "").unwrap();
    });

    watched.write("src/a/f");
    assert_eq!(watched.changes(&["src/a/f"]), ["src/a/f"]);
    // Save by writing a new file and renaming it, as editors do.
    watched.write("src/a/f.new");
    sys::fs::rename(watched.path("src/a/f.new"), watched.path("src/a/f")).unwrap();
    watched.changes(&["src/a/f"]);

    // Create nested directories faster than inotify watches can be added to them.
    fs::create_dir_all(watched.path("src/n/e/w")).unwrap();
    watched.write("src/n/e/w/f");
    watched.write("src/blind/f");
    watched.write("outside");
    watched.write("src/z");

    let found = watched.changes(&["src/n/e/w/f", "src/z"]);
    assert!(!found.iter().any(|name| name.contains("blind/") || name.contains("outside")), "{found:?}");
    watched.write("src/n/e/w/g");
    watched.changes(&["src/n/e/w/g"]);
    sys::fs::rename(watched.path("src/n"), watched.path("src/m")).unwrap();
    watched.changes(&["src/n", "src/n/e/w/g", "src/m/e/w/g"]);
    watched.write("src/m/e/h");
    watched.changes(&["src/m/e/h"]);
    sys::fs::rename(watched.path("src/m"), watched.path("away")).unwrap();
    watched.changes(&["src/m/e/h"]);
    watched.write("away/e/h");
    fs::remove_dir_all(watched.path("src/a")).unwrap();

    let found = watched.changes(&["src/a", "src/a/f"]);
    assert!(!found.iter().any(|name| name.contains("away")), "{found:?}");
}

#[test]
fn watcher_keeps_working_when_root_is_created_removed_or_replaced() {
    let mut watched = watched(&["conf/app.ini", "later/src"], |dir| {
        fs::create_dir(dir.join("conf")).unwrap();
        fs::write(dir.join("conf/app.ini"), "").unwrap();
    });
    watched.write("conf/other");
    watched.write("conf/new");
    sys::fs::rename(watched.path("conf/new"), watched.path("conf/app.ini")).unwrap();
    assert_eq!(watched.changes(&["conf/app.ini"]), ["conf/app.ini"]);

    fs::create_dir(watched.path("later")).unwrap();
    fs::create_dir(watched.path("later/src")).unwrap();
    watched.write("later/src/f");
    watched.changes(&["later/src/f"]);
    sys::fs::rename(watched.path("later"), watched.path("before")).unwrap();
    watched.changes(&["later/src/f"]);
    fs::create_dir_all(watched.path("later/src")).unwrap();
    watched.write("later/src/g");
    watched.changes(&["later/src/g"]);
    watched.write("later/src/g");
    assert_eq!(watched.changes(&["later/src/g"]), ["later/src/g"]);
}

#[test]
fn watcher_rescans_after_queue_overflow() {
    let queue: usize = fs::read_to_string("/proc/sys/fs/inotify/max_queued_events").unwrap().trim().parse().unwrap();
    let mut watched = watched(&["src"], |dir| {
        fs::create_dir_all(dir.join("src/a")).unwrap();
        fs::write(dir.join("src/a/gone"), "").unwrap();
        fs::write(dir.join("src/noise"), "").unwrap();
        fs::write(dir.join("src/din"), "").unwrap();
    });

    let noise = fs::File::create(watched.path("src/noise"));
    let din = fs::File::create(watched.path("src/din"));
    let noise = noise.unwrap();
    let din = din.unwrap();
    for _ in 0..=queue / 2 {
        // Alternate between two files, because the kernel coalesces identical consecutive events.
        for file in [&noise, &din] {
            rustix::fs::fchmod(file, rustix::fs::Mode::RWXU).unwrap();
        }
    }

    fs::remove_file(watched.path("src/a/gone")).unwrap();
    fs::create_dir(watched.path("src/new")).unwrap();
    watched.write("src/new/f");
    watched.changes(&["src/a/gone", "src/new/f"]);
    watched.write("src/new/g");
    watched.changes(&["src/new/g"]);
}
