//! Describes the sidecars and init steps of a task.

use model::{ContainerPhase, GroupMember, Health, MemberRole, Task, TaskState};

/// Returns the state of a member in a word or two.
pub fn state(task: &Task, member: &GroupMember) -> &'static str {
    let Some(status) = task.status.members.get(&member.name) else { return "not started" };
    match (status.phase, status.health) {
        (ContainerPhase::Created, _) => "not started",
        (ContainerPhase::Restarting, _) => "restarting",
        (ContainerPhase::Paused, _) => "paused",
        (ContainerPhase::Running, Health::None | Health::Healthy) => "running",
        (ContainerPhase::Running, Health::Unhealthy) => "unhealthy",
        (ContainerPhase::Running, _) => "not ready",
        _ if member.role != MemberRole::Sidecar && status.exit_code == Some(0) => "complete",
        _ => "stopped",
    }
}

/// Returns the first member that keeps a started task from serving.
pub fn awaited_member(task: &Task) -> Option<&GroupMember> {
    let is_started = matches!(task.status.state, TaskState::Starting | TaskState::Running);
    if !is_started || !task.is_live() || task.intent.stopped {
        return None;
    }

    // A member that has not started is itself waiting for another container.
    task.spec.group.members().find(|member| {
        task.status.members.get(&member.name).is_some_and(|status| match status.phase {
            ContainerPhase::Created => false,
            ContainerPhase::Running => !member.is_sidecar() || !matches!(status.health, Health::None | Health::Healthy),
            _ => member.role == MemberRole::Sidecar || status.exit_code != Some(0),
        })
    })
}

/// Describes the member that holds a task back, or else one that has failed before.
pub fn problem(task: &Task) -> Option<String> {
    let member = awaited_member(task).or_else(|| task.failing_member().map(|(member, _)| member))?;
    let status = task.status.members.get(&member.name)?;

    let mut parts = vec![format!("{} is {}", member.describe(), state(task, member))];
    parts.extend((status.restart_count > 0).then(|| format!("restart count {}", status.restart_count)));
    parts.extend(status.exit_code.map(|code| format!("last exit code {code}")));
    parts.extend(status.oom_killed.then(|| "out of memory".to_owned()));
    Some(parts.join(", "))
}
