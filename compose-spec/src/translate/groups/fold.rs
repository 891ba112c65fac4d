//! Rewrites a project so that each member of a group keeps only the settings of its container.

use std::borrow::Cow;

use crate::groups::is_init_step;
use crate::node::{Node, Value};
use crate::project::Project;
use crate::service::Service;
use crate::translate::diagnostics::Diagnostics;
use crate::translate::fields::Fields;
use crate::validate::cyclic_dependency;

/// The lists of a member that are appended to those of its main service.
const MOVED: [&str; 5] = ["ports", "links", "external_links", model::ROUTES_ATTRIBUTE, "x-orca-endpoints"];

/// The settings that a group has only once, apart from those under `deploy`.
const SHARED: [&str; 13] = [
    "container_name",
    "dns",
    "dns_opt",
    "dns_search",
    "domainname",
    "extra_hosts",
    "hostname",
    "mac_address",
    "pre_start",
    "restart",
    "scale",
    "x-orca-replicas",
    "x-orca-singleton",
];

/// The shared settings that cannot be ignored safely.
const ESSENTIAL: [&str; 4] = ["pre_start", "x-orca-singleton", "deploy.placement", "deploy.x-orca-schedule"];

/// Moves the members' ports, routes and outer dependencies to their main services, and reports their other
/// service-level settings.
pub fn fold<'a>(project: &'a Project, is_stack: bool, diagnostics: &mut Diagnostics) -> Cow<'a, Project> {
    if project.mains.is_empty() {
        return Cow::Borrowed(project);
    }

    project.services().for_each(|service| check_volume_sources(project, service, diagnostics));

    let mut folded = project.clone();
    for main in project.services().filter(|service| project.main_of(service.name).is_none()) {
        let mut main_node = with_inner_references(project, main, main.name);
        for member in project.members_of(main.name) {
            let mut node = with_inner_references(project, member, main.name);
            check_separate_sidecars(project, member, main.name, diagnostics);
            move_lists(&mut node, &mut main_node);
            remove_shared(member, main, &mut node, diagnostics);
            folded.services.insert(member.name.to_owned(), node);
        }

        let outer = project.outer_dependencies(main);
        if let Some(attributes) = main_node.as_map_mut().filter(|_| !outer.is_empty())
            && let Some(all) = attributes.entry("depends_on".into()).or_insert(Node::map(main.node.span)).as_map_mut()
        {
            all.extend(outer);
        }
        folded.services.insert(main.name.to_owned(), main_node);
    }

    // The error for a cycle would hide the more precise ones above.
    if is_stack || !diagnostics.rejected.is_empty() {
        break_cycles(&mut folded, diagnostics);
    }
    Cow::Owned(folded)
}

/// Returns the attributes of `service` without its dependencies outside the group of `main`. Namespaces of that group
/// get the form that the node resolves within a task.
fn with_inner_references(project: &Project, service: Service, main: &str) -> Node {
    let is_inner = |name: &str| project.main_of(name).unwrap_or(name) == main;
    let mut node = service.node.clone();
    if let Some(dependencies) = node.get_mut("depends_on").and_then(Node::as_map_mut) {
        dependencies.retain(|name, _| is_inner(name));
    }

    for key in ["pid", "ipc"] {
        if let Some(Node { value: Value::String(mode), .. }) = node.get_mut(key)
            && mode.strip_prefix("service:").is_some_and(is_inner)
        {
            mode.insert_str(0, "container:");
        }
    }
    node
}

/// Rejects `volumes_from` a member of another group. Its container comes and goes with a task that the service does not
/// wait for.
fn check_volume_sources(project: &Project, service: Service, diagnostics: &mut Diagnostics) {
    let own = project.main_of(service.name).unwrap_or(service.name);
    for source in service.texts("volumes_from").filter_map(|item| item.split(':').next()) {
        if let Some(main) = project.main_of(source).filter(|main| *main != own) {
            let reason =
                format!("{source} belongs to the tasks of {main}: name its volumes, and mount them in both services");
            Fields::new(service.node, format!("services.{}", service.name)).invalid(
                "volumes_from",
                reason,
                diagnostics,
            );
        }
    }
}

