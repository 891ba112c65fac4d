//! Limits on the size of specs, and on their sums and products within a stack. They apply to every role.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use imbl::ordmap::DiffItem;
use model::confinement::CONFINED_LABEL;
use model::{MountSource, Service, ServiceId, ServiceSpec, Task, TemplateContext};

use crate::state::size::ServiceSizes;
use crate::state::{ApplyError, Command, Event, State, size};

const SERVICE_MAX_BYTES: usize = 1 << 20;
/// For a network, and for the labels of a secret or config.
const OBJECT_MAX_BYTES: usize = 64 << 10;
/// The part of a replica's spec, and of its files, that only the limits on replica counts bound.
const FREE_BYTES: usize = 16 << 10;
/// The size of the longest name that a template in a spec can insert.
const NAME_BYTES: usize = 320;

/// A limit on a sum over the services of a stack.
struct Total {
    what: &'static str,
    max_bytes: u64,
    advice: &'static str,
    of_service: fn(&State, &Service) -> u64,
    /// Whether the stack's networks, secrets and configs count too.
    counts_objects: bool,
}

const TOTALS: [Total; 5] = [
    Total {
        what: "the specs",
        max_bytes: 8 << 20,
        advice: "move large values into configs, or split the stack",
        of_service: |state, service| sizes(state, service).spec,
        counts_objects: true,
    },
    Total {
        what: "the earlier specs in the history",
        max_bytes: 24 << 20,
        advice: "remove the service and deploy it again, with large values in configs",
        of_service: |state, service| sizes(state, service).earlier_specs,
        counts_objects: false,
    },
    Total {
        what: "the replicas' copies of the specs",
        max_bytes: 16 << 20,
        advice: "run fewer replicas, or move large values into configs",
        of_service: spec_copies,
        counts_objects: false,
    },
    Total {
        what: "one node's copies of the secrets and configs",
        max_bytes: 512 << 20,
        advice: "run fewer replicas, or set max_replicas_per_node",
        of_service: file_copies,
        counts_objects: false,
    },
    Total {
        what: "the registry credentials",
        max_bytes: 8 << 20,
        advice: "use a shorter token, or split the stack",
        of_service: |state, service| {
            let stored = state.pull_credentials.get(&service.id).into_iter().flatten();
            stored.map(|credentials| credentials.data.reveal().len() as u64).sum()
        },
        counts_objects: false,
    },
];

/// What a [`Total`] covers.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Owner<'a> {
    Stack(&'a str),
    /// A service outside any stack.
    Service(ServiceId),
}

/// What an entry has changed within one [`Owner`].
#[derive(Default)]
struct Changed {
    services: BTreeSet<ServiceId>,
    /// Whether it has changed a network, secret or config.
    has_objects: bool,
}

impl<'a> Owner<'a> {
    fn of(state: &'a State, service: ServiceId) -> Self {
        let stack = state.services.get(&service).and_then(|service| service.spec.owning_stack());
        stack.map_or(Self::Service(service), Self::Stack)
    }

