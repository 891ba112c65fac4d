//! The response of `GET /version`, and the output of `orca version`, which includes that response.

use std::collections::BTreeMap;

use serde::Serialize;

use super::is_default;

/// The versions of the client and the daemon.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct VersionInfo {
    pub client: ClientVersion,
    /// Not set if the daemon is unreachable.
    pub server: Option<SystemVersion>,
}

/// The version and platform of the CLI.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct ClientVersion {
    pub platform: PlatformInfo,
    pub version: String,
    pub api_version: String,
    #[serde(rename = "DefaultAPIVersion")]
    pub default_api_version: String,
    pub os: String,
    pub arch: String,
    pub context: String,
}

/// The version and platform of the daemon.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct SystemVersion {
    pub platform: PlatformInfo,
    pub version: String,
    pub api_version: String,
    #[serde(rename = "MinAPIVersion")]
    pub min_api_version: String,
    pub os: String,
    pub arch: String,
    pub experimental: bool,
    pub kernel_version: String,
    pub components: Vec<ComponentVersion>,
    /// Set, though empty, only in the Engine API, whose clients expect this key and `git_commit`.
    #[serde(skip_serializing_if = "is_default")]
    pub go_version: Option<String>,
    #[serde(skip_serializing_if = "is_default")]
    pub git_commit: Option<String>,
}

/// The name of the product.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct PlatformInfo {
    pub name: String,
}

/// The version of one part of the daemon.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct ComponentVersion {
    pub name: String,
    pub version: String,
    #[serde(skip_serializing_if = "is_default")]
    pub details: BTreeMap<String, String>,
}
