//! The response of `GET /services/{id}`.

use std::collections::BTreeMap;

use serde::Serialize;

use super::{Meta, ObjectVersion, TaskSpec, is_default};

/// A service's spec and the state that the managers keep for it.
#[derive(Debug, Clone, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Service {
    #[serde(rename = "ID")]
    pub id: String,
    #[serde(flatten)]
    pub meta: Meta,
    pub spec: ServiceSpec,
    pub endpoint: Endpoint,
    /// The spec that a rollback restores.
    #[serde(skip_serializing_if = "is_default")]
    pub previous_spec: Option<ServiceSpec>,
    #[serde(skip_serializing_if = "is_default")]
    pub update_status: Option<UpdateStatus>,
    #[serde(skip_serializing_if = "is_default")]
    pub job_status: Option<JobStatus>,
}

/// The desired state of a service.
#[derive(Debug, Clone, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct ServiceSpec {
    pub name: String,
    pub labels: BTreeMap<String, String>,
    pub task_template: TaskSpec,
    pub mode: ServiceMode,
    pub endpoint_spec: EndpointSpec,
    /// An Orca extension; see [`model::ServiceSpec::singleton`].
    #[serde(skip_serializing_if = "is_default")]
    pub singleton: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub update_config: Option<UpdateConfig>,
    #[serde(skip_serializing_if = "is_default")]
    pub rollback_config: Option<UpdateConfig>,
}

/// How many tasks a service runs, and whether they run to completion.
#[derive(Debug, Clone, PartialEq, Serialize)]
#[serde(rename_all_fields = "PascalCase")]
pub enum ServiceMode {
    Replicated { replicas: u32 },
    // The braces make serde write `{"Global": {}}` instead of a string.
    Global {},
    ReplicatedJob { max_concurrent: u32, total_completions: u32 },
    GlobalJob {},
}

/// The strategy for a rolling update or rollback. Durations are in nanoseconds.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct UpdateConfig {
    pub parallelism: u32,
    pub delay: u64,
    pub failure_action: String,
    pub monitor: u64,
    /// Between 0 and 1.
    pub max_failure_ratio: f64,
    pub order: String,
}

/// The progress of the latest update or rollback.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct UpdateStatus {
    pub state: String,
    pub started_at: String,
    pub message: String,
    #[serde(skip_serializing_if = "is_default")]
    pub completed_at: Option<String>,
}

/// The current run of a job.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct JobStatus {
    pub job_iteration: ObjectVersion,
}

/// The requested load balancing mode and ports of a service.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct EndpointSpec {
    pub mode: String,
    #[serde(skip_serializing_if = "is_default")]
    pub ports: Vec<EndpointPortConfig>,
}

/// The ports and virtual IPs that were allocated to a service.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Endpoint {
    pub spec: EndpointSpec,
    #[serde(skip_serializing_if = "is_default")]
    pub ports: Vec<EndpointPortConfig>,
    #[serde(rename = "VirtualIPs", skip_serializing_if = "is_default")]
    pub virtual_ips: Vec<EndpointVirtualIp>,
}

/// A published port of a service.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct EndpointPortConfig {
    pub protocol: String,
    pub target_port: u16,
    #[serde(skip_serializing_if = "is_default")]
    pub published_port: Option<u16>,
    pub publish_mode: String,
}

/// A service's virtual IP on one network.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct EndpointVirtualIp {
    #[serde(rename = "NetworkID")]
    pub network_id: String,
    /// The virtual IP in CIDR notation.
    pub addr: String,
}
