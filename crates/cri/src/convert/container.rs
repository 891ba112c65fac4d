//! The containers of pods.

use std::collections::BTreeMap;

use agent::containers::{LimitChange, MemberView};
use agent::pods::{MemberState, NewMember, base_container};
use agent::record::{PodMember, SandboxId};
use k8s_cri::v1 as wire;
use model::{
    ContainerSpec, Device, DeviceRequest, Limits, Mount, MountSource, Propagation, Recursive, Relabel, Resources,
};
use prost::Message;

use super::{non_empty, security};
use crate::status::{Result, invalid, required, unsupported};

/// The exit code of a container whose process could not be started.
const START_ERROR_CODE: i32 = 128;

/// Converts the configuration of a container in `sandbox`. Blocks to read a seccomp profile.
pub fn new_member(sandbox: SandboxId, config: wire::ContainerConfig) -> Result<NewMember> {
    let description = describe(&config).encode_to_vec();
    let metadata = required("container metadata", config.metadata)?;
    let linux = config.linux.unwrap_or_default();
    let resources = linux.resources.unwrap_or_default();
    let context = linux.security_context.unwrap_or_default();
    let namespaces = context.namespace_options.clone().unwrap_or_default();
    security::check_user_namespace(&namespaces)?;

    let member = PodMember {
        sandbox,
        log_path: non_empty(config.log_path),
        group_policy: security::group_policy(&context),
        cgroup_files: resources.unified.clone().into_iter().collect(),
        hugepages: resources.hugepage_limits.iter().map(|it| (it.page_size.clone(), it.limit)).collect(),
        description: Some(description),
    };

    let cdi_device = |device: &wire::CdiDevice| {
        DeviceRequest::cdi(&device.name)
            .ok_or_else(|| invalid("CDI device", &device.name, "expected VENDOR/CLASS=NAME"))
    };
    let mut spec = ContainerSpec {
        image: required("image", config.image.and_then(|image| non_empty(image.image)))?,
        entrypoint: Some(config.command).filter(|words| !words.is_empty()),
        command: Some(config.args).filter(|words| !words.is_empty()),
        env: environment(config.envs)?,
        working_dir: non_empty(config.working_dir),
        tty: config.tty,
        open_stdin: config.stdin,
        mounts: mounts(config.mounts)?,
        devices: config.devices.into_iter().map(device).collect(),
        device_requests: config.cdi_devices.iter().map(cdi_device).collect::<Result<_>>()?,
        resources: Resources { limits: limits(&resources), ..Resources::default() },
        oom_score_adj: Some(i32::try_from(resources.oom_score_adj).unwrap_or(i32::MAX)),
        ..base_container()
    };
    security::apply(context, &mut spec)?;

    let pid = security::pid_sharing(&namespaces)?;
    Ok(NewMember { name: metadata.name, attempt: metadata.attempt, spec, pid, stdin_once: config.stdin_once, member })
}

/// Returns the fields that later calls need. The environment is left out, because it has the values of Secrets.
fn describe(config: &wire::ContainerConfig) -> wire::ContainerConfig {
    wire::ContainerConfig {
        metadata: config.metadata.clone(),
        image: config.image.clone(),
        mounts: config.mounts.clone(),
        labels: config.labels.clone(),
        annotations: config.annotations.clone(),
        stdin: config.stdin,
        stdin_once: config.stdin_once,
        tty: config.tty,
        ..Default::default()
    }
}

/// Returns what [`new_member`] has kept of a container's configuration.
pub fn description(view: &MemberView) -> wire::ContainerConfig {
    wire::ContainerConfig::decode(view.member.description.as_deref().unwrap_or_default()).unwrap_or_default()
}

fn environment(variables: Vec<wire::KeyValue>) -> Result<BTreeMap<String, String>> {
    let convert = |wire::KeyValue { key, value }| {
        if key.is_empty() || key.contains(['=', '\0']) || value.contains('\0') {
            return Err(invalid(
                "environment variable",
                key,
                "a name cannot be empty or contain =, and neither part NUL",
            ));
        }
        Ok((key, value))
    };
    variables.into_iter().map(convert).collect()
}

