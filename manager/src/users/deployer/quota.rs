//! Measures what a stack uses with its previews, and checks a deployer's change against its quota.

use std::collections::BTreeMap;

use model::grants::{Resource, command};
use model::preview::root;
use model::{
    ROUTES_ATTRIBUTE, Release, Resources, RouteSpec, Service, ServiceMode, ServiceSpec, Stack, Task, TaskState,
};

use super::grants::active_specs;
use super::ownership::Object;
use super::{Forbidden, Refusal};
use crate::state::{MAX_RELEASES, State, size};

/// Sizes are rounded up to this unit, which bounds the number of objects.
const BLOCK_BYTES: u64 = 4096;
/// The copies of its spec for which a service is charged in advance: two revisions, and those of its task history.
const SPEC_COPIES: u64 = 8;
/// A route counts once more for this many bytes of secrets and options, because all routes share one size limit.
const ROUTE_BYTES: usize = 16 << 10;
/// A stack with at most this many objects is cheap to apply, so its refusal has the exact usage and cause.
const EXACTLY_CHECKED_OBJECTS: u64 = 256;

/// What each object of a stack uses, by the object's kind and name.
type Shares = BTreeMap<String, u64>;

/// Returns how much of `resource` counts against the quota of `stack`.
pub fn usage(state: &State, stack: &str, resource: Resource) -> u64 {
    let stack = root(stack);
    total(state, stack, resource, &shares(state, stack, resource))
}

/// Checks that a change leaves `stack` within each limit, or at least does not increase its usage.
pub fn check(before: &State, after: &State, stack: &str) -> Result<(), Refusal> {
    let stack = root(stack);
    for resource in Resource::ALL {
        if let Some(limit) = after.grants_of(stack).quota.limit(resource) {
            check_container_limits(before, after, stack, resource)?;
            check_total(before, after, stack, resource, limit)?;
        }
    }
    Ok(())
}

fn check_total(before: &State, after: &State, stack: &str, resource: Resource, limit: u64) -> Result<(), Refusal> {
    let new = shares(after, stack, resource);
    let needed = total(after, stack, resource, &new);
    if needed <= limit {
        return Ok(());
    }

    let old = shares(before, stack, resource);
    if needed <= total(before, stack, resource, &old) {
        return Ok(());
    }

    let cause = new.into_iter().max_by_key(|(object, used)| used.saturating_sub(old.get(object).copied().unwrap_or(0)));
    Err(exceeded(cause.map(|(object, _)| object), stack, resource, limit, needed))
}

/// Refuses a stack with so many objects that it cannot fit. Applying it to a copy of the state would take seconds,
/// during which the changes of all other users wait.
pub fn check_object_count(state: &State, stack: &Stack) -> Result<(), Refusal> {
    let services = stack.services.len() as u64;
    let networks = stack.networks.len() as u64;
    let files = (stack.secrets.len() + stack.configs.len()) as u64;
    if services + networks + files <= EXACTLY_CHECKED_OBJECTS {
        return Ok(());
    }

    let history = (services + networks) * MAX_RELEASES as u64;
    let least = (services * SPEC_COPIES + networks + files + history) * BLOCK_BYTES;
    let limit = state.grants_of(&stack.name).quota.stored_bytes;
    if least <= limit || least <= usage(state, &stack.name, Resource::StoredBytes) {
        return Ok(());
    }
    Err(exceeded(None, &stack.name, Resource::StoredBytes, limit, least))
}

/// Returns the refusal for a stack that needs more than its `limit`. `cause` is the object that has grown most.
fn exceeded(cause: Option<String>, stack: &str, resource: Resource, limit: u64, needed: u64) -> Refusal {
    // Stored bytes vary with small edits and rotated secrets, so an exact quota would soon be too small.
    let room = if resource == Resource::StoredBytes { needed / 4 } else { 0 };
    let suggested = resource.format(needed.saturating_add(room));
    let needed = resource.format(needed);
    let text = format!("stack {stack} would exceed its {resource} quota of {} with {needed}", resource.format(limit));
    Refusal::NotGranted {
        object: cause.unwrap_or_else(|| format!("stack {stack}")),
        setting: Forbidden::new(attributes(resource), text),
        command: command(stack, resource.as_str(), &suggested),
    }
}

