//! Generates small random stacks, and defines how their containers behave.

use std::collections::BTreeMap;
use std::time::Duration;

use manager::state::{ApplyStack, IdSource, Recreate};
use model::{
    AttachmentSpec, Attribute, ContainerSpec, Dependency, DependencyCondition, FailureAction, FileTarget, HealthTest,
    Healthcheck, Hook, Mount, MountSource, NetworkMode, NetworkSpec, Placement, PortSpec, PublishMode,
    RestartCondition, RestartPolicy, RouteSpec, RouteTls, SecretData, SecretFile, SecretSpec, ServiceKind, ServiceMode,
    ServiceSpec, Stack, StackMember, UpdateConfig, UpdateOrder, VolumeSpec,
};
use testkit::Random;

/// The label of a container that changes no file in its volumes.
pub const IDLE_LABEL: &str = "sim.idle";
/// The label of a container whose image declares a `VOLUME`.
pub const IMAGE_VOLUME_LABEL: &str = "sim.image-volume";
/// A limit per node that no run reaches. It gives the replicas on each node their own copy of a volume.
pub const AMPLE_PER_NODE: u32 = 100_000;
/// The tag of an image that no registry has.
pub const MISSING_TAG: &str = ":missing";

/// The behaviour of a simulated container process. It is encoded in the spec's command, where the executor reads it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Behaviour {
    /// Runs until it receives the stop signal.
    Serves,
    /// Ignores the stop signal and runs until it is killed.
    IgnoresStopSignal,
    /// Runs but never passes a health check.
    Unhealthy,
    /// Exits with code 0 after a while.
    Finishes,
    /// Exits with code 1 after a while.
    Fails,
}

const BEHAVIOURS: [(Behaviour, &str); 5] = [
    (Behaviour::Serves, "serve"),
    (Behaviour::IgnoresStopSignal, "stubborn"),
    (Behaviour::Unhealthy, "sick"),
    (Behaviour::Finishes, "finish"),
    (Behaviour::Fails, "fail"),
];

impl Behaviour {
    /// Returns the behaviour encoded in the command of `spec`.
    pub fn from_spec(spec: &ContainerSpec) -> Self {
        let program = spec.command.as_ref().and_then(|args| args.first());
        let found = BEHAVIOURS.iter().find(|(_, name)| program.is_some_and(|program| program == name));
        found.map_or(Self::Serves, |(behaviour, _)| *behaviour)
    }

    /// Returns the container command that encodes this behaviour.
    pub fn command(self) -> Vec<String> {
        let found = BEHAVIOURS.iter().find(|(behaviour, _)| *behaviour == self);
        found.map(|(_, name)| (*name).to_owned()).into_iter().collect()
    }
}

/// Generates a stack of one to four services. `users` is the number of simulated users. The more users there are, the
/// less likely a service is to be global.
pub fn stack(name: &str, users: u32, random: &mut Random) -> Stack {
    let count = 1 + random.below(4);
    let mut services: Vec<ServiceSpec> = Vec::new();
    let secret = SecretSpec {
        name: format!("{name}_key"),
        labels: BTreeMap::new(),
        stack: Some(name.into()),
        data: SecretData::new(vec![u8::try_from(random.below(3)).unwrap_or_default()]),
        template: false,
    };

    for index in 0..count {
        let service = service((name, users), index, &services, &secret, random);
        services.push(service);
    }

    let uses =
        |secret: &SecretSpec| services.iter().any(|s| s.container.secrets.iter().any(|f| f.secret == secret.name));
    let secrets = Some(secret).filter(uses).into_iter().collect();
    let network = NetworkSpec { name: network(name), stack: Some(name.into()), ..NetworkSpec::default() };
    Stack { name: name.into(), services, networks: vec![network], secrets, ..Stack::default() }
}