    fn services(self, state: &'a State) -> Vec<&'a Service> {
        match self {
            Self::Stack(stack) => state.services_owned_by(stack).collect(),
            Self::Service(id) => Vec::from_iter(state.services.get(&id)),
        }
    }
}

/// Checks the size of one service's spec.
pub(super) fn check_spec(spec: &ServiceSpec) -> Result<(), ApplyError> {
    check_object("service", &spec.name, size::of_service(spec), SERVICE_MAX_BYTES)
}

/// Returns whether the limits apply to `command`. Removals and the leader's own commands must never fail on them.
pub(crate) fn applies_to(command: &Command) -> bool {
    matches!(
        command,
        Command::ApplyStack(_)
            | Command::RollbackStack { .. }
            | Command::CreateService { .. }
            | Command::UpdateService { .. }
            | Command::RollbackService { failed: None, .. }
            | Command::CreateNetwork { .. }
            | Command::CreateSecret { .. }
            | Command::UpdateSecret { .. }
            | Command::CreateConfig { .. }
            | Command::UpdateConfig { .. }
    )
}

/// Checks the objects that `events` name, and the totals of their stacks.
pub(crate) fn check_change(before: &State, after: &State, events: &BTreeSet<Event>) -> Result<(), ApplyError> {
    let mut owners: BTreeMap<Owner<'_>, Changed> = BTreeMap::new();
    for event in events {
        if let Event::Service(id) = event {
            owners.entry(Owner::of(after, *id)).or_default().services.insert(*id);
        } else if let Some((kind, name, stack, bytes)) = describe_object(after, *event) {
            check_object(kind, name, bytes, OBJECT_MAX_BYTES)?;
            if let Some(stack) = stack {
                owners.entry(Owner::Stack(stack)).or_default().has_objects = true;
            }
        }
    }

    // These count towards a service too, and can change without it.
    let of_tasks = before.tasks.changes(&after.tasks).filter_map(|(old, new)| Some(new.or(old)?.service));
    let of_credentials = before.pull_credentials.diff(&after.pull_credentials).map(|item| match item {
        DiffItem::Add(id, _) | DiffItem::Remove(id, _) | DiffItem::Update { new: (id, _), .. } => *id,
    });
    for id in of_tasks.chain(of_credentials) {
        if let Some(changed) = owners.get_mut(&Owner::of(after, id)) {
            changed.services.insert(id);
        }
    }

    for (owner, changed) in &owners {
        let mut raised = TOTALS.iter().filter(|total| total.may_rise(before, after, *owner, changed));
        raised.try_for_each(|total| total.check(before, after, *owner))?;
    }
    Ok(())
}

/// Returns the kind, name, stack and size of the network, secret or config that `event` names.
fn describe_object(state: &State, event: Event) -> Option<(&'static str, &str, Option<&str>, usize)> {
    match event {
        Event::Network(id) => {
            let spec = &state.networks.get(&id)?.spec;
            Some(("network", spec.name.as_str(), spec.owning_stack(), size::of_network(spec)))
        }
        Event::Secret(id) => {
            let spec = &state.secret(id)?.spec;
            Some(("secret", spec.name.as_str(), spec.owning_stack(), size::of_labels(&spec.labels)))
        }
        Event::Config(id) => {
            let spec = &state.config(id)?.spec;
            Some(("config", spec.name.as_str(), spec.owning_stack(), size::of_labels(&spec.labels)))
        }
        _ => None,
    }
}

fn check_object(kind: &'static str, name: &str, bytes: usize, max_bytes: usize) -> Result<(), ApplyError> {
    if bytes <= max_bytes {
        return Ok(());
    }

    let reason = format!(
        "its labels and other settings take {} KiB, and the limit is {} KiB; use fewer or shorter values",
        bytes.div_ceil(1 << 10),
        max_bytes >> 10
    );
    Err(ApplyError::SizeLimit { kind, name: name.to_owned(), reason })
}

impl Total {
    /// Returns `false` if the changed objects show that the total has not risen, so that the others need no visit.
    fn may_rise(&self, before: &State, after: &State, owner: Owner<'_>, changed: &Changed) -> bool {
        let share = |state: &State, id: &ServiceId| {
            let service = state.services.get(id).filter(|_| Owner::of(state, *id) == owner);
            service.map_or(0, |service| (self.of_service)(state, service))
        };

        let has_grown = |id: &ServiceId| {
            let bytes = share(after, id);
            bytes > 0 && bytes > share(before, id)
        };
        self.counts_objects && changed.has_objects || changed.services.iter().any(has_grown)
    }

    /// Fails if the change raises the total above its limit. The error names the service that contributes most.
    fn check(&self, before: &State, after: &State, owner: Owner<'_>) -> Result<(), ApplyError> {
        let bytes = self.sum(after, owner);
        if bytes <= self.max_bytes || bytes <= self.sum(before, owner) {
            return Ok(());
        }

        let largest = owner.services(after).into_iter().max_by_key(|service| (self.of_service)(after, service));
        let (kind, name) = match (largest, owner) {
            (Some(service), _) => ("service", service.spec.name.clone()),
            (None, Owner::Stack(stack)) => ("stack", stack.to_owned()),
            (None, Owner::Service(id)) => ("service", id.to_string()),
        };

        let scope = if let Owner::Stack(stack) = owner { format!(" of stack {stack}") } else { String::new() };
        let reason = format!(
            "{}{scope} would take {} MiB, and the limit is {} MiB; {}",
            self.what,
            bytes.div_ceil(1 << 20),
            self.max_bytes >> 20,
            self.advice
        );
        Err(ApplyError::SizeLimit { kind, name, reason })
    }

