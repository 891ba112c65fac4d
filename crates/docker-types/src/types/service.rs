//! The response of `GET /services/{id}`.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{Empty, Meta, NetworkAttachmentConfig, ObjectVersion, TaskSpec, is_default};

/// The settings of a volume under each Compose key; see [`model::VolumePolicy::sections`].
pub type VolumePolicySettings = BTreeMap<&'static str, BTreeMap<String, String>>;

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
    /// The spec before the latest update. A rollback skips updates that changed nothing or never succeeded.
    #[serde(skip_serializing_if = "is_default")]
    pub previous_spec: Option<ServiceSpec>,
    #[serde(skip_serializing_if = "is_default")]
    pub update_status: Option<UpdateStatus>,
    #[serde(skip_serializing_if = "is_default")]
    pub job_status: Option<JobStatus>,
    /// An Orca extension.
    #[serde(skip_serializing_if = "is_default")]
    pub autoscale: Option<String>,
    /// An Orca extension.
    #[serde(skip_serializing_if = "is_default")]
    pub anti_affinity: Vec<String>,
    /// An Orca extension.
    #[serde(skip_serializing_if = "is_default")]
    pub ordered: bool,
    /// An Orca extension.
    #[serde(skip_serializing_if = "is_default")]
    pub schedule: Option<super::JobSchedule>,
    /// An Orca extension.
    #[serde(skip_serializing_if = "is_default")]
    pub canary: Option<super::Canary>,
    /// An Orca extension: the endpoints in effect, as for `--endpoint`.
    #[serde(skip_serializing_if = "is_default")]
    pub named_endpoints: Vec<String>,
    /// An Orca extension: the backups and standby copies in effect, by volume name.
    #[serde(skip_serializing_if = "is_default")]
    pub volume_policies: BTreeMap<String, VolumePolicySettings>,
    /// An Orca extension: the settings of the probes, by kind.
    #[serde(skip_serializing_if = "is_default")]
    pub probes: BTreeMap<&'static str, String>,
    /// Only in a list, on request.
    #[serde(skip_serializing_if = "is_default")]
    pub service_status: Option<ServiceStatus>,
}

/// The desired state of a service.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ServiceSpec {
    pub name: String,
    pub labels: BTreeMap<String, String>,
    pub task_template: TaskSpec,
    pub mode: ServiceMode,
    /// Deprecated. Applies if the task template has no networks.
    #[serde(skip_serializing_if = "is_default")]
    pub networks: Vec<NetworkAttachmentConfig>,
    pub endpoint_spec: EndpointSpec,
    /// An Orca extension that clients can only read; see [`model::ServiceSpec::routes`].
    #[serde(skip_serializing_if = "is_default", skip_deserializing)]
    pub routes: Vec<super::Route>,
    /// An Orca extension; see [`model::ServiceSpec::singleton`].
    #[serde(skip_serializing_if = "is_default")]
    pub singleton: Option<bool>,
    #[serde(skip_serializing_if = "is_default")]
    pub update_config: Option<UpdateConfig>,
    #[serde(skip_serializing_if = "is_default")]
    pub rollback_config: Option<UpdateConfig>,
}

impl ServiceSpec {
    /// Returns the networks of the tasks, from whichever field lists them.
    pub fn attachments(&self) -> &[NetworkAttachmentConfig] {
        if self.task_template.networks.is_empty() { &self.networks } else { &self.task_template.networks }
    }
}

/// How many tasks a service runs, and whether they run to completion. At most one field is set.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ServiceMode {
    #[serde(skip_serializing_if = "is_default")]
    pub replicated: Option<Replicated>,
    #[serde(skip_serializing_if = "is_default")]
    pub global: Option<Empty>,
    #[serde(skip_serializing_if = "is_default")]
    pub replicated_job: Option<ReplicatedJob>,
    #[serde(skip_serializing_if = "is_default")]
    pub global_job: Option<Empty>,
}

/// The size of a replicated service. The default is 1.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Replicated {
    pub replicas: Option<u32>,
}

/// The size of a replicated job.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ReplicatedJob {
    /// The default is 1.
    pub max_concurrent: Option<u32>,
    /// The default is `max_concurrent`.
    pub total_completions: Option<u32>,
}

/// The task counts of a service.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct ServiceStatus {
    pub running_tasks: usize,
    pub desired_tasks: usize,
    /// Zero unless the service is a job.
    pub completed_tasks: usize,
}

/// The response of `POST /services/{id}/update`.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct ServiceUpdateResponse {
    pub warnings: Vec<String>,
}

/// The strategy for a rolling update or rollback. Durations are in nanoseconds.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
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
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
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
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct EndpointPortConfig {
    #[serde(skip_serializing_if = "is_default")]
    pub name: String,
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