/// Scales a stack for a cluster with `times` as many nodes by multiplying the replica count of its first service. The
/// scaled service and global services use host networking, because on any other network every node would be sent the
/// endpoint of every task.
pub fn scaled(mut stack: Stack, times: u32) -> Stack {
    let is_large = |(index, service): &(usize, &mut ServiceSpec)| {
        times > 1 && !service.singleton && (*index == 0 || service.mode.slots().is_none())
    };
    for (_, service) in stack.services.iter_mut().enumerate().filter(is_large) {
        service.network = NetworkMode::Host;
        service.routes.clear();
        service.update_config_mut().into_iter().for_each(|update| update.parallelism *= times);
        match &mut service.mode {
            ServiceMode::Replicated { replicas } => *replicas *= times,
            ServiceMode::ReplicatedJob { max_concurrent, total_completions } => {
                *max_concurrent *= times;
                *total_completions *= times;
            }
            ServiceMode::Global | ServiceMode::GlobalJob => {}
        }
    }
    stack
}

fn network(stack: &str) -> String {
    format!("{stack}_default")
}

fn service(
    (stack, users): (&str, u32),
    index: u64,
    before: &[ServiceSpec],
    secret: &SecretSpec,
    random: &mut Random,
) -> ServiceSpec {
    let key = format!("s{index}");
    let mut depends_on = BTreeMap::new();
    if let Some(other) = random.pick(before).filter(|_| random.chance(60)) {
        depends_on.insert(other.key().to_owned(), dependency(&other, random));
    }

    let attachment = AttachmentSpec { network: network(stack), ..AttachmentSpec::default() };
    let mut mode = ServiceMode::Replicated { replicas: replicas(random) };
    let mut container = container(secret, random);

    // Only the "jobs" stacks use swarm features such as rolling updates, global services and jobs.
    let update = stack.starts_with("jobs").then(|| update(random));
    if update.is_some() {
        mode = match random.below(10) {
            // Make global services rarer in large clusters, so that their total number of tasks stays the same.
            0 | 1 if random.below(u64::from(users) * u64::from(users)) == 0 => ServiceMode::Global,
            2 | 3 => {
                (container.command, container.healthcheck) = (Some(vec!["finish".into()]), None);
                let policy = RestartCondition::OnFailure;
                container.restart = RestartPolicy { condition: policy, ..RestartPolicy::default() };
                match random.chance(30) && (users == 1 || random.below(users.into()) == 0) {
                    true => ServiceMode::GlobalJob,
                    false => ServiceMode::ReplicatedJob {
                        max_concurrent: 1 + u32::from(random.chance(30)),
                        total_completions: replicas(random),
                    },
                }
            }
            _ => mode,
        };
    }

    // A singleton has one replica and must use the stop-first update order.
    let singleton = update.is_some() && matches!(mode, ServiceMode::Replicated { replicas: 1 }) && random.chance(70);
    let update = update.map(|update| match singleton {
        true => UpdateConfig { order: UpdateOrder::StopFirst, ..update },
        false => update,
    });
    let mut service = ServiceSpec {
        name: format!("{stack}-{key}"),
        stack: Some(StackMember { stack: stack.into(), key }),
        mode,
        container,
        endpoint_mode: if update.is_some() { model::EndpointMode::Vip } else { model::EndpointMode::Container },
        kind: update.map_or(ServiceKind::Project, ServiceKind::Swarm),
        min_available: update.map(|_| 0),
        singleton,
        network: NetworkMode::Networks(vec![attachment]),
        depends_on,
        ..ServiceSpec::default()
    };

    add_requirements(&mut service, index, random);
    // Every node receives the backends of a routed service, which would slow down the runs of large clusters.
    if index == 1 && users == 1 && !service.mode.is_job() {
        let host = format!("{stack}.test");
        service.routes.push(RouteSpec { host, target: 80, tls: RouteTls::Off, ..RouteSpec::default() });
    }
    service
}

