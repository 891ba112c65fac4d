//! Removes the settings that `docker stack deploy` ignores, where applying them would make the stack fail.

use std::collections::BTreeSet;

use crate::error::Warning;
use crate::node::Node;
use crate::project::Project;

/// Removes `container_name` from services with several containers, and dependencies on services of other stacks.
pub fn ignore_inapplicable(project: &mut Project, warnings: &mut Vec<Warning>) {
    let defined: BTreeSet<String> = project.services.keys().cloned().collect();
    for (name, service) in &mut project.services {
        let replicas = service.get_path(&["deploy", "replicas"]).and_then(Node::as_int);
        let mode = service.get_path(&["deploy", "mode"]).and_then(Node::as_str).unwrap_or_default();
        let has_several = replicas > Some(1) || mode.starts_with("global");
        let Some(service) = service.as_map_mut() else { continue };
        if has_several && let Some(node) = service.shift_remove("container_name") {
            let message = format!("services.{name}.container_name has no effect: the service has several containers");
            warnings.push(Warning::new(node.key_span, message));
        }
        let Some(dependencies) = service.get_mut("depends_on").and_then(Node::as_map_mut) else { continue };
        for (other, node) in dependencies.iter().filter(|(other, _)| !defined.contains(*other)) {
            let message = format!("services.{name}.depends_on.{other} has no effect: the stack has no such service");
            warnings.push(Warning::new(node.span, message));
        }
        dependencies.retain(|other, _| defined.contains(other));
    }
}