/// Rejects additional tasks that have no limit on a resource with a quota.
fn check_container_limits(before: &State, after: &State, stack: &str, resource: Resource) -> Result<(), Refusal> {
    if !matches!(resource, Resource::Memory | Resource::Cpus) {
        return Ok(());
    }

    let unlimited = |state: &State, service: &Service| {
        of_tasks(state, service, resource, |it| u64::from(limit_and_reservation(it, resource).0 == 0))
    };
    let has_more = |service: &&Service| {
        unlimited(after, service) > before.services.get(&service.id).map_or(0, |old| unlimited(before, old))
    };
    let Some(service) = services(after, stack).find(has_more) else { return Ok(()) };

    let text = format!("stack {stack} has a {resource} quota, so each task needs deploy.resources.limits.{resource}");
    Err(Refusal::NotGranted {
        object: service.spec.describe(),
        setting: Forbidden::new(attributes(resource), text),
        command: command(stack, resource.as_str(), "0"),
    })
}

fn attributes(resource: Resource) -> &'static str {
    match resource {
        Resource::Replicas => "deploy.x-orca-autoscale.max,deploy.replicas,scale,deploy.mode",
        Resource::Memory => "deploy.resources.limits.memory,mem_limit,deploy.resources",
        Resource::Cpus => "deploy.resources.limits.cpus,cpus,deploy.resources",
        Resource::Ports => "ports",
        Resource::Routes => ROUTES_ATTRIBUTE,
        Resource::StoredBytes | Resource::Networks => "",
    }
}

fn sum(amounts: impl Iterator<Item = u64>) -> u64 {
    amounts.fold(0, u64::saturating_add)
}

fn total(state: &State, stack: &str, resource: Resource, shares: &Shares) -> u64 {
    let stacks = state.releases.keys().filter(|it| resource == Resource::StoredBytes && root(it) == stack);
    let history = stacks.map(|stack| history_bytes(state, stack));
    sum(shares.values().copied().chain(history))
}

fn services<'a>(state: &'a State, stack: &'a str) -> impl Iterator<Item = &'a Service> {
    state.services.values().filter(move |service| service.spec.owning_stack().map(root) == Some(stack))
}

fn shares(state: &State, stack: &str, resource: Resource) -> Shares {
    let mut shares = Shares::new();
    // A superseded secret or config has the name of its successor.
    let mut add = |object: String, amount: u64| *shares.entry(object).or_default() += amount;
    services(state, stack).for_each(|it| add(it.spec.describe(), of_service(state, it, resource)));

    let networks = state.networks.values().map(|it| &it.spec).filter(|it| it.owning_stack().map(root) == Some(stack));
    if resource == Resource::Networks {
        networks.for_each(|it| add(it.describe(), 1));
    } else if resource == Resource::StoredBytes {
        networks.for_each(|it| add(it.describe(), blocks(size::of_network(it))));
        let secrets = state.secrets.values().map(|it| &it.spec).filter(|it| it.owning_stack().map(root) == Some(stack));
        secrets.for_each(|it| add(it.describe(), file_bytes(it, it.size())));
        let configs = state.configs.values().map(|it| &it.spec).filter(|it| it.owning_stack().map(root) == Some(stack));
        configs.for_each(|it| add(it.describe(), file_bytes(it, it.size())));
    }
    shares
}

fn of_service(state: &State, service: &Service, resource: Resource) -> u64 {
    let specs = active_specs(service);
    match resource {
        Resource::Replicas => of_tasks(state, service, resource, |_| 1),
        // A reservation keeps other stacks off a node, even if the task never uses it.
        Resource::Memory | Resource::Cpus => of_tasks(state, service, resource, |it| {
            let (limit, reservation) = limit_and_reservation(it, resource);
            limit.max(reservation)
        }),
        Resource::StoredBytes => service_bytes(state, service),
        Resource::Networks => 0,
        Resource::Ports => specs.map(|spec| spec.ports.len() as u64).max().unwrap_or(0),
        Resource::Routes => specs.map(|spec| sum(spec.routes.iter().map(|it| of_route(state, it)))).max().unwrap_or(0),
    }
}

fn of_route(state: &State, route: &RouteSpec) -> u64 {
    let bytes: usize = route.secrets().filter_map(|name| state.secret_named(name)).map(|it| it.spec.size()).sum();
    1 + ((bytes + route.options.size()) / ROUTE_BYTES) as u64
}

fn limit_and_reservation(Resources { limits, reservations }: &Resources, resource: Resource) -> (u64, u64) {
    match resource {
        Resource::Cpus => (limits.nano_cpus.unwrap_or(0), reservations.nano_cpus),
        _ => (limits.memory.unwrap_or(0), reservations.memory),
    }
}

