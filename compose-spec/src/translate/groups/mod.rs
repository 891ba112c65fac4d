//! Translates sidecars and init steps into the [`TaskGroup`] of their main service.

mod fold;

use model::{ContainerSpec, DependencyCondition, GroupMember, MemberRole, ServiceSpec, TaskGroup, compose_label};

use super::diagnostics::Diagnostics;
use super::fields::Fields;
use crate::error::Error;
use crate::groups::{INIT_STEP, is_init_step};
use crate::node::Node;
use crate::project::Project;
use crate::service::Service;

pub use fold::fold;

/// The attribute that makes a sidecar run until it succeeds.
const COMPLETES: &str = "x-orca-completes";
/// The attribute of a main service that sets [`TaskGroup::stops_together`].
const STOP_TOGETHER: &str = "x-orca-stop-together";

/// Sets the group of `spec`, which is that of `main` in a [folded](fold()) project. `translate` returns the container
/// of a member.
pub fn apply(
    project: &Project,
    main: Service,
    spec: &mut ServiceSpec,
    diagnostics: &mut Diagnostics,
    translate: impl Fn(Service, &mut Diagnostics) -> ContainerSpec,
) {
    spec.depends_on.retain(|name, _| project.main_of(name).is_none());
    let members = project.members_of(main.name);
    if members.is_empty() {
        return;
    }
    if members.len() > TaskGroup::MAX_MEMBERS {
        let reason = format!("a service can have at most {} sidecars and init steps", TaskGroup::MAX_MEMBERS);
        return diagnostics.push(Error::invalid(main.node.key_span, format!("services.{}", main.name), reason));
    }

    spec.group.stops_together = main.node.get(STOP_TOGETHER).and_then(Node::scalar_text).as_deref() == Some("true");

    let order = start_order(main, members);
    let mut is_after_main = false;
    for &service in &order {
        check_dependencies(service, &order, is_after_main.then_some(main.name), diagnostics);
        let mut dependencies = order.iter().flat_map(|other| other.dependencies());
        let is_health_awaited =
            dependencies.any(|(name, on)| name == service.name && on.condition == DependencyCondition::ServiceHealthy);
        if service.name == main.name {
            spec.group.awaits_main_health = is_health_awaited;
            is_after_main = true;
            continue;
        }

        let mut container = translate(service, diagnostics);
        container.labels.remove(compose_label::DEPENDS_ON);
        let role = role_of(service);
        let list = if is_after_main { &mut spec.group.after } else { &mut spec.group.before };
        list.push(GroupMember { name: service.name.to_owned(), role, is_health_awaited, container });
    }
}

fn role_of(member: Service) -> MemberRole {
    match member.node.get(COMPLETES).and_then(Node::scalar_text).as_deref() {
        _ if is_init_step(member.node) => MemberRole::InitStep,
        Some("true") => MemberRole::CompletingSidecar,
        _ => MemberRole::Sidecar,
    }
}

/// Validates `x-orca-completes`, `x-orca-stop-together` and `x-orca-init-step`.
pub fn check_role(project: &Project, service: Service, fields: &Fields, diagnostics: &mut Diagnostics) {
    if fields.is_enabled(COMPLETES, diagnostics) && project.main_of(service.name).is_none() {
        fields.no_effect(COMPLETES, "it applies only to a sidecar in a stack", diagnostics);
    }
    if fields.is_enabled(STOP_TOGETHER, diagnostics) && project.members_of(service.name).is_empty() {
        fields.no_effect(STOP_TOGETHER, "it applies only to a service with sidecars in a stack", diagnostics);
    }

    let Some(node) = fields.take(INIT_STEP) else { return };
    let reason = match node.scalar_text().as_deref() {
        Some("true") if project.main_of(service.name).is_none() => {
            "an init step needs network_mode: service:NAME, which names the service that it prepares, and no networks"
        }
        Some("true" | "false") => return,
        _ => "expected true or false",
    };
    fields.invalid(INIT_STEP, reason, diagnostics);
}

/// Orders a group by `depends_on`. Where that leaves a choice, init steps come first and the main service comes last.
fn start_order<'a>(main: Service<'a>, mut waiting: Vec<Service<'a>>) -> Vec<Service<'a>> {
    waiting.sort_by_key(|member| !is_init_step(member.node));
    waiting.push(main);

    let mut order = Vec::new();
    while !waiting.is_empty() {
        let is_waiting = |name: &str| waiting.iter().any(|other| other.name == name);
        let next = waiting.iter().position(|service| !service.dependencies().any(|(name, _)| is_waiting(name)));
        // Cycles have already been rejected.
        order.push(waiting.remove(next.unwrap_or(0)));
    }
    order
}

/// Rejects the dependencies within `group` that can never be met. `follows` is the main service, if it starts earlier.
fn check_dependencies(service: Service, group: &[Service], follows: Option<&str>, diagnostics: &mut Diagnostics) {
    let fields = Fields::new(service.node, format!("services.{}", service.name));
    if let Some(main) = follows.filter(|_| is_init_step(service.node)) {
        let reason = format!(
            "an init step ends before {main} starts, so it cannot need {main} or a later sidecar: remove that from \
             depends_on, pid and ipc"
        );
        fields.invalid("depends_on", reason, diagnostics);
    }

    for (name, dependency) in service.dependencies() {
        let Some(other) = group.iter().find(|other| other.name == name) else { continue };
        let reason = match (dependency.condition, is_init_step(other.node)) {
            (DependencyCondition::ServiceHealthy, true) => {
                format!("{name} is an init step: use service_completed_successfully")
            }
            (DependencyCondition::ServiceCompletedSuccessfully, false) => {
                format!("{name} runs for as long as the task does: only a service with {INIT_STEP}: true completes")
            }
            _ => continue,
        };
        fields.invalid(&format!("depends_on.{name}"), reason, diagnostics);
    }
}
