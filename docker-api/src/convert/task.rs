//! Converts tasks to Docker's task objects.

use std::collections::BTreeMap;

use model::ServiceSpec;

use super::fields::meta;
use super::task_spec::task_spec;
use crate::types::{AttachedNetwork, ContainerStatus, Empty, NetworkAttachment, Task, TaskStatus};

/// Converts a task to Docker's task object. The resulting spec has no placement rules, because only the service stores
/// them.
pub fn task(task: &model::Task) -> Task {
    let (container, network) = (task.spec.container.clone(), task.spec.network.clone());
    let attachments = task.status.container.iter().flat_map(|container| &container.attachments);
    let attachment = |attachment: &model::Attachment| NetworkAttachment {
        network: AttachedNetwork { id: attachment.network.to_string() },
        addresses: attachment.addresses.clone(),
    };
    Task {
        id: task.id.to_string(),
        meta: meta(&task.meta),
        labels: BTreeMap::new(),
        spec: task_spec(&ServiceSpec { container, network, ..ServiceSpec::default() }),
        service_id: task.service.to_string(),
        // A task of a global service is pinned to its node and has no slot.
        slot: task.pinned_node.is_none().then_some(task.slot),
        node_id: task.node.map(|node| node.to_string()),
        status: status(&task.status),
        desired_state: task.desired.to_string(),
        networks_attachments: attachments.map(attachment).collect(),
    }
}

fn status(status: &model::TaskStatus) -> TaskStatus {
    TaskStatus {
        timestamp: status.at.to_rfc3339(),
        state: status.state.to_string(),
        message: status.message.clone(),
        err: status.error.clone(),
        container_status: status.container.as_ref().map(|container| ContainerStatus {
            container_id: container.id.to_string(),
            pid: container.pid.unwrap_or(0),
            exit_code: container.exit_code.unwrap_or(0),
        }),
        port_status: Empty {},
    }
}