    fn sum(&self, state: &State, owner: Owner<'_>) -> u64 {
        let objects = match owner {
            Owner::Stack(stack) if self.counts_objects => other_objects(state, stack),
            _ => 0,
        };
        let services = owner.services(state).into_iter().map(|service| (self.of_service)(state, service));
        services.fold(objects, u64::saturating_add)
    }
}

/// Returns the size of a stack's networks, and of its secrets and configs without their content.
fn other_objects(state: &State, stack: &str) -> u64 {
    let networks = state.networks.values().map(|it| &it.spec).filter(|spec| spec.owning_stack() == Some(stack));
    let secrets = state.secrets.values().map(|it| &it.spec).filter(|spec| spec.owning_stack() == Some(stack));
    let configs = state.configs.values().map(|it| &it.spec).filter(|spec| spec.owning_stack() == Some(stack));

    let labels = secrets.map(|spec| &spec.labels).chain(configs.map(|spec| &spec.labels));
    networks.map(size::of_network).chain(labels.map(size::of_labels)).sum::<usize>() as u64
}

fn sizes(state: &State, service: &Service) -> ServiceSizes {
    state.sizes.get(service.id, || ServiceSizes {
        spec: size::of_service(&service.spec) as u64,
        earlier_specs: earlier_specs(state, service),
    })
}

/// Returns the tasks of a service, each with the size of its spec.
fn sized_tasks(state: &State, service: ServiceId) -> impl Iterator<Item = (&Task, usize)> {
    let mut known = BTreeMap::new();
    state.tasks_of(service).map(move |task| {
        let bytes = *known.entry(Arc::as_ptr(&task.spec)).or_insert_with(|| size::of_task(&task.spec));
        (task, bytes)
    })
}

/// Returns the size of the previous and former specs, and of the older ones that tasks still hold. Ordinary task specs
/// are free, so that their history never blocks a deployment.
fn earlier_specs(state: &State, service: &Service) -> u64 {
    let mut by_version = BTreeMap::new();
    by_version.extend(sized_tasks(state, service.id).map(|(task, bytes)| (task.spec_version, charged(bytes))));
    by_version.remove(&service.spec_version);
    by_version.extend(service.revisions.iter().map(|it| (it.spec_version, size::of_service(&it.spec) as u64)));
    let unnumbered = service.previous.iter().chain(&service.former).map(|spec| size::of_service(spec) as u64);
    by_version.into_values().chain(unnumbered).sum()
}

/// Returns the largest `cost` of a spec and a replica count that the managers may combine without another request. The
/// stable spec fills the new slots while a target fails, and an automatic rollback restores its own count.
fn worst_case(service: &Service, cost: impl Fn(&ServiceSpec, u64) -> u64) -> u64 {
    // A global service has one task on each node, and the managers store its spec once.
    let replicas = |spec: &ServiceSpec| u64::from(spec.max_slots().unwrap_or(1));
    let is_updating = service.update.as_ref().is_some_and(|update| update.state == model::UpdateState::Updating);
    let previous = service.previous_spec().filter(|_| is_updating || service.has_new_target());

    let newest = replicas(&service.spec);
    let earlier = service.revisions.iter().map(|revision| cost(&revision.spec, newest));
    earlier
        .fold(cost(&service.spec, newest), u64::max)
        .max(previous.map_or(0, |spec| cost(spec, newest.max(replicas(spec)))))
}

/// Returns the size of the copies that containers and lists of tasks have. A slot counts with the largest spec in its
/// history, and until its last task is gone.
fn spec_copies(state: &State, service: &Service) -> u64 {
    let mut slots: BTreeMap<_, u64> = BTreeMap::new();
    for (task, bytes) in sized_tasks(state, service.id).filter(|(_, bytes)| *bytes > FREE_BYTES) {
        let largest = slots.entry((task.slot, task.run)).or_default();
        *largest = charged(bytes).max(*largest);
    }

    let runs = service.spec.schedule.as_ref().map_or(1, |schedule| u64::from(schedule.history) + 1);
    worst_case(service, |spec, replicas| {
        let copies = replicas.saturating_mul(runs);
        let growth = template_growth(spec).saturating_add(member_credentials(state, service, spec));
        let each = charged(size::of_service(spec).saturating_add(growth));
        let surplus = |(held, index): (&u64, u64)| if index < copies { held.saturating_sub(each) } else { *held };
        slots.values().zip(0_u64..).map(surplus).fold(copies.saturating_mul(each), u64::saturating_add)
    })
}

/// Estimates how many bytes of registry credentials each task gets for its sidecars and init steps.
fn member_credentials(state: &State, service: &Service, spec: &ServiceSpec) -> usize {
    let stored = state.pull_credentials.get(&service.id).into_iter().flatten();
    stored.map(|it| it.data.reveal().len()).max().unwrap_or(0) * spec.group.members().count()
}

/// Estimates how many bytes the templates in a spec insert for each task.
fn template_growth(spec: &ServiceSpec) -> usize {
    let mut texts = Vec::from_iter(spec.containers().flat_map(|container| container.env.values()));
    for mount in spec.mounts() {
        texts.push(&mount.target);
        if let MountSource::Volume { name, spec: volume, .. } = &mount.source {
            texts.extend(name.iter().chain(volume.labels.values()));
        }
    }

    let count = |pattern: &str| texts.iter().map(|text| text.matches(pattern).count()).sum::<usize>();
    let labels = count(".Service.Labels").saturating_mul(size::of_labels(&spec.labels));
    labels.saturating_add(count("{{") * NAME_BYTES)
}

/// Returns the size of the secrets and configs that one node may have to write for the replicas of a service.
fn file_copies(state: &State, service: &Service) -> u64 {
    worst_case(service, |spec, replicas| {
        let per_node = u64::from(spec.placement.max_replicas);
        let copies = if per_node == 0 { replicas } else { replicas.min(per_node) };
        copies.saturating_mul(charged(files_of(state, spec)))
    })
}

fn files_of(state: &State, spec: &ServiceSpec) -> usize {
    spec.containers().map(|container| files_of_container(state, spec, container)).fold(0, usize::saturating_add)
}

fn files_of_container(state: &State, spec: &ServiceSpec, container: &model::ContainerSpec) -> usize {
    let secrets = container.secrets.iter().filter_map(|file| {
        let secret = &state.secret(file.id?)?.spec;
        let unpacked = if file.is_directory() { model::file_tree::unpacked_size(secret.data.reveal()) } else { 0 };
        Some(secret.size() + unpacked)
    });
    let configs = container.configs.iter().filter_map(|file| state.config(file.id?)).map(|it| it.spec.size());

    // Only the node learns the size of a template's output, so a deployer's templates count as their maximum.
    let kinds = usize::from(container.secrets.iter().any(|file| file.template))
        + usize::from(container.configs.iter().any(|file| file.template));
    let rendered = if spec.labels.contains_key(CONFINED_LABEL) { kinds * TemplateContext::RENDERED_MAX } else { 0 };
    secrets.chain(configs).fold(rendered, usize::saturating_add)
}

fn charged(bytes: usize) -> u64 {
    bytes.saturating_sub(FREE_BYTES) as u64
}

#[cfg(test)]
mod tests {
    use model::{ConfigSpec, Stack};

