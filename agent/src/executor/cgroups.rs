//! Chooses the cgroup and the systemd scope of each run of a container.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use cgroup::access::Access;
use cgroup::{Cgroup, slice};
use model::shim::ContainerScope;
use model::{ContainerId, ContainerSpec, NetworkMode, Setting};
use parking_lot::Mutex;

use crate::record::ContainerRecord;
use crate::{Error, Result};

/// Validates the daemon's `--cgroup-parent`.
///
/// # Errors
/// Fails if `parent` is neither a valid slice name nor a valid path.
pub fn check_cgroup_parent(parent: &str) -> Result<()> {
    let spec = ContainerSpec { cgroup_parent: Some(parent.to_owned()), ..ContainerSpec::default() };
    spec.validate(&NetworkMode::Host)?;
    if slice::is_slice(parent) { slice_path(parent).map(drop) } else { Ok(()) }
}

fn slice_path(name: &str) -> Result<PathBuf> {
    slice::path(name).map_err(|error| Error::Spec {
        key: Setting::CgroupParent,
        value: name.into(),
        reason: error.to_string(),
    })
}

/// The cgroups of a node's containers.
pub(super) struct Cgroups {
    /// The name of the node's cgroup, which also starts the names of its scopes.
    node: String,
    default_parent: Option<String>,
    /// The daemon's service, if containers get scopes.
    daemon_unit: Option<&'static str>,
    /// The part of the tree in which all paths and slices lie.
    access: Access,
    /// The cgroup of each container's latest run, which a daemon with other settings may have chosen. The bundle has it
    /// too, but containers must be killed even if their disk hangs.
    latest: Mutex<BTreeMap<ContainerId, PathBuf>>,
}

impl Cgroups {
    pub fn new(
        node: String,
        default_parent: Option<String>,
        daemon_unit: Option<&'static str>,
        access: Access,
    ) -> Self {
        Self { node, default_parent, daemon_unit, access, latest: Mutex::default() }
    }

    /// Checks the name of the container's slice.
    pub fn check(&self, spec: &ContainerSpec) -> Result<()> {
        self.slice(spec).map_or(Ok(()), |name| slice_path(name).map(drop))
    }

    /// Returns the cgroup for a new run. The path is empty if containers have no cgroups.
    pub fn path(&self, id: ContainerId, spec: &ContainerSpec, generation: u64) -> Result<PathBuf> {
        let parent = match self.slice(spec) {
            Some(name) => slice_path(name)?.join(self.scope_name(id, generation)),
            None => self.plain_path(self.parent(spec)),
        };
        Ok(self.access.resolve(&parent.join(id.to_string())))
    }

    /// Returns the scope for a new run. If the container's parent is a plain cgroup, the scope has only the shim.
    pub fn scope(&self, record: &ContainerRecord, generation: u64, stop_signal: i32) -> Option<ContainerScope> {
        Some(ContainerScope {
            daemon_unit: self.daemon_unit?.to_owned(),
            name: self.scope_name(record.id, generation),
            slice: self.slice(&record.spec).unwrap_or(slice::DEFAULT).to_owned(),
            description: format!("Orca container {}", record.name),
            stop_signal,
            grace: record.spec.stop_grace(),
        })
    }

    /// Returns the cgroup of the container's latest run, or one that does not exist if it has never run.
    pub fn latest(&self, id: ContainerId) -> Cgroup {
        let path = self.latest.lock().get(&id).cloned();
        Cgroup::new(&path.unwrap_or_else(|| self.access.resolve(&self.plain_path(None).join(id.to_string()))))
    }

    pub fn set_latest(&self, id: ContainerId, path: PathBuf) {
        self.latest.lock().insert(id, path);
    }

    pub fn forget(&self, id: ContainerId) {
        self.latest.lock().remove(&id);
    }