/// Adds random placement requirements to `service`: constraints, reservations, a host port, a volume and a per-node
/// replica limit.
fn add_requirements(service: &mut ServiceSpec, index: u64, random: &mut Random) {
    let zone = Attribute::NodeLabel("zone".into());
    service.placement = Placement {
        constraints: "engine.labels.disk==ssd".parse().ok().filter(|_| random.chance(20)).into_iter().collect(),
        preferences: random.chance(10).then_some(zone).into_iter().collect(),
        max_replicas: if random.chance(10) { 2 } else { 0 },
        ..Placement::default()
    };

    service.placement.constraints.extend("node.labels.zone==a".parse().ok().filter(|_| random.chance(5)));
    let reservations = &mut service.container.resources.reservations;
    if random.chance(30) {
        (reservations.nano_cpus, reservations.memory) = (500_000_000 * random.below(4), random.below(4) << 30);
    }

    reservations.generic.extend(random.chance(5).then(|| ("gpu".to_owned(), 1)));
    if random.chance(20) {
        let name = match (random.below(3), &service.stack) {
            (0, Some(member)) => format!("{}_shared", member.stack),
            (1, _) => format!("{}_{{{{.Task.Slot}}}}", service.name),
            _ => format!("{}_data", service.name),
        };
        service.container.mounts = vec![volume_mount(&name)];
        declare_copies(service, index);
    }

    if random.chance(10) && !service.mode.is_job() {
        // Derive the port from the name, so that a redeployed service gets the same one.
        let sum = service.name.bytes().fold(0, |sum: u64, byte| (sum * 31 + u64::from(byte)) % 5_000);
        let published = u16::try_from(1_024 + 4 * sum + index).ok();
        service.ports = vec![PortSpec { published, target: 80, mode: PublishMode::Host, ..PortSpec::default() }];
    }
}

/// Says whether the replicas of a stack's service share its volume. The first service may be [`scaled`] beyond what
/// fits on one node, so it gets separate copies.
fn declare_copies(service: &mut ServiceSpec, index: u64) {
    let has_replicas = service.is_swarm() && matches!(service.mode, ServiceMode::Replicated { .. });
    if !has_replicas || service.singleton || service.placement.max_replicas > 0 {
        return;
    }

    for mount in &mut service.container.mounts {
        let MountSource::Volume { name: Some(name), spec, .. } = &mut mount.source else { continue };
        if index > 0 && name.ends_with("_shared") {
            spec.labels.insert(model::SINGLE_COPY_LABEL.into(), "true".into());
        } else if !model::is_per_replica(name) {
            service.placement.max_replicas = AMPLE_PER_NODE;
        }
    }
}

/// Generates an update config that usually continues on failure. With a minimum of 0 available replicas, all tasks then
/// eventually have the new spec.
fn update(random: &mut Random) -> UpdateConfig {
    let order = random.pick(&[UpdateOrder::StopFirst, UpdateOrder::StartFirst]).unwrap_or_default();
    let parallelism = u32::try_from(random.below(3)).unwrap_or_default();
    let delay = Duration::from_secs(random.below(3));
    let monitor = Duration::from_secs(random.below(5));
    UpdateConfig {
        parallelism,
        delay,
        failure_action: if random.chance(25) { FailureAction::Auto } else { FailureAction::Continue },
        monitor,
        max_failure_ratio: 0,
        progress_deadline: UpdateConfig::default().progress_deadline,
        tolerate_restarts: false,
        order,
        canary: None,
    }
}

/// Returns a random replica count from 0 to 3. Zero is rare.
pub fn replicas(random: &mut Random) -> u32 {
    random.pick(&[0, 1, 1, 1, 2, 2, 3]).unwrap_or(1)
}

/// Generates a dependency on `other` with a condition that suits its behaviour.
fn dependency(other: &ServiceSpec, random: &mut Random) -> Dependency {
    let behaviour = Behaviour::from_spec(&other.container);
    let condition = match behaviour {
        Behaviour::Finishes if random.chance(80) => DependencyCondition::ServiceCompletedSuccessfully,
        _ if other.container.healthcheck.is_some() && random.chance(70) => DependencyCondition::ServiceHealthy,
        _ => DependencyCondition::ServiceStarted,
    };
    Dependency { condition, restart: random.chance(30), required: true, skipped: false }
}

