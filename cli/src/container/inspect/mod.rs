//! `orca container inspect`, which prints Docker's JSON format.

mod config;
mod host_config;
mod network;

use std::path::{Path, PathBuf};

use api::node::{Container, Image, InspectContainerRequest, InspectImageRequest};
use api::types::{ContainerPhase, Health};
use clap::Args;
use model::{ContainerSpec, Timestamp};
use serde_json::{Map, Value as Json, json};

use crate::client::{Client, DaemonTarget};
use crate::error::Result;
use crate::inspect;
use crate::locate;
use crate::output::human;

/// Arguments of `orca container inspect`.
#[derive(Debug, Args)]
pub struct InspectArgs {
    /// Format output as json or with a Go template
    #[arg(short, long)]
    format: Option<String>,
    /// Display total file sizes
    #[arg(short, long)]
    size: bool,
    /// Container names or IDs
    #[arg(required = true)]
    containers: Vec<String>,
}

/// Prints a JSON array with one object per container. Reports unknown containers on stderr.
pub async fn inspect(host: &DaemonTarget, args: InspectArgs) -> Result<()> {
    let mut client = Client::connect(host).await?;
    let InspectArgs { format, size, containers } = args;
    inspect::print_all(format.as_deref(), &containers, async |name| find(&mut client, name, size).await).await
}

/// Looks up a container by name or ID and returns its Docker inspect object.
pub async fn find(client: &mut Client, name: &str, size: bool) -> Result<Json> {
    let (mut client, container) = locate::find(client, name).await?;
    let request = InspectContainerRequest { container, size };
    let container = client.node.inspect_container(request).await?.into_inner();
    // The image config supplies defaults for what the user did not set. The image may have been force-removed.
    let image = InspectImageRequest { image: container.image_id.clone() };
    let image = client.node.inspect_image(image).await.map(tonic::Response::into_inner).unwrap_or_default();
    describe(&container, &image)
}

/// Builds Docker's inspect object for a container.
fn describe(container: &Container, image: &Image) -> Result<Json> {
    let spec = match container.spec.clone() {
        Some(spec) => ContainerSpec::try_from(spec)?,
        None => ContainerSpec::default(),
    };
    let args: Vec<&str> = container.args.iter().skip(1).map(String::as_str).collect();
    let directory = Path::new(&container.log_path).parent().unwrap_or(Path::new(""));
    let file = |name: &str| directory.join("files").join(name).display().to_string();
    let mut object = json!({
        "Id": container.id,
        "Created": Timestamp(container.created_at).to_rfc3339(),
        "Path": container.args.first().cloned().unwrap_or_default(),
        "Args": args,
        "State": state(container),
        "Image": container.image_id,
        "ResolvConfPath": file("resolv.conf"),
        "HostnamePath": file("hostname"),
        "HostsPath": file("hosts"),
        "LogPath": container.log_path,
        "Name": format!("/{}", container.name),
        "RestartCount": container.status.as_ref().map_or(0, |status| status.restart_count),
        "Driver": "overlay2",
        "Platform": "linux",
        "MountLabel": container.mount_label,
        "ProcessLabel": container.process_label,
        "AppArmorProfile": container.apparmor_profile,
        "ExecIDs": if container.execs.is_empty() { Json::Null } else { json!(container.execs) },
        "HostConfig": host_config::describe(container, &spec),
        "GraphDriver": {
            "Data": {
                "LowerDir": image.layer_dirs.join(":"),
                "MergedDir": merged_dir(container, directory),
                "UpperDir": directory.join("upper"),
                "WorkDir": directory.join("work"),
            },
            "Name": "overlay2",
        },
    });
    if let (Some(size_rw), Some(all)) = (container.size_rw, container.size_root_fs) {
        object["SizeRw"] = json!(size_rw);
        object["SizeRootFs"] = json!(all);
    }
    object["Mounts"] = json!(mounts(container, &spec));
    object["Config"] = config::describe(container, &spec, image);
    object["NetworkSettings"] = network::describe(container);
    Ok(object)
}

/// Returns the path of a container's root filesystem. It is mounted only in the container's mount namespace, so for a
/// running container the path goes through `/proc`.
fn merged_dir(container: &Container, directory: &Path) -> PathBuf {
    let pid = container.status.as_ref().and_then(|status| status.pid);
    pid.map_or_else(|| directory.join("rootfs"), |pid| format!("/proc/{pid}/root").into())
}

fn time(at: i64) -> String {
    if at == 0 { "0001-01-01T00:00:00Z".into() } else { Timestamp(at).to_rfc3339() }
}

fn state(container: &Container) -> Json {
    let status = container.status.clone().unwrap_or_default();
    let phase = status.phase();
    let mut state = json!({
        "Status": human::state(&status),
        "Running": matches!(phase, ContainerPhase::Running | ContainerPhase::Paused | ContainerPhase::Restarting),
        "Paused": phase == ContainerPhase::Paused,
        "Restarting": phase == ContainerPhase::Restarting,
        "OOMKilled": status.oom_killed,
        "Dead": phase == ContainerPhase::Dead,
        "Pid": status.pid.unwrap_or(0),
        "ExitCode": status.exit_code.unwrap_or(0),
        "Error": container.error.clone().unwrap_or_default(),
        "StartedAt": time(status.started_at),
        "FinishedAt": time(status.finished_at),
    });
    if status.health() != Health::None {
        let run = |run: &api::node::HealthcheckResult| json!({ "Start": time(run.start), "End": time(run.end), "ExitCode": run.exit_code, "Output": run.output });
        let log: Vec<Json> = container.health_log.iter().map(run).collect();
        state["Health"] =
            json!({ "Status": human::health(&status), "FailingStreak": container.failing_streak, "Log": log });
    }
    state
}

fn mounts(container: &Container, spec: &ContainerSpec) -> Vec<Json> {
    let mount = |mount: &api::node::MountPoint| {
        let mut object = Map::new();
        object.insert("Type".into(), json!(mount.kind));
        let is_volume = mount.kind == "volume";
        if is_volume {
            object.insert("Name".into(), json!(mount.name));
        }
        object.insert("Source".into(), json!(mount.source));
        object.insert("Destination".into(), json!(mount.target));
        if is_volume {
            object.insert("Driver".into(), json!("local"));
        }
        object.insert("Mode".into(), json!(mode(spec, mount)));
        object.insert("RW".into(), json!(!mount.read_only));
        object.insert("Propagation".into(), json!(propagation(spec, mount)));
        Json::Object(object)
    };
    // tmpfs mounts are listed in HostConfig instead.
    container.mounts.iter().filter(|mount| mount.kind != "tmpfs").map(mount).collect()
}

/// Returns the options of a mount in `-v` syntax.
fn mode(spec: &ContainerSpec, point: &api::node::MountPoint) -> String {
    let declared = spec.mounts.iter().find(|mount| mount.target == point.target);
    declared.map_or_else(String::new, |mount| host_config::mode(mount).join(","))
}

/// Returns the propagation mode of a bind mount (`rprivate` by default), or an empty string for other mount types.
fn propagation(spec: &ContainerSpec, point: &api::node::MountPoint) -> String {
    let declared = spec.mounts.iter().find(|mount| mount.target == point.target);
    match declared.map(|mount| &mount.source) {
        Some(model::MountSource::Bind { propagation, .. }) => propagation.as_str().to_owned(),
        _ => String::new(),
    }
}
