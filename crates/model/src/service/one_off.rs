//! One-off tasks: a command that runs once, as a job that is derived from another service.

use std::collections::BTreeMap;

use crate::{
    CACHE_VOLUME_LABEL, Constraint, ContainerSpec, EndpointMode, GroupMember, MountSource, NetworkMode, RestartPolicy,
    STACK_LABEL, Service, ServiceId, ServiceKind, ServiceMode, ServiceSpec, TaskGroup, TemplateContext, UpdateConfig,
};

/// The container label of a one-off task. Its value is the ID of the service that the task is derived from.
pub const ORIGIN_LABEL: &str = "io.orca.one-off";

/// The container label of a one-off task that runs only while its client is attached.
pub const CLIENT_LABEL: &str = "io.orca.one-off.client";

/// The value of [`CLIENT_LABEL`] that lets the deployers of the stack attach. The leader sets it.
pub const DEPLOYER_CLIENT: &str = "deployer";

/// The mode of a one-off task's job.
pub const MODE: ServiceMode = ServiceMode::ReplicatedJob { max_concurrent: 1, total_completions: 1 };

/// A one-off task's access to the named volumes and bind mounts of its service.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum VolumeAccess {
    #[default]
    ReadOnly,
    /// They are mounted as in the service.
    ReadWrite,
}

/// The ways in which a one-off task differs from the tasks of its service.
#[derive(Debug, Clone, Default)]
pub struct OneOff {
    pub command: Vec<String>,
    pub entrypoint: Option<Vec<String>>,
    /// Environment variables, merged over those of the service.
    pub env: BTreeMap<String, String>,
    pub user: Option<String>,
    pub working_dir: Option<String>,
    pub tty: bool,
    pub open_stdin: bool,
    /// Whether the task waits for a client to attach, and stops when that client has gone.
    pub is_attached: bool,
    pub volumes: VolumeAccess,
    /// Placement constraints in addition to those of the service.
    pub constraints: Vec<Constraint>,
}

impl OneOff {
    /// Derives the task's job from the stable revision of `origin`. `random` makes its name unique.
    pub fn job(&self, origin: &Service, random: u32) -> ServiceSpec {
        let serving = origin.stable_spec();
        let mut labels = inherited_labels(&serving.labels);
        let mut container = self.container(origin);
        if let Some(stack) = origin.spec.owning_stack() {
            labels.insert(STACK_LABEL.into(), stack.into());
            container.labels.insert(STACK_LABEL.into(), stack.into());
        }

        // Every node has its own copy of a global service's volumes, and none may be recorded as the only one.
        if origin.spec.mode.is_global() {
            labels.insert(CACHE_VOLUME_LABEL.into(), "true".into());
        }

        let mut placement = origin.placement_for(origin.stable_version()).clone();
        placement.constraints.extend_from_slice(&self.constraints);
        // The replicas may occupy every node, and a command must not move or block them.
        placement.anti_affinity.iter_mut().for_each(|rule| rule.is_required = false);

        ServiceSpec {
            name: format!("{}-run-{random:08x}", serving.name),
            labels,
            mode: MODE,
            group: self.group(origin, &mut container),
            container,
            network: without_identity(serving.network.clone()),
            endpoint_mode: EndpointMode::Dnsrr,
            placement,
            kind: ServiceKind::Swarm(UpdateConfig::default()),
            ..ServiceSpec::default()
        }
    }

    /// Derives the task's init steps and sidecars. A member that would lose its write access to a volume is left out,
    /// because it would fail.
    fn group(&self, origin: &Service, main: &mut ContainerSpec) -> TaskGroup {
        let serving = &origin.stable_spec().group;
        let derive = |members: &[GroupMember]| Vec::from_iter(members.iter().filter_map(|it| self.member(origin, it)));
        let mut group = TaskGroup {
            before: derive(&serving.before),
            after: derive(&serving.after),
            awaits_main_health: false,
            stops_together: serving.stops_together,
        };

        let omitted = Vec::from_iter(serving.members().filter(|it| group.member(&it.name).is_none()));
        for container in group.members_mut().map(|member| &mut member.container).chain([main]) {
            container.stop_sharing_with(|key| omitted.iter().any(|member| member.name == key));
        }
        group
    }

    fn member(&self, origin: &Service, member: &GroupMember) -> Option<GroupMember> {
        let mut container = expanded_container(origin, &member.container);
        let declared = container.mounts.clone();
        self.limit_mounts(&mut container);

        container.labels = inherited_labels(&container.labels);
        container.labels.extend(origin.spec.owning_stack().map(|stack| (STACK_LABEL.to_owned(), stack.to_owned())));

        // A sidecar's checks may test the service's server, unless the server itself waits for them.
        let starts_first = origin.stable_spec().group.before.iter().any(|it| it.name == member.name);
        let is_health_awaited = member.is_health_awaited && starts_first;
        if !is_health_awaited {
            container.healthcheck.get_or_insert_default().test = Some(crate::HealthTest::Disabled);
            container.probes.retain(|kind, _| starts_first && *kind == crate::ProbeKind::Startup);
        }
        (container.mounts == declared).then(|| GroupMember { container, is_health_awaited, ..member.clone() })
    }

    fn limit_mounts(&self, base: &mut ContainerSpec) {
        for mount in &mut base.mounts {
            let is_private = matches!(
                mount.source,
                MountSource::Volume { name: None, .. }
                    | MountSource::Tmpfs { .. }
                    | MountSource::Scratch { .. }
                    | MountSource::Image { .. }
            );
            mount.read_only |= !is_private && self.volumes == VolumeAccess::ReadOnly;
        }
    }

