//! Describes sidecars and init steps, for which Docker's formats have no place.

use docker_types::convert;
use explain::group::state;
use model::{GroupMember, ServiceSpec, Task, TaskGroup};
use serde_json::{Value as Json, json};

/// Adds `Members` to the `inspect` object of a service or of its `task`, unless the group is empty.
pub fn add_to(mut object: Json, group: &TaskGroup, task: Option<&Task>) -> Json {
    if !group.is_empty() {
        object["Members"] = group.members().map(|member| describe(member, task)).collect();
    }
    object
}

fn describe(member: &GroupMember, task: Option<&Task>) -> Json {
    let alone = ServiceSpec { container: member.container.clone(), ..ServiceSpec::default() };
    let template = convert::service_spec(&alone, &[]).task_template;
    let mut object = json!({
        "Name": member.name,
        "Role": member.role,
        "ContainerSpec": template.container_spec,
        "Resources": template.resources,
    });

    if let Some(task) = task {
        let status = task.status.members.get(&member.name);
        object["Status"] = json!({
            "State": state(task, member),
            "ContainerID": status.map(|it| it.id.to_string()),
            "ExitCode": status.and_then(|it| it.exit_code),
            "RestartCount": status.map_or(0, |it| it.restart_count),
        });
    }
    object
}

/// Returns the section of `inspect --pretty` that lists a group's containers in their start order.
pub fn pretty(spec: &ServiceSpec) -> Vec<String> {
    if spec.group.is_empty() {
        return Vec::new();
    }

    let line =
        |member: &GroupMember| format!(" {} ({}):\t{}", member.name, member.role.as_str(), member.container.image);
    let mut lines = vec!["Start Order:".to_owned()];
    lines.extend(spec.group.before.iter().map(line));
    lines.push(format!(" {} (main):\t{}", spec.key(), spec.container.image));
    lines.extend(spec.group.after.iter().map(line));
    lines
}
