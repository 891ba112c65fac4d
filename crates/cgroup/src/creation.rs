//! Creates a container's cgroups. Every step can be repeated, so concurrent and interrupted starts need no lock.

use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use model::cgroup::{Hierarchy, V1_CONTROLLERS};
use rustix::io::Errno;

use crate::error::{Error, Result};
use crate::{Cgroup, write_file};

/// How often creation starts over because another process has removed an empty parent.
const RETRIES: usize = 8;

/// A container's cgroup in one hierarchy, as it appears in the container's `/sys/fs/cgroup`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct View {
    /// The name of the mount point, such as `cpu,cpuacct`. Empty on a host with only cgroup v2.
    pub name: String,
    /// The cgroup's directory on the host.
    pub source: PathBuf,
    /// The mount options that select a v1 hierarchy. Empty for v2.
    pub options: String,
    /// The names of the symbolic links to `name`, such as `cpu` and `cpuacct`.
    pub links: Vec<String>,
}

impl Cgroup {
    /// Creates the cgroup and its missing parents, ready for processes and with all available controllers.
    ///
    /// # Errors
    /// Fails if no hierarchy is mounted or a directory cannot be created.
    pub fn create(&self) -> Result<()> {
        if !self.is_none() && self.used_hierarchies().next().is_none() {
            return Err(Error::NotMounted);
        }

        for hierarchy in self.used_hierarchies() {
            let dir = self.directory_in(hierarchy);
            match retry_if_removed(|| self.create_in(hierarchy, &dir)) {
                Err(error) if self.is_optional(hierarchy) && is_forbidden(&error) => {}
                created => created.map_err(Error::io("create cgroup", &dir))?,
            }
        }
        Ok(())
    }

    fn create_in(&self, hierarchy: &Hierarchy, dir: &Path) -> io::Result<()> {
        fs::create_dir_all(dir)?;

        if self.unified {
            enable_controllers(&hierarchy.mount_point, dir.parent().unwrap_or(dir))?;
        } else if hierarchy.has("cpuset") {
            inherit(dir, "cpuset.cpus")?;
            inherit(dir, "cpuset.mems")?;
        }
        Ok(())
    }

    /// Returns what a runtime mounts at `/sys/fs/cgroup`. The cgroup must exist.
    pub fn views(&self) -> Vec<View> {
        let view = |hierarchy: &Hierarchy| {
            let name =
                hierarchy.mount_point.file_name().filter(|_| !self.unified).unwrap_or_default().to_string_lossy();
            let selects = |option: &&str| is_controller(option) || option.starts_with("name=");
            let options: Vec<&str> = hierarchy.options.iter().map(String::as_str).filter(selects).collect();
            View {
                source: self.directory_in(hierarchy),
                options: options.join(","),
                links: name.split(',').filter(|_| name.contains(',')).map(str::to_owned).collect(),
                name: name.into_owned(),
            }
        };
        self.joined_hierarchies().map(view).collect()
    }

    /// Returns the hierarchies in which [`create`](Self::create) has created the cgroup.
    pub(crate) fn joined_hierarchies(&self) -> impl Iterator<Item = &Hierarchy> {
        self.used_hierarchies().filter(|it| !self.is_optional(it) || self.directory_in(it).exists())
    }

    /// Omits further mounts of the same hierarchy, and the named hierarchies of other programs.
    fn used_hierarchies(&self) -> impl Iterator<Item = &Hierarchy> {
        self.hierarchies.iter().filter(|hierarchy| {
            let first_mount = self.hierarchies.iter().find(|other| other.options == hierarchy.options);
            let is_known = hierarchy.is_for_systemd() || hierarchy.options.iter().any(|it| is_controller(it));
            first_mount == Some(*hierarchy) && is_known && (hierarchy.is_v2() || !self.unified)
        })
    }

    /// Returns whether `hierarchy` only tracks processes. It may be read-only if the host is itself a container.
    fn is_optional(&self, hierarchy: &Hierarchy) -> bool {
        !self.unified && hierarchy.is_for_systemd()
    }
}

fn is_controller(option: &str) -> bool {
    V1_CONTROLLERS.contains(&option) || matches!(option, "misc" | "rdma")
}

