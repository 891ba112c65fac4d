//! The response of `GET /tasks/{id}`.

use std::collections::BTreeMap;

use serde::Serialize;

use super::{ConfigReference, Driver, EndpointPortConfig, Meta, ObjectVersion, TaskSpec, is_default};

/// One instance of a service.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Task {
    #[serde(rename = "ID")]
    pub id: String,
    #[serde(flatten)]
    pub meta: Meta,
    pub labels: BTreeMap<String, String>,
    pub spec: TaskSpec,
    #[serde(rename = "ServiceID")]
    pub service_id: String,
    /// Not set for the tasks of a global service.
    #[serde(skip_serializing_if = "is_default")]
    pub slot: Option<u32>,
    /// Not set until the task is scheduled.
    #[serde(rename = "NodeID", skip_serializing_if = "is_default")]
    pub node_id: Option<String>,
    pub status: TaskStatus,
    pub desired_state: String,
    #[serde(skip_serializing_if = "is_default")]
    pub networks_attachments: Vec<NetworkAttachment>,
    /// The run of the job that the task belongs to.
    #[serde(skip_serializing_if = "is_default")]
    pub job_iteration: Option<ObjectVersion>,
}

/// The last observed state of a task.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct TaskStatus {
    pub timestamp: String,
    pub state: String,
    pub message: String,
    #[serde(skip_serializing_if = "is_default")]
    pub err: Option<String>,
    #[serde(skip_serializing_if = "is_default")]
    pub container_status: Option<ContainerStatus>,
    pub port_status: PortStatus,
}

/// The container of a task. An unknown PID or exit code is zero.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct ContainerStatus {
    #[serde(rename = "ContainerID")]
    pub container_id: String,
    #[serde(rename = "PID")]
    pub pid: u32,
    pub exit_code: i32,
}

/// A task's addresses on one network.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct NetworkAttachment {
    pub network: AttachedNetwork,
    /// In CIDR notation.
    pub addresses: Vec<String>,
}

/// The network of a [`NetworkAttachment`].
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct AttachedNetwork {
    #[serde(rename = "ID")]
    pub id: String,
    pub spec: AttachedNetworkSpec,
    pub driver_state: Driver,
    #[serde(rename = "IPAMOptions")]
    pub ipam_options: AttachedIpam,
}

/// The address management settings of an [`AttachedNetwork`].
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct AttachedIpam {
    pub driver: Driver,
    pub configs: Vec<AttachedSubnet>,
}

/// One subnet of an [`AttachedNetwork`].
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct AttachedSubnet {
    pub subnet: String,
    #[serde(skip_serializing_if = "is_default")]
    pub range: Option<String>,
    #[serde(skip_serializing_if = "is_default")]
    pub gateway: Option<String>,
}

/// The settings of an [`AttachedNetwork`].
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct AttachedNetworkSpec {
    pub name: String,
    pub labels: BTreeMap<String, String>,
    pub driver_configuration: Driver,
    pub internal: bool,
    pub attachable: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub config_from: Option<ConfigReference>,
    pub scope: String,
}

/// The ports that a task publishes in host mode.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct PortStatus {
    #[serde(skip_serializing_if = "is_default")]
    pub ports: Vec<EndpointPortConfig>,
}
