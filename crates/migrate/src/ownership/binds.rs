//! Checks that a container finds the same host files after a switch in either direction.

use std::fs::{File, Metadata};
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use rustix::fs::{Mode, OFlags, ResolveFlags, openat2};

use super::{is_data, returning};
use crate::document::{Container, Inventory, items, name, text};
use crate::plan::Member;
use crate::request::is_socket;
use crate::switch::is_successor;

/// Returns a blocker for each bind source that is missing, or is not what a running container has mounted.
pub fn check(docker: &Inventory, orca: &Inventory, members: &[Member]) -> Vec<String> {
    let originals = returning(docker, members).map(|it| (docker, it));
    let successors = orca.containers.iter().filter(|it| is_successor(it, members)).map(|it| (orca, it));
    let needed: Vec<_> = returning(docker, members).flat_map(|it| binds(docker, it)).map(|it| it.0).collect();

    let mut found = Vec::new();
    for (host, container) in originals.chain(successors) {
        for (source, target) in binds(host, container).into_iter().filter(|it| needed.contains(&it.0)) {
            let problem = problem(container, source, target);
            found.extend(problem.map(|it| format!("Container {} mounts {source}, which {it}.", container.name())));
        }
    }

    found.sort();
    found.dedup();
    found
}

/// Returns the source and the target of each bind mount, including those that a volume's `device` describes.
fn binds<'a>(host: &'a Inventory, container: &'a Container) -> Vec<(&'a str, &'a str)> {
    let mut found = Vec::new();
    for mount in container.mounts() {
        let source = match host.volume(name(mount)).map(|it| &it["Options"]) {
            Some(options) if text(&options["o"]).split(',').any(|it| matches!(it, "bind" | "rbind")) => {
                text(&options["device"])
            }
            _ if mount["Type"] == "bind" => text(&mount["Source"]),
            _ => continue,
        };
        if !is_socket(source, host) {
            found.push((source, text(&mount["Destination"])));
        }
    }
    found
}

fn problem(container: &Container, source: &str, target: &str) -> Option<String> {
    let current = match Path::new(source).metadata() {
        Ok(current) => current,
        Err(error) => return Some(format!("is not available ({error}): put the files back at that path")),
    };

    let mut declared = items(&container.host()["Mounts"]);
    let is_part = declared.any(|it| it["Target"] == target && !text(&it["VolumeOptions"]["Subpath"]).is_empty());
    let seen = seen_by(container, target).filter(|_| !is_part && is_data(Path::new(source)))?;
    ((seen.dev(), seen.ino()) != (current.dev(), current.ino())).then(|| {
        "was replaced since its start: put the original back, or restart the container to use the new one".to_owned()
    })
}

/// Returns what a running container has at `target`. Symbolic links are resolved in the container's root.
fn seen_by(container: &Container, target: &str) -> Option<Metadata> {
    let pid = container.0["State"]["Pid"].as_u64().filter(|_| container.is_up())?;
    let root = File::open(format!("/proc/{pid}/root")).ok()?;
    let file = openat2(&root, target, OFlags::PATH | OFlags::CLOEXEC, Mode::empty(), ResolveFlags::IN_ROOT).ok()?;
    File::from(file).metadata().ok()
}
