//! Translates `pre_start` hooks: init containers that run to completion, in order, before any container of their
//! service starts.
//!
//! Each hook becomes a service of the stack. Each hook depends on the previous one, and the owning service depends on
//! the last. Hooks are therefore started, resumed, awaited and validated like any other service. A hook runs again when
//! the configuration of its service changes.
//!
//! A hook with `per_replica` becomes an init step of the service's group instead.

use std::collections::BTreeMap;

use model::{
    ContainerSpec, Dependency, DependencyCondition, GroupMember, HealthTest, Healthcheck, MemberRole, Mount,
    MountSource, NetworkMode, ServiceMode, ServiceSpec, StackMember,
};

use super::diagnostics::Diagnostics;
use super::fields::Fields;
use crate::error::Error;
use crate::project::Project;
use crate::service::Service;

/// The label that Docker Compose sets on hook containers.
const HOOK_LABEL: &str = "com.docker.compose.hook";

/// Returns one service for each `pre_start` hook, in order, and makes `spec` depend on the last one.
pub fn hook_services(
    project: &Project,
    service: Service,
    spec: &mut ServiceSpec,
    diagnostics: &mut Diagnostics,
) -> Vec<ServiceSpec> {
    let mut steps: Vec<ServiceSpec> = Vec::new();
    for (index, node) in service.list(&["pre_start"]).iter().enumerate() {
        let hook = Fields::new(node, format!("services.{}.pre_start[{index}]", service.name));
        let key = format!("{}-pre_start-{index}", service.name);
        if project.any_service(&key).is_some() {
            let reason = format!("the hook's generated name conflicts with service {key:?}: rename that service");
            diagnostics.push(Error::invalid(
                node.span,
                format!("services.{}.pre_start[{index}]", service.name),
                reason,
            ));
        }

        if hook.flag("per_replica") {
            let container = container(project, service, &spec.container, &hook);
            let step = GroupMember { name: key, role: MemberRole::InitStep, container, ..GroupMember::default() };
            let position = spec.group.before.iter().take_while(|member| !member.is_sidecar()).count();
            spec.group.before.insert(position, step);
            hook.finish(diagnostics);
            continue;
        }

        let mut depends_on = spec.depends_on.clone();
        depends_on.extend(steps.last().map(|before| (before.key().to_owned(), completed())));
        steps.push(ServiceSpec {
            name: format!("{}-{key}", project.name),
            container_prefix: super::container_prefix(project, &key),
            stack: Some(StackMember { stack: project.name.clone(), key }),
            mode: hook_mode(spec.mode),
            container: container(project, service, &spec.container, &hook),
            network: network(&spec.network),
            endpoint_mode: spec.endpoint_mode,
            depends_on,
            step_of: Some(service.name.to_owned()),
            ..ServiceSpec::default()
        });
        hook.finish(diagnostics);
    }

    spec.depends_on.extend(steps.last().map(|last| (last.key().to_owned(), completed())));
    steps
}

fn completed() -> Dependency {
    let condition = DependencyCondition::ServiceCompletedSuccessfully;
    Dependency::new(condition)
}

/// Returns the mode of a hook service: one replica, or zero if the owning service has no replicas.
fn hook_mode(mode: ServiceMode) -> ServiceMode {
    ServiceMode::Replicated { replicas: mode.slots().unwrap_or(1).min(1) }
}

fn container(project: &Project, service: Service, parent: &ContainerSpec, hook: &Fields) -> ContainerSpec {
    // The canonical form fills in the service's image if the hook does not specify one.
    let other_image = hook.text("image").filter(|image| Some(image.as_str()) != service.image());
    let user = hook.text("user").or_else(|| parent.user.clone().filter(|_| other_image.is_none()));
    let has_same_user = other_image.is_none() && user == parent.user;
    let mut env = parent.env.clone();
    env.extend(hook.strings("environment"));

    let command = hook.texts("command");
    let mut container = ContainerSpec {
        image: other_image.unwrap_or_else(|| project.image_name(service)),
        command: (!command.is_empty()).then_some(command),
        env,
        unset_env: parent.unset_env.clone(),
        user,
        working_dir: hook.text("working_dir").or_else(|| parent.working_dir.clone()),
        privileged: hook.flag("privileged"),
        labels: labels(parent),
        security: parent.security.clone(),
        mounts: parent.mounts.iter().filter(|mount| is_shared(mount)).cloned().collect(),
        healthcheck: Some(Healthcheck { test: Some(HealthTest::Disabled), ..Healthcheck::default() }),
        extra_hosts: parent.extra_hosts.clone(),
        dns: parent.dns.clone(),
        dns_search: parent.dns_search.clone(),
        dns_options: parent.dns_options.clone(),
        userns: parent.userns,
        runtime: parent.runtime.clone(),
        log: parent.log.clone(),
        ..ContainerSpec::default()
    };

    container.inherit_extensions(parent);
    container.non_root &= has_same_user;
    container
}

/// Returns whether all containers of a service see the same files in this mount.
fn is_shared(mount: &Mount) -> bool {
    match &mount.source {
        MountSource::Volume { name, .. } => name.is_some(),
        MountSource::Tmpfs { .. } => false,
        _ => true,
    }
}

/// Returns the service's Compose labels plus the hook label, so that the hook is listed with its service and changes
/// whenever the service does.
fn labels(parent: &ContainerSpec) -> BTreeMap<String, String> {
    let is_compose_label = |key: &str| key.starts_with("com.docker.compose.") && key != "com.docker.compose.depends_on";
    let kept = parent.labels.iter().filter(|(key, _)| is_compose_label(key));
    let mut labels: BTreeMap<String, String> = kept.map(|(key, value)| (key.clone(), value.clone())).collect();
    labels.insert(HOOK_LABEL.into(), "pre_start".into());
    labels
}

/// Returns the service's networks without its aliases and static addresses.
fn network(network: &NetworkMode) -> NetworkMode {
    let NetworkMode::Networks(attachments) = network else { return network.clone() };
    let attachments = attachments.iter().cloned().map(|mut attachment| {
        attachment.aliases.clear();
        attachment.link_local.clear();
        (attachment.ipv4_address, attachment.ipv6_address, attachment.mac_address) = (None, None, None);
        attachment
    });
    NetworkMode::Networks(attachments.collect())
}