    /// Searches this node's cgroups and scopes for a container whose bundle is missing or out of date.
    pub fn find(&self, id: ContainerId) -> Option<Cgroup> {
        let name = id.to_string();
        let below = |parent: Option<&str>| Cgroup::new(&self.access.resolve(&self.plain_path(parent))).find(&name);
        let in_scope = self.access.top().find_in_scopes(&self.scope_prefix(id), &name);
        in_scope.or_else(|| below(None)).or_else(|| below(self.default_parent.as_deref()))
    }

    fn parent<'a>(&'a self, spec: &'a ContainerSpec) -> Option<&'a str> {
        [&spec.cgroup_parent, &self.default_parent].into_iter().flatten().map(String::as_str).find(|it| !it.is_empty())
    }

    /// Returns the container's slice, or `None` if its parent is a plain cgroup.
    fn slice<'a>(&'a self, spec: &'a ContainerSpec) -> Option<&'a str> {
        let parent = self.parent(spec).unwrap_or(slice::DEFAULT);
        (self.daemon_unit.is_some() && slice::is_slice(parent)).then_some(parent)
    }

    /// Resolves `parent` against the node's cgroup, unless it is absolute.
    fn plain_path(&self, parent: Option<&str>) -> PathBuf {
        Path::new("/").join(&self.node).join(parent.unwrap_or_default())
    }

    /// Each run has its own name, because systemd may not have removed the previous scope yet.
    fn scope_name(&self, id: ContainerId, generation: u64) -> String {
        format!("{}{generation}.scope", self.scope_prefix(id))
    }

    /// The ID is short, because a process with the full ID in its cgroup path counts as part of the container.
    fn scope_prefix(&self, id: ContainerId) -> String {
        format!("{}-{}-", self.node, id.short())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parent_selects_a_slice_only_under_systemd() {
        let id: ContainerId = "a".repeat(64).parse().unwrap();
        let systemd = Some("orca.service");
        for (unit, default, parent, expected) in [
            (None, None, None, "/n"),
            (None, None, Some("a.slice"), "/n/a.slice"),
            (None, Some("/all"), Some(""), "/all"),
            (systemd, None, None, "/orca.slice/n-aaaaaaaaaaaa-7.scope"),
            (systemd, Some("all.slice"), None, "/all.slice/n-aaaaaaaaaaaa-7.scope"),
            (systemd, Some("all.slice"), Some("a-b.slice"), "/a.slice/a-b.slice/n-aaaaaaaaaaaa-7.scope"),
            (systemd, None, Some("batch"), "/n/batch"),
            (systemd, None, Some("/a.slice"), "/a.slice"),
        ] {
            let cgroups = Cgroups::new("n".into(), default.map(str::to_owned), unit, Access::All);
            let spec = ContainerSpec { cgroup_parent: parent.map(str::to_owned), ..ContainerSpec::default() };
            assert_eq!(cgroups.path(id, &spec, 7).unwrap(), Path::new(expected).join(id.to_string()));
        }
    }

    #[test]
    fn rootless_containers_stay_in_the_delegated_subtree() {
        let id: ContainerId = "a".repeat(64).parse().unwrap();
        let path = |access: Access, parent: &str| {
            let cgroups = Cgroups::new("n".into(), Some(parent.into()), Some("orca.service"), access);
            cgroups.path(id, &ContainerSpec::default(), 7).unwrap()
        };

        assert!(path(Access::Subtree("/user".into()), "").starts_with("/user/orca.slice"));
        assert!(path(Access::Subtree("/user".into()), "/batch").starts_with("/user/batch"));
        assert!(Cgroup::new(&path(Access::None, "/batch")).is_none());
    }

    #[test]
    fn default_parent_is_validated() {
        check_cgroup_parent("a-b.slice").unwrap();
        check_cgroup_parent("/batch").unwrap();
        assert!(check_cgroup_parent("a--b.slice").is_err());
        assert!(check_cgroup_parent("../batch").is_err());
    }
}
