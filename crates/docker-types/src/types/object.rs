//! Fields that several swarm objects share.

use serde::{Deserialize, Serialize};

use super::is_default;

/// The version and the RFC 3339 timestamps of a swarm object.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Meta {
    pub version: ObjectVersion,
    pub created_at: String,
    pub updated_at: String,
}

/// The version of a swarm object, which increases with every change to the object.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct ObjectVersion {
    pub index: u64,
}

/// An operating system and a CPU architecture.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Platform {
    pub architecture: String,
    #[serde(rename = "OS")]
    pub os: String,
}

/// The resources that a node offers or a task reserves.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ResourceObject {
    #[serde(rename = "NanoCPUs", skip_serializing_if = "is_default")]
    pub nano_cpus: Option<u64>,
    #[serde(skip_serializing_if = "is_default")]
    pub memory_bytes: Option<u64>,
    #[serde(skip_serializing_if = "is_default")]
    pub generic_resources: Vec<GenericResource>,
}

/// A user-defined resource, such as GPUs.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct GenericResource {
    #[serde(skip_serializing_if = "is_default")]
    pub discrete_resource_spec: Option<DiscreteResourceSpec>,
    #[serde(skip_serializing_if = "is_default")]
    pub named_resource_spec: Option<NamedResourceSpec>,
}

/// A countable generic resource: its kind, such as `gpu`, and the number of units.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct DiscreteResourceSpec {
    pub kind: String,
    pub value: u64,
}

/// A generic resource that is identified by a name, such as the UUID of a GPU.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct NamedResourceSpec {
    pub kind: String,
    pub value: String,
}

/// The response to the creation of a service, secret or config.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct SwarmObjectCreated {
    #[serde(rename = "ID")]
    pub id: String,
    #[serde(skip_serializing_if = "is_default")]
    pub warnings: Vec<String>,
}
