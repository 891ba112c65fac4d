//! Applies the rules for containers to each container of a task.

use model::{ContainerSpec, GroupMember, TaskGroup};

use super::{Forbidden, Verdict, container};

/// Checks that the main container and the members of `group` stay within the default isolation. They may share
/// namespaces, because there `service:KEY` can only name a container of the task. In `volumes_from` it can name others.
pub fn check(main: &ContainerSpec, group: &TaskGroup, stack: &str) -> Verdict {
    if group.is_empty() {
        return container::check(main, stack);
    }

    for_each(main, group, |spec| {
        let mut alone = spec.clone();
        alone.stop_sharing_with(|_| true);
        container::check(&ContainerSpec { mounts: spec.mounts.clone(), ..alone }, stack)
    })
}

/// Applies `rule` to each container, and names the member that breaks it.
pub fn for_each(main: &ContainerSpec, group: &TaskGroup, rule: impl Fn(&ContainerSpec) -> Verdict) -> Verdict {
    rule(main)?;

    let TaskGroup { before, after, awaits_main_health: _, stops_together: _ } = group;
    before.iter().chain(after).try_for_each(|member| {
        let GroupMember { container, name: _, role: _, is_health_awaited: _ } = member;
        rule(container).map_err(|it| Forbidden { text: format!("{} in {}", it.text, member.describe()), ..it })
    })
}
