//! The body of `POST /containers/create`.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::map::string_or_list;
use super::{Empty, EndpointSettings, HealthConfig, HostConfig, OrderedMap, is_default};

/// The settings of a new container, before they are merged with those of its image.
#[derive(Debug, Clone, Default, PartialEq, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ContainerCreate {
    pub hostname: String,
    pub domainname: String,
    pub user: String,
    pub attach_stdin: bool,
    pub attach_stdout: bool,
    pub attach_stderr: bool,
    pub exposed_ports: BTreeMap<String, Empty>,
    pub tty: bool,
    pub open_stdin: bool,
    pub stdin_once: bool,
    pub env: Vec<String>,
    #[serde(deserialize_with = "string_or_list")]
    pub cmd: Option<Vec<String>>,
    pub healthcheck: HealthConfig,
    pub image: String,
    pub volumes: BTreeMap<String, Empty>,
    pub working_dir: String,
    /// `[]` clears the image's entrypoint. `[""]` also clears its command.
    #[serde(deserialize_with = "string_or_list")]
    pub entrypoint: Option<Vec<String>>,
    pub network_disabled: bool,
    /// The address on the first network. Since version 1.44, clients set it in the endpoint.
    pub mac_address: String,
    pub on_build: Vec<String>,
    pub labels: BTreeMap<String, String>,
    pub stop_signal: String,
    /// In seconds, or -1 to wait indefinitely.
    pub stop_timeout: Option<i64>,
    #[serde(deserialize_with = "string_or_list")]
    pub shell: Option<Vec<String>>,
    /// The default for `HostConfig.Runtime`, which docker-py sends here.
    pub runtime: String,
    pub host_config: HostConfig,
    pub networking_config: NetworkingConfig,
}

/// The networks that a new container joins.
#[derive(Debug, Clone, Default, PartialEq, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct NetworkingConfig {
    /// Endpoints by network name or ID.
    pub endpoints_config: OrderedMap<EndpointSettings>,
}

/// The parts of a create request whose spelling the model does not keep. Stored in [`model::AttachConfig::verbatim`].
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct VerbatimContainer {
    pub host_config: HostConfig,
    /// The names of the environment variables, in the order of the request.
    pub env_names: Vec<String>,
    pub volumes: Vec<String>,
    /// Whether `Entrypoint` was `[]`.
    pub empty_entrypoint: bool,
    /// Endpoint driver options by network name or ID.
    pub driver_opts: BTreeMap<String, BTreeMap<String, String>>,
    #[serde(skip_serializing_if = "is_default")]
    pub network_disabled: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub mac_address: String,
}