    use super::*;
    use crate::state::{IdSource, codec};
    use crate::test_fixture::{STACK, TestCluster, config, config_file, replicas, rolling, stack};

    fn padded(key: &str, bytes: usize, count: u32) -> ServiceSpec {
        let mut spec = ServiceSpec { mode: replicas(count), ..rolling(key, |update| update.parallelism = 0) };
        spec.container.labels.insert("padding".into(), "x".repeat(bytes));
        spec
    }

    #[track_caller]
    fn assert_limit(result: Result<Vec<Event>, ApplyError>, limit: &str) {
        let error = result.unwrap_err().to_string();
        assert!(error.contains(&format!("the limit is {limit}")), "{error}");
    }

    #[test]
    fn objects_and_their_sum_are_limited() {
        let mut world = TestCluster::new(1);
        assert_limit(world.up(stack([padded("web", 1 << 20, 0)])), "1024 KiB");
        assert_limit(world.up(stack((0..9).map(|key| padded(&format!("s{key}"), 1_000_000, 0)))), "8 MiB");

        let mut tiny_values = padded("web", 0, 0);
        tiny_values.labels.extend((0..20_000).map(|key| (format!("{key}"), String::new())));
        assert_limit(world.up(stack([tiny_values])), "1024 KiB");

        let labels = [("padding".to_owned(), "x".repeat(64 << 10))].into();
        let spec = Box::new(ConfigSpec { labels, stack: None, ..config("conf", "x") });
        assert_limit(world.try_apply([Command::CreateConfig { spec, ids: IdSource::new(1) }]), "64 KiB");
    }

