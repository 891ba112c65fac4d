//! Converts tasks to Docker's task objects.

use std::collections::BTreeMap;

use model::{Network, PublishMode, Service, ServiceSpec, TaskState, Timestamp};

use super::fields::meta;
use super::projection::TaskProjection;
use super::service::{cidr, job_iteration, port};
use super::task_spec::{placement, task_spec};
use crate::types::{
    AttachedIpam, AttachedNetwork, AttachedNetworkSpec, AttachedSubnet, ConfigReference, ContainerStatus, Driver,
    NetworkAttachment, PortStatus, Task, TaskStatus,
};

/// Converts a task to Docker's task object. The resulting spec has no placement rules, because only the service stores
/// them.
pub fn task(task: &model::Task, networks: &[Network]) -> Task {
    let container = task.spec.container.clone();
    let network = task.spec.network.clone();
    let attachments = task.status.container.iter().flat_map(|container| &container.attachments);
    let attachment = |attachment: &model::Attachment| NetworkAttachment {
        network: attached_network(attachment.network, networks),
        addresses: attachment.addresses.iter().map(|address| cidr(*address, attachment.network, networks)).collect(),
    };

    Task {
        id: task.id.to_string(),
        meta: meta(&task.meta),
        labels: BTreeMap::new(),
        spec: task_spec(&ServiceSpec { container, network, ..ServiceSpec::default() }, networks),
        service_id: task.service.to_string(),
        // A task of a global service is pinned to its node and has no slot.
        slot: task.pinned_node.is_none().then_some(task.slot),
        node_id: task.node.map(|node| node.to_string()),
        status: status(&task.status),
        desired_state: task.desired.to_string(),
        networks_attachments: attachments.map(attachment).collect(),
        job_iteration: None,
    }
}

/// Converts a task of `service`, with the states that the task would have in Swarm. Clients rely on them to route
/// traffic and to detect convergence.
pub fn swarm_task(source: &model::Task, service: &Service, networks: &[Network], now: Timestamp) -> Task {
    let mut shown = task(source, networks);
    let spec = &service.spec;
    shown.node_id = source.node.or(source.pinned_node).map(|node| node.to_string());
    if source.spec_version == service.spec_version {
        (shown.spec.placement, shown.spec.force_update) = (placement(&spec.placement), spec.force_update);
    }

    if source.status.state == TaskState::Running {
        let ports = service.endpoint.ports.iter().filter(|port| port.mode == PublishMode::Host);
        shown.status.port_status.ports = ports.map(port).collect();
    }

    let TaskProjection { slot, state, desired, error } = TaskProjection::new(source, service, now);
    shown.slot = slot;
    shown.status.state = state.to_string();
    shown.status.err = error;
    shown.desired_state = desired.to_string();
    shown.job_iteration = spec.mode.is_job().then_some(job_iteration(source.spec_version));
    shown
}

fn attached_network(id: model::NetworkId, networks: &[Network]) -> AttachedNetwork {
    let Some(Network { spec, subnets, .. }) = networks.iter().find(|known| known.id == id) else {
        return AttachedNetwork { id: id.to_string(), ..AttachedNetwork::default() };
    };

    let driver = Driver { name: spec.driver.clone(), options: spec.options.clone() };
    let config = |subnet: &model::IpSubnet| AttachedSubnet {
        subnet: subnet.to_string(),
        range: spec.ipam.ranges.iter().find(|range| subnet.covers(range)).map(ToString::to_string),
        gateway: spec.ipam.gateways.iter().find(|gateway| subnet.contains(**gateway)).map(ToString::to_string),
    };

    AttachedNetwork {
        id: id.to_string(),
        spec: AttachedNetworkSpec {
            name: spec.name.clone(),
            labels: spec.labels.clone(),
            driver_configuration: driver.clone(),
            internal: spec.internal,
            attachable: spec.attachable,
            config_from: spec.config_from.clone().map(|network| ConfigReference { network }),
            scope: "swarm".into(),
        },
        driver_state: driver,
        ipam_options: AttachedIpam {
            driver: Driver { name: "default".into(), options: spec.ipam.options.clone() },
            configs: subnets.iter().map(config).collect(),
        },
    }
}

fn status(status: &model::TaskStatus) -> TaskStatus {
    TaskStatus {
        timestamp: status.at.to_rfc3339(),
        state: status.state.to_string(),
        message: status.message.clone(),
        err: status.error.as_deref().map(str::to_owned),
        container_status: status.container.as_ref().map(|container| ContainerStatus {
            container_id: container.id.to_string(),
            pid: container.pid.unwrap_or(0),
            exit_code: container.exit_code.unwrap_or(0),
        }),
        port_status: PortStatus::default(),
    }
}