/// Sums `cost` over the containers that `service` has, or may get without another request.
fn of_tasks(state: &State, service: &Service, resource: Resource, cost: impl Fn(&Resources) -> u64) -> u64 {
    let count = |spec: &ServiceSpec| match spec.mode {
        ServiceMode::ReplicatedJob { max_concurrent, total_completions } if resource != Resource::Replicas => {
            u64::from(total_completions.min(max_concurrent.max(1)))
        }
        _ if spec.autoscale.is_some() => slots(state, service, spec) + u64::from(spec.at_max_scale().canary_replicas()),
        _ => slots(state, service, spec) + u64::from(spec.canary_replicas()),
    };
    // The stable revision runs with the newest replica count.
    let newest = count(&service.spec);
    let declared = active_specs(service)
        .map(|it| count(it).max(newest).saturating_mul(it.peak(|container| cost(&container.resources))));

    // A deployer chooses how long its tasks take to stop, so they count until they have.
    let existing = |is_counted: fn(&Task) -> bool| {
        let placed = state.tasks_of(service.id).filter(|it| it.node.is_some() && !it.status.state.is_terminal());
        sum(placed.filter(|it| is_counted(it)).map(|it| it.spec.peak(|container| cost(&container.resources))))
    };
    let running = existing(|task| task.desired == TaskState::Running);
    declared.fold(running, u64::max).saturating_add(existing(|task| !task.is_live()))
}

fn slots(state: &State, service: &Service, spec: &ServiceSpec) -> u64 {
    let nodes = state.nodes.values().filter(|it| spec.placement.unmet(it).or(service.unmet_grant(it)).is_none());
    spec.max_slots().map_or_else(|| nodes.count().max(1) as u64, u64::from)
}

fn blocks(bytes: usize) -> u64 {
    (bytes as u64).max(1).next_multiple_of(BLOCK_BYTES)
}

fn spec_bytes(spec: &ServiceSpec) -> u64 {
    blocks(size::of_service(spec))
}

fn file_bytes(spec: &impl Object, payload: usize) -> u64 {
    blocks(payload + size::of_labels(spec.labels()))
}

/// History is charged in advance, so that an update that makes nothing larger does not increase the usage.
/// The specs that old tasks actually retain have their own limit.
fn service_bytes(state: &State, service: &Service) -> u64 {
    let largest = active_specs(service).map(spec_bytes).max().unwrap_or_else(|| spec_bytes(&service.spec));

    let runs = service.spec.schedule.as_ref().map_or(0, |schedule| u64::from(schedule.history));
    let finished_tasks = runs.saturating_mul(slots(state, service, &service.spec));
    let endpoints = active_specs(service).map(endpoint_bytes).max().unwrap_or(0);
    (largest * SPEC_COPIES + endpoints).saturating_add(finished_tasks.saturating_mul(BLOCK_BYTES))
}

/// An endpoint is small in the spec, but nodes keep its records and a table for each port, on each network. A VIP costs
/// about as much as the smallest service, so that endpoints cannot use up a network's addresses more cheaply.
fn endpoint_bytes(spec: &ServiceSpec) -> u64 {
    let units = sum(spec.endpoints.iter().map(|it| if it.needs_vip() { 2 + it.ports.len() as u64 } else { 1 }));
    units * spec.network.attachments().len() as u64 * SPEC_COPIES * BLOCK_BYTES
}

/// Charges for a full history, in which no release is smaller than the newest.
fn history_bytes(state: &State, stack: &str) -> u64 {
    let sizes = Vec::from_iter(state.releases.get(stack).into_iter().flatten().map(|it| release_bytes(it)));
    let newest = sizes.last().copied().unwrap_or(0);
    sum((0..MAX_RELEASES).map(|index| sizes.get(index).map_or(newest, |size| newest.max(*size))))
}

fn release_bytes(release: &Release) -> u64 {
    let networks = release.networks.iter().map(size::of_network);
    let names: usize = release.keep_replicas.iter().map(|name| size_of::<String>() + name.len()).sum();
    let scripts = release.previews.iter().flat_map(|it| &it.scrub).map(|(key, script)| key.len() + script.len());
    let names = names + scripts.sum::<usize>();
    sum(release.services.iter().map(size::of_service).chain(networks).chain([names]).map(blocks))
}
