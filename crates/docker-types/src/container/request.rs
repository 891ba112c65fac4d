//! Converts the requests that create, update and commit a container. Pure.

use api::node::{CreateContainerRequest, UpdateContainerRequest};
use model::AttachConfig;
use serde::Deserialize;
use serde_json::{Value, json};

use super::verbatim::VerbatimContainer;
use super::{ContainerCreate, HostConfig, Resources, request_network, resources, settings};
use crate::json::{InvalidField, from_value};
use crate::parse::fields::non_zero;
use crate::parse::value_error::{ValueError, invalid};
use crate::types::RestartPolicy;

/// Reads the body of a create request, including the resources that are embedded in `HostConfig`.
///
/// # Errors
/// Fails if a value has the wrong type or is out of range.
pub fn container_body(json: &Value) -> Result<ContainerCreate, InvalidField> {
    #[derive(Default, Deserialize)]
    #[serde(rename_all = "PascalCase", default)]
    struct Embedded {
        host_config: Resources,
    }
    let mut body: ContainerCreate = from_value(json)?;
    body.host_config.resources = from_value::<Embedded>(json)?.host_config;
    if body.host_config.runtime.is_empty() {
        body.host_config.runtime.clone_from(&body.runtime);
    }
    Ok(body)
}

/// Builds the request for a container without a name. Adds a warning for each setting that has no effect.
///
/// # Errors
/// Fails if a setting is invalid, or if ignoring it would weaken the container's isolation.
pub fn container_create(
    body: ContainerCreate,
    warnings: &mut Vec<String>,
) -> Result<CreateContainerRequest, ValueError> {
    let attach = attach_config(&body)?;
    let network = request_network::mode(&body, warnings)?;
    let ports = request_network::published(&body.host_config.port_bindings)?;
    let auto_remove = body.host_config.auto_remove;
    let publish_all = body.host_config.publish_all_ports;
    let spec = settings::spec(body, warnings)?;

    Ok(CreateContainerRequest {
        spec: Some(spec.into()),
        network: Some(network.into()),
        ports: ports.into_iter().map(Into::into).collect(),
        auto_remove,
        publish_all,
        attach_config: Some(attach.into()),
        name: None,
        secrets: Vec::new(),
        configs: Vec::new(),
    })
}

fn attach_config(body: &ContainerCreate) -> Result<AttachConfig, ValueError> {
    let endpoints = body.networking_config.endpoints_config.0.iter();
    let verbatim = VerbatimContainer {
        host_config: body.host_config.clone(),
        env_names: body.env.iter().filter_map(|entry| entry.split('=').next()).map(str::to_owned).collect(),
        volumes: body.volumes.keys().cloned().collect(),
        driver_opts: endpoints
            .filter_map(|(name, it)| Some((request_network::name(name).into(), it.driver_opts.clone()?)))
            .collect(),
        empty_entrypoint: body.entrypoint.as_ref().is_some_and(Vec::is_empty),
        network_disabled: body.network_disabled,
        mac_address: body.mac_address.clone(),
    };

    let [rows, columns] = body.host_config.console_size;
    Ok(AttachConfig {
        stdin: body.attach_stdin,
        stdout: body.attach_stdout,
        stderr: body.attach_stderr,
        id_file: body.host_config.container_id_file.clone(),
        stdin_once: Some(body.stdin_once),
        verbatim: serde_json::to_string(&verbatim).map_err(invalid("HostConfig"))?,
        rows,
        columns,
    })
}

/// Reads the body of an update request, which has the resources and the restart policy of a `HostConfig`.
///
/// # Errors
/// Fails if a value has the wrong type or is out of range.
pub fn update_body(json: &Value) -> Result<(Resources, RestartPolicy), ValueError> {
    let host: HostConfig = from_value(json).map_err(invalid("JSON"))?;
    Ok((from_value(json).map_err(invalid("JSON"))?, host.restart_policy))
}

/// Builds the request that changes the resources and the restart policy of `container`. Zero leaves a limit unchanged.
/// Adds a warning for each setting that cannot be changed.
///
/// # Errors
/// Fails if a setting is invalid.
pub fn container_update(
    container: String,
    given: Resources,
    policy: &RestartPolicy,
    warnings: &mut Vec<String>,
) -> Result<UpdateContainerRequest, ValueError> {
    let limits = model::Limits { pids: given.pids_limit, ..resources::limits(&given, warnings)? };
    let per_device = model::BlockIo { weight: None, ..limits.block_io.clone() };
    warnings.extend(resources::discarded(&[
        ("A per-device I/O limit", per_device != model::BlockIo::default()),
        ("CgroupParent", !given.cgroup_parent.is_empty()),
        ("Devices", given.devices.and_then(non_zero).is_some()),
        ("DeviceCgroupRules", given.device_cgroup_rules.and_then(non_zero).is_some()),
        ("DeviceRequests", given.device_requests.and_then(non_zero).is_some()),
        ("Ulimits", given.ulimits.and_then(non_zero).is_some()),
    ]));

    Ok(UpdateContainerRequest {
        container,
        limits: Some(limits.into()),
        memory_reservation: non_zero(given.memory_reservation),
        restart: if policy.name.is_empty() { None } else { Some(resources::restart(policy)?.into()) },
    })
}

/// Converts the body of a commit to the `config` object of an OCI image, as JSON.
pub fn commit_config(body: ContainerCreate) -> String {
    let config = json!({
        "User": body.user,
        "ExposedPorts": body.exposed_ports,
        "Env": body.env,
        "Entrypoint": body.entrypoint,
        "Cmd": body.cmd,
        "Healthcheck": non_zero(body.healthcheck),
        "Volumes": body.volumes,
        "WorkingDir": body.working_dir,
        "OnBuild": body.on_build,
        "Labels": body.labels,
        "StopSignal": non_zero(body.stop_signal),
    });
    config.to_string()
}
