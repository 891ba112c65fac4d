//! Shows the settings of a container as the Engine API client that created it spelled them.

use std::collections::{BTreeMap, BTreeSet};
use std::mem::take;

use api::node::Container;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::{ContainerConfig, HostConfig, Resources};
use crate::types::{Inheritable, MountPoint, NetworkSettings, is_default};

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

/// Replaces the settings that were derived from the model. Does nothing for containers of other clients.
pub fn restore(
    container: &Container,
    config: &mut ContainerConfig,
    host: &mut HostConfig,
    mounts: &mut [MountPoint],
    network: &mut NetworkSettings,
) {
    let json = container.attach_config.as_ref().map_or("", |attach| attach.verbatim.as_str());
    let Ok(json) = serde_json::from_str::<Value>(json) else { return };
    let Ok(mut sent) = VerbatimContainer::deserialize(&json) else { return };
    sent.host_config.resources = Resources::deserialize(&json["HostConfig"]).unwrap_or_default();

    // An adopted copy follows the containers of its project when they are replaced.
    if container.task.is_some() {
        sent.host_config.volumes_from.clone_from(&host.volumes_from);
    }

    for attachment in &container.attachments {
        let options = sent.driver_opts.get(&attachment.network).or(sent.driver_opts.get(&attachment.network_id));
        if let Some(endpoint) = network.networks.0.get_mut(&attachment.network) {
            endpoint.driver_opts = options.cloned().or(endpoint.driver_opts.take());
        }
    }
    restore_config(config, &sent);
    restore_modes(mounts, &sent.host_config);
    *host = host_config(take(host), sent.host_config);
}

fn restore_config(config: &mut ContainerConfig, sent: &VerbatimContainer) {
    let order: BTreeMap<&str, usize> = sent.env_names.iter().map(String::as_str).zip(0..).collect();
    if let Some(env) = &mut config.env {
        env.sort_by_key(|entry| order.get(entry.split('=').next().unwrap_or_default()).copied().unwrap_or(usize::MAX));
    }

    // An anonymous volume in `Mounts` is not repeated in `Volumes`.
    let mounted: BTreeSet<&String> =
        sent.host_config.mounts.iter().filter(|it| it.source.is_empty()).map(|it| &it.target).collect();
    config.volumes.iter_mut().for_each(|volumes| volumes.retain(|path, _| !mounted.contains(path)));
    config.volumes.take_if(|volumes| volumes.is_empty());
    if sent.empty_entrypoint {
        config.entrypoint = Some(Inheritable::Own(Vec::new()));
    }

    for path in &sent.volumes {
        config.volumes.get_or_insert_default().insert(path.clone(), Value::Object(Map::new()));
    }

    config.network_disabled = sent.network_disabled;
    config.mac_address.clone_from(&sent.mac_address);
}

fn restore_modes(mounts: &mut [MountPoint], sent: &HostConfig) {
    let modes: BTreeMap<&str, &str> =
        sent.binds.iter().flatten().filter_map(|bind| bind.split_once(':')?.1.split_once(':')).collect();
    for mount in mounts {
        if let Some(mode) = modes.get(mount.destination.as_str()) {
            mount.mode = (*mode).to_owned();
        }
    }
}

/// Keeps the `derived` settings that the node completes or that can be updated.
fn host_config(derived: HostConfig, sent: HostConfig) -> HostConfig {
    let is_resolved =
        matches!(sent.network_mode.as_str(), "" | "default") || sent.network_mode.starts_with("container:");
    let mut security_opt = sent.security_opt;

    // Docker adds `label=disable` to the options of a privileged container.
    if !security_opt.iter().flatten().any(|option| option.starts_with("label")) {
        for option in derived.security_opt.iter().flatten().filter(|option| option.starts_with("label")) {
            security_opt.get_or_insert_default().push(option.clone());
        }
    }

    HostConfig {
        binds: sent.binds,
        network_mode: if is_resolved { derived.network_mode } else { sent.network_mode },
        port_bindings: sent.port_bindings,
        volume_driver: sent.volume_driver,
        volumes_from: sent.volumes_from,
        console_size: sent.console_size,
        cap_add: sent.cap_add,
        cap_drop: sent.cap_drop,
        dns: sent.dns,
        dns_options: sent.dns_options,
        dns_search: sent.dns_search,
        extra_hosts: sent.extra_hosts,
        group_add: sent.group_add,
        security_opt,
        tmpfs: sent.tmpfs,
        isolation: sent.isolation,
        mounts: sent.mounts,
        masked_paths: derived.masked_paths.or(sent.masked_paths),
        readonly_paths: derived.readonly_paths.or(sent.readonly_paths),
        init: derived.init.or(sent.init),
        resources: resources(derived.resources, sent.resources),
        ..derived
    }
}

fn resources(mut derived: Resources, sent: Resources) -> Resources {
    // The daemon's default ulimits come last.
    let order: BTreeMap<String, usize> = sent.ulimits.into_iter().flatten().map(|it| it.name).zip(0..).collect();
    if let Some(ulimits) = &mut derived.ulimits {
        ulimits.sort_by_key(|limit| order.get(&limit.name).copied().unwrap_or(usize::MAX));
    }

    Resources { devices: sent.devices.filter(|devices| !devices.is_empty()).or(derived.devices), ..derived }
}
