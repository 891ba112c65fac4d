//! The response of `GET /nodes/{id}`.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{Meta, Platform, ResourceObject, TlsInfo, is_default};

/// A member of the swarm.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Node {
    #[serde(rename = "ID")]
    pub id: String,
    #[serde(flatten)]
    pub meta: Meta,
    pub spec: NodeSpec,
    pub description: NodeDescription,
    pub status: NodeStatus,
    #[serde(skip_serializing_if = "is_default")]
    pub manager_status: Option<ManagerStatus>,
}

/// The settings of a node that an operator controls.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct NodeSpec {
    #[serde(skip_serializing_if = "is_default")]
    pub name: String,
    pub labels: BTreeMap<String, String>,
    pub role: String,
    pub availability: String,
}

/// What a node reports about itself.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct NodeDescription {
    pub hostname: String,
    pub platform: Platform,
    pub resources: ResourceObject,
    pub engine: EngineDescription,
    #[serde(rename = "TLSInfo", skip_serializing_if = "is_default")]
    pub tls_info: TlsInfo,
    /// The names of the node's volumes. An Orca extension.
    pub volumes: Vec<String>,
}

/// The version and labels of a node's daemon.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct EngineDescription {
    #[serde(skip_serializing_if = "is_default")]
    pub engine_version: String,
    #[serde(skip_serializing_if = "is_default")]
    pub labels: BTreeMap<String, String>,
    #[serde(skip_serializing_if = "is_default")]
    pub plugins: Vec<PluginDescription>,
}

/// A plugin that a node has.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct PluginDescription {
    #[serde(rename = "Type")]
    pub kind: String,
    pub name: String,
}

/// The state and address of a node, as the managers see them.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct NodeStatus {
    pub state: String,
    pub addr: String,
    /// The names of the node's conditions, such as `DiskPressure`. An Orca extension.
    pub conditions: Vec<&'static str>,
}

/// A manager's membership in the Raft group.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct ManagerStatus {
    #[serde(skip_serializing_if = "is_default")]
    pub leader: bool,
    pub reachability: String,
    pub addr: String,
}
