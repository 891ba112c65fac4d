//! Decides which service of a stack has a route or a published port that several of them list.

use std::collections::{BTreeMap, BTreeSet};

use model::{
    EndpointMode, PortSpec, PublishMode, RouteSpec, Service, ServiceId, ServiceSpec, Task, Timestamp, Traffic,
};

use crate::state::{ApplyError, Draft, Event, State};

/// How strong a service's claim to a route or port is. The highest wins.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Claim {
    /// Only a revision that is not stable has it.
    Unproven,
    /// A first revision that has yet to succeed has it. The oldest service has served it so far.
    First(std::cmp::Reverse<Timestamp>),
    /// The stable revision has it, but the service is giving it up.
    Leaving,
    /// The service has succeeded with it, and keeps it.
    Lasting(Timestamp),
}

impl Claim {
    fn of(service: &Service, has: impl Fn(&ServiceSpec) -> bool) -> Self {
        if !has(service.stable_spec()) {
            Self::Unproven
        } else if service.is_new {
            Self::First(std::cmp::Reverse(service.meta.created_at))
        } else if service.retiring || !has(&service.spec) {
            Self::Leaving
        } else {
            Self::Lasting(service.revised_at)
        }
    }
}

/// Computes [`Service::yielded`] in the stacks whose services have changed. Call this once, after an entry.
pub(crate) fn divide_traffic(draft: &mut Draft, before: &State) {
    let changed = draft.events.iter().filter_map(|event| match event {
        Event::Service(id) => Some([before.services.get(id), draft.state.services.get(id)]),
        _ => None,
    });

    let has_traffic = |service: &&Service| {
        let has_any = |spec: &ServiceSpec| !spec.routes.is_empty() || !spec.ports.is_empty();
        service.specs().any(has_any) || service.yielded != Traffic::default()
    };
    let rivals = changed.flatten().flatten().filter(has_traffic);
    let members = rivals.filter(|it| it.spec.is_swarm()).filter_map(|it| it.spec.stack.as_ref());

    for stack in BTreeSet::from_iter(members.map(|member| member.stack.clone())) {
        for (id, yielded) in changed_yields(&draft.state, &stack) {
            draft.amend_service(id, |it| it.yielded = yielded);
        }
    }
}

/// Rejects a rollback to `previous` that drops a route or port which the service has taken over from another one.
pub(crate) fn check_keeps_moved_traffic(
    state: &State,
    spec: &ServiceSpec,
    previous: &ServiceSpec,
) -> Result<(), ApplyError> {
    let Some(member) = &spec.stack else { return Ok(()) };
    let names = |spec: &ServiceSpec| {
        let ports = spec.ports.iter().filter_map(|port| Some(format!("port {}", port.published?)));
        BTreeSet::from_iter(spec.routes.iter().map(|route| format!("route {}", route.name())).chain(ports))
    };
    let dropped = &names(spec) - &names(previous);

    let earlier = state.releases_of(&member.stack).flat_map(|it| &it.services);
    let mut others = earlier.filter(|other| other.name != spec.name);
    let Some(moved) = others.find_map(|other| (&names(other) & &dropped).pop_first()) else { return Ok(()) };

    let reason = format!(
        "a rollback would leave {moved} with no service, because a release moved it here. Undo that release with \
         `orca stack rollback {}`, or deploy the definition that you want",
        member.stack
    );
    Err(ApplyError::Invalid { kind: "service", name: spec.name.clone(), reason })
}

/// Returns the new [`Service::yielded`] of each service of `stack` whose stored one is out of date.
pub(crate) fn changed_yields(state: &State, stack: &str) -> Vec<(ServiceId, Traffic)> {
    let members = Vec::from_iter(state.services_of_stack(stack).filter(|it| !it.removing));
    let yields = members.iter().zip(yielded_traffic(&members));
    yields
        .filter(|(service, yielded)| service.yielded != *yielded)
        .map(|(service, yielded)| (service.id, yielded))
        .collect()
}

/// Returns what each of the `members` of a stack leaves to another.
fn yielded_traffic(members: &[&Service]) -> Vec<Traffic> {
    let mut routes: BTreeMap<(&str, &str), Vec<(usize, &RouteSpec)>> = BTreeMap::new();
    let mut ports: BTreeMap<u16, Vec<(usize, &PortSpec)>> = BTreeMap::new();
    for (index, service) in members.iter().enumerate() {
        for route in service.claimed_routes() {
            routes.entry((&route.host, &route.path)).or_default().push((index, route));
        }

        let revisions = service.serving_revisions().filter(|_| service.may_have_containers());
        for port in revisions.flat_map(|(_, spec)| &spec.ports) {
            port.published.iter().for_each(|number| ports.entry(*number).or_default().push((index, port)));
        }
    }

    let mut yielded = vec![Traffic::default(); members.len()];
    for rivals in routes.values().filter(|rivals| rivals.len() > 1) {
        let rank = |(index, route): &(usize, &RouteSpec)| {
            (Claim::of(members[*index], |spec| spec.routes.iter().any(|it| it.has_same_name(route))), *index)
        };
        let best = rivals.iter().map(rank).max();
        for (index, route) in rivals.iter().filter(|rival| Some(rank(rival)) != best) {
            yielded[*index].routes.push(RouteSpec::clone(route));
        }
    }

    for rivals in ports.values().filter(|rivals| rivals.len() > 1) {
        let rank = |(index, port): &(usize, &PortSpec)| {
            (Claim::of(members[*index], |spec| spec.ports.iter().any(|it| it.conflicts_with(port))), *index)
        };
        for own @ (index, port) in rivals {
            let wins = |other: &(usize, &PortSpec)| {
                other.0 != *index && can_hand_over(other.1, port) && rank(other) > rank(own)
            };
            if rivals.iter().any(wins) && !yielded[*index].ports.contains(port) {
                yielded[*index].ports.push(PortSpec::clone(port));
            }
        }
    }
    yielded
}

/// Returns whether `port` takes the traffic of `held`, and both services can run meanwhile.
pub(crate) fn can_hand_over(held: &PortSpec, port: &PortSpec) -> bool {
    held.conflicts_with(port) && held.mode == PublishMode::Ingress && port.mode == PublishMode::Ingress
}

/// Returns whether the service is a Compose service without running containers. Such a service holds no ports or
/// local addresses, and the node checks them again when the containers start.
pub(crate) fn is_stopped(state: &State, service: &Service) -> bool {
    let has_stopped = |task: &Task| task.intent.stopped || task.status.state.is_terminal();
    let mut tasks = state.tasks_of(service.id).peekable();
    service.spec.endpoint_mode == EndpointMode::Container
        && (service.create_only || tasks.peek().is_some() && tasks.all(has_stopped))
}

pub(crate) fn needs_ports(state: &State, service: &Service) -> bool {
    let has_ports = !service.spec.ports.is_empty() || !service.endpoint.ports.is_empty();
    has_ports && service.wants_containers() && !is_stopped(state, service)
}

/// Returns whether both services belong to a stack, and to the same one.
pub(crate) fn are_in_one_stack(one: &Service, other: &Service) -> bool {
    one.spec.owning_stack().is_some_and(|stack| other.spec.owning_stack() == Some(stack))
}