fn device(device: wire::Device) -> Device {
    let permissions = non_empty(device.permissions).unwrap_or_else(|| "rwm".into());
    Device { source: device.host_path, target: device.container_path, permissions }
}

/// Converts the mounts. Of several with one target, the last counts.
fn mounts(mounts: Vec<wire::Mount>) -> Result<Vec<Mount>> {
    let by_target = mounts.into_iter().map(|wire| mount(wire).map(|mount| (mount.target.clone(), mount)));
    Ok(by_target.collect::<Result<BTreeMap<_, _>>>()?.into_values().collect())
}

fn mount(mount: wire::Mount) -> Result<Mount> {
    if mount.image.is_some() {
        return Err(unsupported("image volumes in pods"));
    }
    if !mount.uid_mappings.is_empty() || !mount.gid_mappings.is_empty() {
        return Err(unsupported("ID-mapped mounts in pods"));
    }

    let propagation = match mount.propagation() {
        wire::MountPropagation::PropagationPrivate => Propagation::Rprivate,
        wire::MountPropagation::PropagationHostToContainer => Propagation::Rslave,
        wire::MountPropagation::PropagationBidirectional => Propagation::Rshared,
    };
    if mount.recursive_read_only && !(mount.readonly && propagation == Propagation::Rprivate) {
        let reason = "a recursively read-only mount must be read-only and have no propagation";
        return Err(invalid("mount", mount.container_path, reason));
    }

    let source = MountSource::Bind {
        path: mount.host_path,
        create: true,
        propagation,
        recursive: if mount.recursive_read_only { Recursive::Readonly } else { Recursive::Writable },
        relabel: mount.selinux_relabel.then_some(Relabel::Private),
    };
    Ok(Mount { target: model::clean_container_path(&mount.container_path), read_only: mount.readonly, source })
}

/// Converts the limits, in which 0 stands for an absent value. A container gets swap only if it asks for some.
fn limits(resources: &wire::LinuxContainerResources) -> Limits {
    let positive = |value: i64| u64::try_from(value).ok().filter(|value| *value > 0);
    let non_zero = |value: i64| Some(value).filter(|value| *value != 0);

    Limits {
        cpu_period: positive(resources.cpu_period),
        cpu_quota: non_zero(resources.cpu_quota),
        cpu_shares: positive(resources.cpu_shares),
        cpuset: non_empty(resources.cpuset_cpus.clone()),
        cpuset_mems: non_empty(resources.cpuset_mems.clone()),
        memory: positive(resources.memory_limit_in_bytes),
        memory_swap: non_zero(resources.memory_swap_limit_in_bytes).or(non_zero(resources.memory_limit_in_bytes)),
        ..Limits::default()
    }
}

/// Converts an update of the limits.
pub fn limit_change(resources: wire::LinuxContainerResources) -> LimitChange {
    LimitChange {
        limits: limits(&resources),
        cgroup_files: resources.unified.into_iter().collect(),
        ..Default::default()
    }
}

fn resources(view: &MemberView) -> wire::LinuxContainerResources {
    let signed = |value: Option<u64>| value.and_then(|value| i64::try_from(value).ok()).unwrap_or_default();
    let hugepages = view.member.hugepages.clone().into_iter();
    let limits = &view.limits;

    wire::LinuxContainerResources {
        cpu_period: signed(limits.cpu_period),
        cpu_quota: limits.cpu_quota.unwrap_or_default(),
        cpu_shares: signed(limits.cpu_shares),
        memory_limit_in_bytes: signed(limits.memory),
        memory_swap_limit_in_bytes: limits.memory_swap.unwrap_or_default(),
        oom_score_adj: view.oom_score_adj.unwrap_or_default().into(),
        cpuset_cpus: limits.cpuset.clone().unwrap_or_default(),
        cpuset_mems: limits.cpuset_mems.clone().unwrap_or_default(),
        hugepage_limits: hugepages.map(|(page_size, limit)| wire::HugepageLimit { page_size, limit }).collect(),
        unified: view.member.cgroup_files.clone().into_iter().collect(),
    }
}

/// Returns the state of a container.
pub fn state(view: &MemberView) -> wire::ContainerState {
    match MemberState::of(view) {
        MemberState::Created => wire::ContainerState::ContainerCreated,
        MemberState::Running => wire::ContainerState::ContainerRunning,
        MemberState::Exited => wire::ContainerState::ContainerExited,
    }
}

