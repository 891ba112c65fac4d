//! A container's part in a pod of a kubelet.

use std::collections::BTreeMap;

use model::ContainerId;

/// The ID of a pod sandbox. It shares the directories of volatile files with the IDs of containers.
pub type SandboxId = ContainerId;

/// What a container has in addition to its spec if it runs in a pod sandbox.
///
/// It joins each of the sandbox's network, IPC and UTS namespaces, unless its spec selects the host's.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PodMember {
    pub sandbox: SandboxId,
    /// The file that receives the output, in the format that the kubelet reads. `None` discards the output.
    pub log_path: Option<String>,
    pub group_policy: GroupPolicy,
    /// Values for files of the container's cgroup, by name (cgroup v2).
    pub cgroup_files: BTreeMap<String, String>,
    /// The limits on huge pages in bytes, by page size such as `2MB`.
    pub hugepages: BTreeMap<String, u64>,
    /// What the front end wants to get back. `None` for the container that holds the pod's PID namespace.
    pub description: Option<Vec<u8>>,
}

impl PodMember {
    /// Returns a member of `sandbox` without a log, limits or a description.
    pub fn of(sandbox: SandboxId) -> Self {
        Self {
            sandbox,
            log_path: None,
            group_policy: GroupPolicy::default(),
            cgroup_files: BTreeMap::new(),
            hugepages: BTreeMap::new(),
            description: None,
        }
    }
}

/// Whether a process gets the groups that list its user in the image's `/etc/group`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum GroupPolicy {
    /// It does, even if the spec names a primary group. Docker would leave them out then.
    #[default]
    Merge,
    /// It has only the groups in the spec.
    Strict,
}