fn is_forbidden(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::ReadOnlyFilesystem | ErrorKind::PermissionDenied)
}

fn retry_if_removed(create: impl Fn() -> io::Result<()>) -> io::Result<()> {
    for _ in 0..RETRIES {
        match create() {
            Err(error) if matches!(Errno::from_io_error(&error), Some(Errno::NOENT | Errno::NODEV | Errno::EXIST)) => {}
            result => return result,
        }
    }
    create()
}

/// Fills an empty v1 cpuset, which accepts no process, from its nearest ancestor that has a value. Returns the value.
fn inherit(dir: &Path, file: &str) -> io::Result<String> {
    let path = dir.join(file);
    let own = fs::read_to_string(&path)?;
    let Some(parent) = dir.parent().filter(|_| own.trim().is_empty()) else { return Ok(own) };

    let inherited = inherit(parent, file)?;
    write_file(&path, &inherited)?;
    Ok(inherited)
}

/// Enables as many controllers as possible for the children of `parent`. A limit that needs another one fails later.
fn enable_controllers(root: &Path, parent: &Path) -> io::Result<()> {
    let available = |dir: &Path| -> io::Result<Vec<String>> {
        let names = fs::read_to_string(dir.join("cgroup.controllers"))?;
        Ok(names.split_ascii_whitespace().map(|name| format!("+{name}")).collect())
    };
    let enable = |dir: &Path, names: &str| write_file(&dir.join("cgroup.subtree_control"), names);

    // Unlike a read, this write waits until a concurrent one has created the controllers' files.
    if enable(parent, &available(root)?.join(" ")).is_ok() {
        return Ok(());
    }

    let ancestors: Vec<&Path> = parent.ancestors().take_while(|dir| dir.starts_with(root)).collect();
    for dir in ancestors.into_iter().rev() {
        let names = available(dir)?;
        let Err(error) = enable(dir, &names.join(" ")) else { continue };

        // A cgroup with processes is busy. It would accept `cpu` alone, but its children could then hold only threads.
        if !is_forbidden(&error) && error.kind() != ErrorKind::ResourceBusy {
            for name in &names {
                // For example, the kernel may refuse `cpu` while real-time processes run.
                let _ = enable(dir, name);
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cpuset_is_inherited_through_a_half_created_parent() {
        let root = tempfile::tempdir().unwrap();
        let path = |file: &str| root.path().join(file);
        fs::create_dir_all(path("a/b/c")).unwrap();
        for (file, value) in [("cpus", "0-7\n"), ("a/cpus", "2\n"), ("a/b/cpus", "\n"), ("a/b/c/cpus", "\n")] {
            fs::write(path(file), value).unwrap();
        }

        inherit(&path("a/b/c"), "cpus").unwrap();
        for file in ["a/cpus", "a/b/cpus", "a/b/c/cpus"] {
            assert_eq!(fs::read_to_string(path(file)).unwrap(), "2\n");
        }
    }

    #[test]
    fn foreign_and_repeated_hierarchies_are_skipped() {
        let root = tempfile::tempdir().unwrap();
        let mounts = [("cpu,cpuacct", "rw,cpu,cpuacct"), ("again", "rw,cpu,cpuacct"), ("openrc", "rw,name=openrc")];
        let hierarchies = mounts.map(|(name, options)| Hierarchy {
            options: options.split(',').map(str::to_owned).collect(),
            mount_point: root.path().join(name),
        });
        let cgroup = Cgroup { unified: false, hierarchies: hierarchies.to_vec().leak(), relative_path: "a/b".into() };

        cgroup.create().unwrap();
        assert_eq!(fs::read_dir(root.path()).unwrap().count(), 1);

        let [view] = &cgroup.views()[..] else { panic!("expected one view") };
        assert!(view.source.is_dir());
        assert_eq!(view.options, "cpu,cpuacct");
        assert_eq!(view.links, ["cpu", "cpuacct"]);
    }

    #[test]
    fn host_without_hierarchies_is_not_mistaken_for_no_cgroup() {
        let unmounted = Cgroup { unified: false, hierarchies: &[], relative_path: "c".into() };
        assert!(matches!(unmounted.create(), Err(Error::NotMounted)));

        Cgroup::none().delegated_child().create().unwrap();
    }
}