/// Returns the row of a container in a list.
pub fn summary(view: &MemberView) -> wire::Container {
    let config = description(view);
    wire::Container {
        id: view.id.to_string(),
        pod_sandbox_id: view.member.sandbox.to_string(),
        metadata: config.metadata,
        image: config.image,
        image_ref: view.image_id.clone(),
        image_id: view.image_id.clone(),
        state: state(view).into(),
        created_at: view.created_at.0,
        labels: config.labels,
        annotations: config.annotations,
    }
}

/// Returns the status of a container. `image` is its image, if that still exists.
pub fn status(
    view: &MemberView,
    image: Option<wire::Image>,
    user: Option<wire::LinuxContainerUser>,
) -> wire::ContainerStatus {
    let config = description(view);
    let image = image.unwrap_or_default();
    let mut name = config.image.unwrap_or_default();
    // The kubelet creates a container by the ID of its image, and shows this name in the pod's status.
    name.image = image.repo_tags.into_iter().next().unwrap_or(name.image);

    let mut status = wire::ContainerStatus {
        id: view.id.to_string(),
        metadata: config.metadata,
        state: state(view).into(),
        created_at: view.created_at.0,
        started_at: view.status.started_at.0,
        image: Some(name),
        image_ref: image.repo_digests.into_iter().next().unwrap_or_else(|| view.image_id.clone()),
        image_id: view.image_id.clone(),
        labels: config.labels,
        annotations: config.annotations,
        mounts: config.mounts,
        log_path: view.member.log_path.clone().unwrap_or_default(),
        resources: Some(wire::ContainerResources { linux: Some(resources(view)), windows: None }),
        user: Some(wire::ContainerUser { linux: user }),
        ..Default::default()
    };
    if MemberState::of(view) == MemberState::Exited {
        add_exit(view, &mut status);
    }
    status
}

fn add_exit(view: &MemberView, status: &mut wire::ContainerStatus) {
    // The kubelet's backoff begins at this time, so a container that never ran needs one too.
    status.finished_at = view.status.finished_at.max(view.created_at).0;
    status.exit_code = view.status.exit_code.filter(|_| view.error.is_none()).unwrap_or(START_ERROR_CODE);
    status.message = view.error.as_ref().map(ToString::to_string).unwrap_or_default();

    let reason = match status.exit_code {
        _ if view.error.is_some() => "StartError",
        _ if view.status.oom_killed => "OOMKilled",
        0 => "Completed",
        _ => "Error",
    };
    status.reason = reason.into();
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config() -> wire::ContainerConfig {
        wire::ContainerConfig {
            metadata: Some(wire::ContainerMetadata { name: "web".into(), attempt: 0 }),
            image: Some(wire::ImageSpec { image: "nginx".into(), ..Default::default() }),
            ..Default::default()
        }
    }

    fn convert(config: wire::ContainerConfig) -> Result<NewMember> {
        new_member(SandboxId::from_random([1; 32]), config)
    }

    #[test]
    fn empty_command_and_arguments_select_those_of_the_image() {
        let spec = convert(wire::ContainerConfig { args: vec!["-v".into()], ..config() }).unwrap().spec;
        assert_eq!(spec.entrypoint, None);
        assert_eq!(spec.command, Some(vec!["-v".into()]));
    }

    #[test]
    fn memory_limit_allows_no_swap_unless_it_says_so() {
        let mut resources = wire::LinuxContainerResources { memory_limit_in_bytes: 1 << 30, ..Default::default() };
        assert_eq!(limits(&resources).memory_swap, Some(1 << 30));

        resources.memory_swap_limit_in_bytes = -1;
        assert_eq!(limits(&resources).memory_swap, Some(-1));
    }

    #[test]
    fn error_about_a_variable_does_not_show_its_value() {
        let envs = vec![wire::KeyValue { key: "PASSWORD".into(), value: "sword\0fish".into() }];
        let error = convert(wire::ContainerConfig { envs, ..config() }).unwrap_err();

        assert!(error.message().contains("PASSWORD"));
        assert!(!error.message().contains("sword"));
    }
}
