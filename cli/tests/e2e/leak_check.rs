//! Snapshots of a node's kernel and disk resources. Comparing two snapshots reveals leaks.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use crate::support::Node;

/// A node's resources by kind. Each list is sorted.
pub type Resources = BTreeMap<&'static str, Vec<String>>;

/// Returns the node's current resources, excluding open file descriptors.
pub fn snapshot(node: &Node) -> Resources {
    let dir = node.dir().display().to_string();
    let mut resources = Resources::new();
    resources.insert(
        "processes",
        processes(&dir).into_iter().filter(|(_, line)| is_container_process(line)).map(|(_, line)| line).collect(),
    );

    let mounts = fs::read_to_string("/proc/self/mountinfo").unwrap();
    let ours = mounts.lines().filter_map(|line| line.split(' ').nth(4)).filter(|point| point.starts_with(&dir));
    resources.insert("mounts", ours.map(str::to_owned).collect());
    resources.insert("cgroups", cgroups(node));
    resources.insert("network namespaces", names(&node.run_dir().join("netns")));
    resources.insert("bundles", names(&node.data_dir().join("containers")));
    resources.insert("volumes", names(&node.data_dir().join("volumes")));
    resources.insert("shim states", names(&node.run_dir().join("shim")));
    resources.insert("secrets", names(&node.run_dir().join("secrets")));

    let links = node.in_host(&["ip", "-o", "link"]);
    resources.insert("links", links.lines().filter_map(|line| line.split(": ").nth(1)).map(str::to_owned).collect());
    resources.insert("routes", lines(&node.in_host(&["ip", "route", "show", "table", "all"])));
    let mut rules = lines(&node.in_host(&["nft", "-s", "list", "ruleset"]));

    // Ignore the capacity of nftables sets. It grows with their elements and never shrinks.
    rules.retain(|line| !line.starts_with("size "));
    resources.insert("rules", rules);
    resources.insert("records", lines(&node.ok(&["ps", "-aq"])));
    resources.values_mut().for_each(|kind| kind.sort());
    resources
}

fn is_container_process(line: &str) -> bool {
    !line.contains(" daemon ") && !line.contains(" netd ") && line.contains("shim")
}

/// Returns the PID and command line of each process whose command line contains `text`.
pub fn processes(text: &str) -> Vec<(i32, String)> {
    let mut found = Vec::new();
    for entry in fs::read_dir("/proc").unwrap().flatten() {
        let Some(pid) = entry.file_name().to_str().and_then(|name| name.parse().ok()) else { continue };
        let line = fs::read(entry.path().join("cmdline")).unwrap_or_default();
        let line = String::from_utf8_lossy(&line).replace('\0', " ");
        if line.contains(text) {
            found.push((pid, line));
        }
    }
    found
}

/// Returns the PID of the node's netd.
pub fn netd_pid(node: &Node) -> Option<i32> {
    let dir = node.run_dir().display().to_string();
    processes(&dir).into_iter().find(|(_, line)| line.contains(" netd ")).map(|(pid, _)| pid)
}

/// Returns the cgroup directories of the node's containers.
pub fn cgroups(node: &Node) -> Vec<String> {
    let name = format!("orca-{}", node.key());
    let hierarchies = fs::read_dir("/sys/fs/cgroup").unwrap().flatten().map(|entry| entry.path());
    let hierarchies = hierarchies.chain([PathBuf::from("/sys/fs/cgroup")]);
    hierarchies.flat_map(|hierarchy| directories(&hierarchy.join(&name))).collect()
}

fn directories(path: &Path) -> Vec<String> {
    let entries = fs::read_dir(path).into_iter().flatten().flatten().map(|entry| entry.path());
    entries.filter(|path| path.is_dir()).map(|path| path.display().to_string()).collect()
}

fn names(dir: &Path) -> Vec<String> {
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    entries.map(|entry| entry.file_name().to_string_lossy().into_owned()).collect()
}

fn lines(text: &str) -> Vec<String> {
    text.lines().map(|line| line.trim().to_owned()).collect()
}

/// Returns the number of open file descriptors of a process.
pub fn open_fd_count(pid: i32) -> usize {
    fs::read_dir(format!("/proc/{pid}/fd")).map_or(0, Iterator::count)
}

/// Returns a snapshot once it stops changing. A container's network interfaces are deleted shortly after the container
/// is removed.
pub fn stable_snapshot(node: &Node) -> Resources {
    let mut last = snapshot(node);
    loop {
        std::thread::sleep(std::time::Duration::from_millis(500));
        let now = snapshot(node);
        if now == last {
            return now;
        }
        last = now;
    }
}

/// Waits until the node's resources equal `before`. Panics with the difference after 20 seconds.
pub fn wait_until_restored(node: &Node, before: &Resources, what: &str) {
    let started = std::time::Instant::now();
    loop {
        let now = snapshot(node);
        if now == *before {
            return;
        }

        if started.elapsed() > std::time::Duration::from_secs(20) {
            let mut text = String::new();
            for (kind, after) in &now {
                let before = &before[kind];
                let more = after.iter().filter(|item| !before.contains(item)).map(|item| format!("\n  + {item}"));
                let less = before.iter().filter(|item| !after.contains(item)).map(|item| format!("\n  - {item}"));
                let changes: String = more.chain(less).collect();
                if after != before {
                    text.push_str(&format!("\n{kind}: {} before, {} now{changes}", before.len(), after.len()));
                }
            }
            panic!("{what}:{text}\n--- daemon\n{}", node.daemon_log());
        }
        std::thread::sleep(std::time::Duration::from_millis(50));
    }
}