/// Rejects an init step that depends on a sidecar outside its group, as every sidecar is under `up`.
fn check_separate_sidecars(project: &Project, member: Service, main: &str, diagnostics: &mut Diagnostics) {
    let fields = Fields::new(member.node, format!("services.{}", member.name));
    for (name, _) in member.map("depends_on").filter(|(name, _)| project.main_of(name).is_none()) {
        let Some(other) = project.service(name).filter(|_| is_init_step(member.node)) else { continue };
        if other.text("network_mode").and_then(|mode| mode.strip_prefix("service:")) == Some(main) {
            let reason = format!(
                "under `up`, {name} starts after {main}, so an init step cannot use it: remove the dependency, or use \
                 `stack deploy`"
            );
            fields.invalid(&format!("depends_on.{name}"), reason, diagnostics);
        }
    }
}

fn move_lists(member: &mut Node, main: &mut Node) {
    let Some(main) = main.as_map_mut() else { return };
    for key in MOVED {
        // A value of another type stays, and is rejected where it was written.
        if member.items(key).is_empty() {
            continue;
        }

        let Some(moved) = member.remove_path(&[key]) else { continue };
        match main.get_mut(key).map(|node| &mut node.value) {
            Some(Value::List(items)) => items.extend_from_slice(moved.as_list().unwrap_or_default()),
            None | Some(Value::Null) => drop(main.insert(key.to_owned(), moved)),
            Some(_) => {}
        }
    }
}

/// Removes the shared settings from `node`, and reports those that ask for something else than the member gets.
fn remove_shared(member: Service, main: Service, node: &mut Node, diagnostics: &mut Diagnostics) {
    let fields = Fields::new(member.node, format!("services.{}", member.name));
    let deploy = member.map("deploy").map(|(key, _)| key).filter(|key| *key != "resources");
    let deploy = deploy.filter(|key| !key.starts_with("x-") || key.starts_with("x-orca-"));

    for path in deploy.map(|key| vec!["deploy", key]).chain(SHARED.map(|key| vec![key])) {
        let Some(value) = node.remove_path(&path) else { continue };
        let key = path.join(".");
        let is_empty = value.is_null() || value.as_map().is_some_and(|map| map.is_empty());
        if is_empty || main.node.get_path(&path) == Some(&value) || key == "restart" && restarts_as_written(member) {
            continue;
        }

        let reason = format!("{0} runs in the tasks of {1}, so set it on {1}", member.name, main.name);
        if ESSENTIAL.contains(&key.as_str()) {
            fields.invalid(&key, reason, diagnostics);
        } else if key.contains("restart") && !is_init_step(member.node) {
            fields.no_effect(&key, "a sidecar restarts for as long as its task runs", diagnostics);
        } else {
            fields.no_effect(&key, reason, diagnostics);
        }
    }
}

fn restarts_as_written(member: Service) -> bool {
    match member.text("restart") {
        Some("always" | "unless-stopped") => !is_init_step(member.node),
        Some("no") => is_init_step(member.node),
        _ => false,
    }
}

/// Removes the dependencies that form a cycle between groups, as loading a stack does between services.
fn break_cycles(project: &mut Project, diagnostics: &mut Diagnostics) {
    while let Some((name, other)) = cyclic_dependency(project)
        && let Some(entry) = project.services.get_mut(&name).and_then(|it| it.remove_path(&["depends_on", &other]))
    {
        let reason = "together with those of sidecars and init steps, the dependencies form a cycle";
        diagnostics.no_effect(entry.key_span, format!("services.{name}.depends_on.{other}"), reason);
    }
}
