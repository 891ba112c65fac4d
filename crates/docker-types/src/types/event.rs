//! The messages of `GET /events`.

use std::collections::BTreeMap;

use serde::Serialize;

use super::is_default;

/// An event. Container and image events also have the legacy fields `status`, `id` and `from`, which Docker keeps for
/// old clients.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct EventMessage {
    #[serde(rename = "Type")]
    pub kind: String,
    pub action: String,
    pub actor: EventActor,
    /// `local` or `swarm`.
    #[serde(rename = "scope")]
    pub scope: String,
    /// Unix time in seconds.
    #[serde(rename = "time")]
    pub time: i64,
    /// Unix time in nanoseconds.
    #[serde(rename = "timeNano")]
    pub time_nano: i64,
    #[serde(rename = "status", skip_serializing_if = "is_default")]
    pub status: Option<String>,
    #[serde(rename = "id", skip_serializing_if = "is_default")]
    pub id: Option<String>,
    #[serde(rename = "from", skip_serializing_if = "is_default")]
    pub from: Option<String>,
}

/// The object that an event is about.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct EventActor {
    #[serde(rename = "ID")]
    pub id: String,
    pub attributes: BTreeMap<String, String>,
}