    #[test]
    fn replicas_times_size_is_limited_across_services_and_history() {
        let mut world = TestCluster::new(1);
        let spec = Box::new(ServiceSpec { stack: None, network: Default::default(), ..padded("solo", 300_000, 5_000) });
        assert_limit(world.try_apply([Command::CreateService { spec, ids: IdSource::new(1) }]), "16 MiB");

        world.up(stack([padded("web", 1_000_000, 10)])).unwrap();
        world.finish();
        assert_limit(world.up(stack([padded("api", 1_000_000, 10)])), "16 MiB");
        // The stable revision would fill the new slots.
        assert_limit(world.up(stack([padded("web", 0, 100)])), "16 MiB");

        world.up(stack([padded("web", 0, 10)])).unwrap();
        world.finish();
        assert_limit(world.up(stack([padded("api", 1_000_000, 10)])), "16 MiB");
        world.up(stack([padded("web", 0, 100)])).unwrap();
    }

    #[test]
    fn change_of_one_service_measures_no_other_again() {
        let mut world = TestCluster::new(1);
        world.up(stack(["a", "b"].map(|key| padded(key, 100, 0)))).unwrap();
        let other = world.service("b").id;
        let known = sizes(&world.state, world.service("b")).spec;

        world.update("a", |spec| *spec = padded("a", 50_000, 0));
        assert_eq!(world.state.sizes.get(other, || panic!("measured again")).spec, known);
        assert!(sizes(&world.state, world.service("a")).spec > 50_000);
    }

    #[test]
    fn totals_hold_for_services_that_grow_one_by_one() {
        let mut world = TestCluster::new(1);
        let keys = Vec::from_iter((0..9).map(|key| format!("s{key}")));
        world.up(stack(keys.iter().map(|key| padded(key, 0, 0)))).unwrap();

        let mut results = Vec::from_iter(keys.iter().map(|key| {
            let service = world.service(key);
            let spec = Box::new(padded(key, 1_000_000, 0));
            let update = Command::UpdateService { service: service.id, spec, expected_version: service.meta.version };
            world.try_apply([update])
        }));
        assert_limit(results.pop().unwrap(), "8 MiB");
        assert!(results.iter().all(Result::is_ok), "{results:?}");
    }

    #[test]
    fn templates_of_a_deployer_count_as_their_largest_output() {
        let deploy = |is_confined: bool, max_replicas| {
            let mut web = padded("web", 0, 500);
            web.labels.extend(is_confined.then(|| (CONFINED_LABEL.to_owned(), STACK.to_owned())));
            web.container.configs = vec![config_file("shop_conf")];
            web.placement.max_replicas = max_replicas;
            let configs = vec![ConfigSpec { template: true, ..config("shop_conf", "x") }];
            TestCluster::new(1).up(Stack { configs, ..stack([web]) })
        };

        assert_limit(deploy(true, 0), "512 MiB");
        deploy(true, 100).unwrap();
        deploy(false, 0).unwrap();
    }

    #[test]
    fn large_stack_keeps_fewer_releases() {
        let mut world = TestCluster::new(1);
        for release in 0..6 {
            world.up(stack(["a", "b", "c", "d"].map(|key| padded(key, 1_000_000 + release, 0)))).unwrap();
        }
        assert_eq!(world.state.releases[STACK].len(), 4);
    }

    #[test]
    fn tasks_share_their_spec_in_a_snapshot_and_after_it() {
        let mut world = TestCluster::new(1);
        world.up(stack([padded("web", 100_000, 50)])).unwrap();
        world.reconcile();

        let snapshot = codec::encode_state(&world.state);
        assert!(snapshot.len() < 500_000);

        let restored = codec::decode_state(&snapshot).unwrap();
        assert_eq!(restored.tasks.len(), 50);
        assert_eq!(BTreeSet::from_iter(restored.tasks.values().map(|task| Arc::as_ptr(&task.spec))).len(), 1);
    }
}