fn container(secret: &SecretSpec, random: &mut Random) -> ContainerSpec {
    let behaviour = random.below(20);
    let (_, command) = BEHAVIOURS[match behaviour {
        0..10 => 0,
        10..12 => 1,
        12..14 => 2,
        14..18 => 3,
        _ => 4,
    }];

    let checked = command == "sick" || random.chance(30);
    let healthcheck = Healthcheck {
        test: Some(HealthTest::Exec(vec!["probe".into()])),
        interval: Some(Duration::from_secs(4)),
        retries: Some(2),
        ..Healthcheck::default()
    };

    let file = FileTarget { path: "/run/secrets/key".into(), uid: "0".into(), gid: "0".into(), mode: 0o400 };
    let hook = Hook { command: vec!["hook".into()], ..Hook::default() };
    let mut hooks = || vec![hook.clone(); usize::try_from(random.below(8).saturating_sub(5)).unwrap_or_default()];
    let post_start = hooks();
    let pre_stop = hooks();
    let secrets =
        random.chance(30).then(|| SecretFile { secret: secret.name.clone(), id: None, template: false, file });

    ContainerSpec {
        image: format!("image:{}", random.below(3)),
        command: Some(vec![command.into()]),
        stop_grace_period: Some(Duration::from_secs(2)),
        healthcheck: checked.then_some(healthcheck),
        secrets: secrets.into_iter().collect(),
        restart: restart(random),
        post_start,
        pre_stop,
        ..ContainerSpec::default()
    }
}

fn restart(random: &mut Random) -> RestartPolicy {
    let conditions =
        [RestartCondition::No, RestartCondition::OnFailure, RestartCondition::Always, RestartCondition::UnlessStopped];
    let condition = random.pick(&conditions).unwrap_or_default();
    let max_attempts = (condition == RestartCondition::OnFailure && random.chance(50)).then_some(3);
    RestartPolicy { condition, max_attempts, ..RestartPolicy::default() }
}

/// Changes the image or the replica count of one random service in `stack`.
pub fn change(stack: &mut Stack, random: &mut Random) {
    let index = usize::try_from(random.below(stack.services.len() as u64)).unwrap_or_default();
    let Some(service) = stack.services.get_mut(index) else { return };
    if random.chance(50) && !service.singleton && matches!(service.mode, ServiceMode::Replicated { .. }) {
        service.mode = ServiceMode::Replicated { replicas: replicas(random) };
    } else {
        service.container.image = format!("image:{}", random.below(5));
    }
}

/// Returns the request that deploys `stack` without any flags.
pub fn deployment(stack: Stack, ids: IdSource) -> ApplyStack {
    ApplyStack {
        stack,
        recreate: Recreate::Changed,
        remove_orphans: false,
        start_stopped: true,
        no_start: false,
        force: Vec::new(),
        stale_tasks: Vec::new(),
        orphans: Vec::new(),
        deferred: Vec::new(),
        renew_volumes: false,
        keep_replicas: Vec::new(),
        expected_version: None,
        ids,
    }
}

/// Returns whether one of the CAs in `pem` has issued the container's certificate. The image's tag names the issuer.
pub fn is_issued_by(spec: &ContainerSpec, pem: &str) -> bool {
    spec.image.split_once(':').is_some_and(|(_, issuer)| pem.lines().any(|line| line == issuer))
}

/// Returns whether the container has a health check that is not disabled.
pub fn has_health_check(spec: &ContainerSpec) -> bool {
    spec.healthcheck.as_ref().is_some_and(|check| check.test != Some(HealthTest::Disabled))
}

/// Returns a writable mount of the local volume `name`.
pub fn volume_mount(name: &str) -> Mount {
    let source =
        MountSource::Volume { name: Some(name.into()), no_copy: false, subpath: None, spec: VolumeSpec::default() };
    Mount { target: "/data".into(), read_only: false, source }
}

/// Returns the names of the named volumes of a container in `slot`.
pub fn named_volumes(spec: &ContainerSpec, slot: u32) -> impl Iterator<Item = String> {
    spec.mounts.iter().filter_map(move |mount| match &mount.source {
        MountSource::Volume { name, .. } => Some(name.as_ref()?.replace("{{.Task.Slot}}", &slot.to_string())),
        _ => None,
    })
}
