//! Looks up the containers of a kubelet's pods.

use cgroup::Cgroup;
use model::{ContainerId, ContainerStatus, ErrorText, Limits, PidMode, Timestamp};

use super::ContainerManager;
use super::entry::Entry;
use crate::record::{PodMember, SandboxId, machine_status};
use crate::task::ContainerState;

/// A snapshot of a container in a pod.
#[derive(Debug, Clone)]
pub struct MemberView {
    pub id: ContainerId,
    pub member: PodMember,
    /// The digest of the image's config.
    pub image_id: String,
    pub created_at: Timestamp,
    pub status: ContainerStatus,
    /// Why the container could not be started.
    pub error: Option<ErrorText>,
    pub limits: Limits,
    pub oom_score_adj: Option<i32>,
    pub pid_mode: PidMode,
}

impl ContainerManager {
    /// Returns the containers of `sandbox`, or of all pods.
    pub(crate) fn pod_members(&self, sandbox: Option<SandboxId>) -> Vec<MemberView> {
        let state = self.shared.state.lock();
        let is_wanted = |pod: &PodMember| sandbox.is_none_or(|id| id == pod.sandbox);
        let wanted = state.entries.values().filter(|entry| entry.record.pod.as_ref().is_some_and(is_wanted));
        wanted.filter_map(view).collect()
    }

    /// Returns a container, if it exists and belongs to a pod.
    pub(crate) fn pod_member(&self, id: ContainerId) -> Option<MemberView> {
        view(self.shared.state.lock().entries.get(&id)?)
    }

    /// Returns the cgroup of a container's latest run.
    pub(crate) fn cgroup(&self, id: ContainerId) -> Cgroup {
        self.shared.executor.members(id).cgroup().clone()
    }
}

fn view(entry: &Entry) -> Option<MemberView> {
    let Entry { record, machine, .. } = entry;
    let is_starting = matches!(machine.state(), ContainerState::Preparing | ContainerState::Starting);

    Some(MemberView {
        id: record.id,
        member: record.pod.clone()?,
        image_id: record.image_id.clone(),
        created_at: record.created_at,
        status: machine_status(record.id, machine),
        error: machine.error().filter(|_| !is_starting).cloned(),
        limits: record.spec.resources.limits.clone(),
        oom_score_adj: record.spec.oom_score_adj,
        pid_mode: record.spec.pid.clone(),
    })
}
