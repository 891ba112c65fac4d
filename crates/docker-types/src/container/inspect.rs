//! Converts containers to the output of `container inspect`.

use std::path::Path;

use api::node::{Container, Image};
use api::types::ContainerPhase;
use model::{ContainerSpec, MountSource, Timestamp};
use serde::Serialize;

use super::settings::{ContainerConfig, HostConfig, container_config, host_config};
use super::{is_from_compose, network, verbatim};
use crate::convert::fields::{STORAGE_DRIVER, non_empty, optional_time};
use crate::convert::mount::{needs_long_syntax, short_options};
use crate::convert::summary;
use crate::types::{
    ContainerState, DriverData, Health, HealthcheckResult, MountPoint, NetworkSettings, OverlayDirs, is_default,
};

/// A container's state and configuration. Times are in RFC 3339 format.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct ContainerInspect {
    pub id: String,
    pub created: String,
    /// The program that the container runs.
    pub path: String,
    pub args: Vec<String>,
    pub state: ContainerState,
    /// The image ID. The reference that the user gave is in [`ContainerConfig::image`].
    pub image: String,
    pub resolv_conf_path: String,
    pub hostname_path: String,
    pub hosts_path: String,
    pub log_path: String,
    /// The container name with a leading slash.
    pub name: String,
    pub restart_count: u32,
    pub driver: String,
    pub platform: String,
    pub mount_label: String,
    pub process_label: String,
    pub app_armor_profile: String,
    #[serde(rename = "ExecIDs")]
    pub exec_ids: Option<Vec<String>>,
    pub host_config: HostConfig,
    pub graph_driver: DriverData,
    /// The size of the writable layer in bytes, if sizes were requested.
    #[serde(skip_serializing_if = "is_default")]
    pub size_rw: Option<u64>,
    /// The size of all layers in bytes, if sizes were requested.
    #[serde(skip_serializing_if = "is_default")]
    pub size_root_fs: Option<u64>,
    pub mounts: Vec<MountPoint>,
    pub config: ContainerConfig,
    pub network_settings: NetworkSettings,
}

/// Builds the output of `container inspect`. `image` supplies the settings that the container does not override; pass a
/// default value if the image was removed.
///
/// # Errors
/// Fails if the container's spec is invalid.
pub fn container_inspect(container: &Container, image: &Image) -> Result<ContainerInspect, api::Error> {
    let spec = match container.spec.clone() {
        Some(spec) => ContainerSpec::try_from(spec)?,
        None => ContainerSpec::default(),
    };
    let directory = Path::new(&container.log_path).parent().unwrap_or(Path::new(""));
    let has_files = summary::has_started(container);
    let file = |name: &str| if has_files { directory.join(name).display().to_string() } else { String::new() };
    let (size_rw, size_root_fs) = container.size_rw.zip(container.size_root_fs).unzip();
    let mut inspect = ContainerInspect {
        id: container.id.clone(),
        created: Timestamp(container.created_at).to_rfc3339(),
        path: container.args.first().cloned().unwrap_or_default(),
        args: container.args.iter().skip(1).cloned().collect(),
        state: state(container),
        image: container.image_id.clone(),
        resolv_conf_path: file("resolv.conf"),
        hostname_path: file("hostname"),
        hosts_path: file("hosts"),
        // Docker does not expose the cache of a remote driver.
        log_path: if spec.log.driver.is_remote() || !has_files { String::new() } else { container.log_path.clone() },
        name: format!("/{}", container.name),
        restart_count: container.status.as_ref().map_or(0, |status| status.restart_count),
        driver: STORAGE_DRIVER.into(),
        platform: "linux".into(),
        mount_label: container.mount_label.clone(),
        process_label: container.process_label.clone(),
        app_armor_profile: container.apparmor_profile.clone(),
        exec_ids: non_empty(container.execs.clone()),
        host_config: host_config(container, &spec),
        graph_driver: DriverData { data: Some(overlay_dirs(container, image, directory)), name: STORAGE_DRIVER.into() },
        size_rw,
        size_root_fs,
        mounts: container.mounts.iter().map(|mount| mount_point(mount, &spec)).collect(),
        config: container_config(container, &spec, image),
        network_settings: network::network_settings(container),
    };

    let ContainerInspect { config, host_config, mounts, network_settings, .. } = &mut inspect;
    verbatim::restore(container, config, host_config, mounts, network_settings);
    Ok(inspect)
}

fn overlay_dirs(container: &Container, image: &Image, directory: &Path) -> OverlayDirs {
    let path = |name: &str| directory.join(name).display().to_string();
    let pid = container.status.as_ref().and_then(|status| status.pid);
    OverlayDirs {
        lower_dir: image.layer_dirs.join(":"),
        // The root filesystem is mounted only in the container's mount namespace, so for a running container the path
        // goes through `/proc`.
        merged_dir: pid.map_or_else(|| path("rootfs"), |pid| format!("/proc/{pid}/root")),
        upper_dir: path("upper"),
        work_dir: path("work"),
    }
}

fn state(container: &Container) -> ContainerState {
    let status = container.status.clone().unwrap_or_default();
    let phase = status.phase();
    let result = |run: &api::node::HealthcheckResult| HealthcheckResult {
        start: optional_time(run.start),
        end: optional_time(run.end),
        exit_code: run.exit_code,
        output: run.output.clone(),
    };

    ContainerState {
        status: summary::state(&status).into(),
        running: summary::is_up(container),
        paused: phase == ContainerPhase::Paused,
        restarting: phase == ContainerPhase::Restarting,
        oom_killed: status.oom_killed,
        dead: phase == ContainerPhase::Dead,
        pid: status.pid.unwrap_or(0),
        exit_code: status.exit_code.unwrap_or(0),
        error: container.error.clone().unwrap_or_default(),
        started_at: optional_time(status.started_at),
        finished_at: optional_time(status.finished_at),
        health: (status.health() != api::types::Health::None).then(|| Health {
            status: summary::health(&status).into(),
            failing_streak: container.failing_streak,
            log: container.health_log.iter().map(result).collect(),
        }),
    }
}

/// Returns the `Mode` of a mount: the options of `-v`, in which Compose spells out `rw`. Docker's default for a named
/// volume is `z`.
fn mode(mount: &model::Mount, spec: &ContainerSpec) -> String {
    let is_short = !needs_long_syntax(mount);
    let options = if is_short { short_options(mount) } else { String::new() };
    match mount.source {
        _ if !options.is_empty() => options,
        MountSource::Volume { name: None, .. } => options,
        _ if is_short && is_from_compose(spec) => "rw".into(),
        MountSource::Volume { .. } => "z".into(),
        _ => options,
    }
}

pub(super) fn mount_point(point: &api::node::MountPoint, spec: &ContainerSpec) -> MountPoint {
    let declared = spec.mounts.iter().find(|mount| mount.target == point.target);
    let is_volume = point.kind == "volume";
    MountPoint {
        kind: point.kind.clone(),
        name: is_volume.then(|| point.name.clone()),
        source: point.source.clone(),
        destination: point.target.clone(),
        driver: is_volume.then(|| point.driver.clone()),
        mode: declared.map(|mount| mode(mount, spec)).unwrap_or_default(),
        rw: !point.read_only,
        propagation: match declared.map(|mount| &mount.source) {
            Some(MountSource::Bind { propagation, .. }) => propagation.as_str().into(),
            _ => String::new(),
        },
    }
}