    fn container(&self, origin: &Service) -> ContainerSpec {
        let mut base = expanded_container(origin, &origin.stable_spec().container);
        base.unset_env.retain(|name| !self.env.contains_key(name));
        base.env.extend(self.env.clone());
        self.limit_mounts(&mut base);

        let mut labels = inherited_labels(&base.labels);
        labels.insert(ORIGIN_LABEL.into(), origin.id.to_string());
        if self.is_attached {
            labels.insert(CLIENT_LABEL.into(), "admin".into());
        }

        ContainerSpec {
            command: Some(self.command.clone()),
            entrypoint: self.entrypoint.clone().or(base.entrypoint),
            user: self.user.clone().or(base.user),
            working_dir: self.working_dir.clone().or(base.working_dir),
            tty: self.tty,
            open_stdin: self.open_stdin,
            labels,
            hostname: None,
            // A job does not inherit the health check of its image either.
            healthcheck: None,
            probes: crate::Probes::new(),
            restart: RestartPolicy::default(),
            post_start: Vec::new(),
            pre_stop: Vec::new(),
            ..base
        }
    }
}

/// Returns a serving container, with the placeholders for the service expanded as in its first replica.
fn expanded_container(origin: &Service, declared: &ContainerSpec) -> ContainerSpec {
    let serving = origin.stable_spec();
    let task_slot = match origin.spec.mode.slots() {
        None => "{{.Node.ID}}".to_owned(),
        Some(0) => "1".to_owned(),
        Some(_) => (1..=u32::from(u16::MAX)).find(|slot| origin.has_slot(*slot)).unwrap_or(1).to_string(),
    };
    let context = TemplateContext {
        node_id: "{{.Node.ID}}".into(),
        node_hostname: "{{.Node.Hostname}}".into(),
        node_architecture: "{{.Node.Platform.Architecture}}".into(),
        service_id: origin.id.to_string(),
        service_name: serving.name.clone(),
        service_labels: serving.labels.clone(),
        task_id: "{{.Task.ID}}".into(),
        task_name: "{{.Task.Name}}".into(),
        task_slot,
    };

    // Only the node can evaluate template functions in the environment, because they may read its values.
    let mut container = ContainerSpec { env: BTreeMap::new(), ..declared.clone() };
    context.expand_spec(&mut container);
    container.env = declared.env.iter().map(|(name, value)| (name.clone(), context.expand(value))).collect();
    container
}

/// Keeps Orca's own labels, except those that add routes or schedules. Tools such as Traefik route by other labels.
fn inherited_labels(labels: &BTreeMap<String, String>) -> BTreeMap<String, String> {
    let mut labels = labels.clone();
    labels.retain(|key, _| key.starts_with("io.orca.") && !crate::setting_label::is_setting(key));
    labels
}

/// Removes the names and addresses at which clients expect the service.
fn without_identity(mut network: NetworkMode) -> NetworkMode {
    if let NetworkMode::Networks(attachments) = &mut network {
        for on in attachments {
            on.aliases.clear();
            on.link_local.clear();
            on.ipv4_address = None;
            on.ipv6_address = None;
            on.mac_address = None;
        }
    }
    network
}

impl ContainerSpec {
    /// Returns the service that this one-off task is derived from, or `None` for any other container.
    pub fn origin(&self) -> Option<ServiceId> {
        self.labels.get(ORIGIN_LABEL)?.parse().ok()
    }

    /// Returns whether this is a one-off task that runs only while its client is attached.
    pub fn needs_client(&self) -> bool {
        self.labels.contains_key(CLIENT_LABEL) && self.origin().is_some()
    }
}

impl ServiceSpec {
    /// Returns whether this is the job of a one-off task.
    pub fn is_derived(&self) -> bool {
        self.container.origin().is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{AttachmentSpec, Meta, Mount, Revision};

    fn web() -> Service {
        let mut spec = ServiceSpec { name: "web".into(), routes: vec![Default::default()], ..ServiceSpec::default() };
        spec.labels.insert("traefik.enable".into(), "true".into());
        spec.container.hostname = Some("www".into());
        spec.network = NetworkMode::Networks(vec![AttachmentSpec {
            aliases: vec!["www".into()],
            ipv4_address: "10.0.0.9".parse().ok(),
            ..AttachmentSpec::default()
        }]);

        let name = Some("{{.Service.Name}}-{{.Task.Slot}}".into());
        let source = MountSource::Volume { name, no_copy: false, subpath: None, spec: Default::default() };
        spec.container.mounts = vec![Mount { target: "/data".into(), read_only: false, source }];
        Service::new(ServiceId::from_random(1), Meta::default(), spec, false)
    }

    #[test]
    fn job_has_the_stable_revision_and_attracts_no_traffic() {
        let mut web = web();
        web.revisions = vec![Revision { spec: web.spec.clone(), spec_version: 1 }];
        web.stable = Some(1);
        web.spec_version = 2;
        web.spec.container.image = "candidate".into();

        let job = OneOff::default().job(&web, 1);
        assert_eq!(job.container.image, "");
        assert_eq!(job.container.hostname, None);
        assert_eq!(job.network.attachments(), [AttachmentSpec::default()]);
        assert!(job.routes.is_empty());
        assert!(job.labels.is_empty());
    }

    #[test]
    fn volumes_are_those_of_the_first_replica_and_writable_only_on_request() {
        let mounts = |volumes| OneOff { volumes, ..OneOff::default() }.job(&web(), 1).container.mounts;

        assert!(mounts(VolumeAccess::default())[0].read_only);
        assert_eq!(mounts(VolumeAccess::ReadWrite)[0].writable_volume(), Some("web-1"));
    }
}
