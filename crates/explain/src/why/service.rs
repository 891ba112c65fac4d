//! Explains the state of a service: its last change, its update and its tasks.

use model::{Service, Task, Timestamp};

use super::{Explainer, Explanation};
use crate::conflicts::port_conflicts;
use crate::{canary, schedule};

impl Explainer<'_> {
    /// Explains the state of a service, with an item for each of `tasks`.
    pub fn service(&self, service: &Service, tasks: &[&Task]) -> Explanation {
        let item = |task: &&Task| {
            let old = match service.stable() {
                _ if task.spec_version == service.spec_version => "",
                Some(stable) if task.spec_version == stable.spec_version => " (stable version)",
                _ if task.spec_version == service.serving_version() => " (serving revision)",
                _ if service.usable_reserve().is_some_and(|it| it.spec_version == task.spec_version) => " (reserve)",
                _ => " (outdated spec)",
            };
            (task.id, self.task(task) + old)
        };

        Explanation {
            lines: [
                self.describe_replicas(service),
                self.describe_autoscaling(service),
                self.describe_scheduling(service),
                self.describe_changes(service),
                self.describe_standbys(service),
                self.describe_backups(service),
            ]
            .concat(),
            items: tasks.iter().take(self.limit).map(item).collect(),
            omitted: tasks.len().saturating_sub(self.limit),
            notes: Vec::new(),
        }
    }

    fn describe_replicas(&self, service: &Service) -> Vec<String> {
        let state = self.state;
        let spec = &service.spec;
        let serves = |task: &&Task| task.service == service.id && task.is_available(state.node_of(task));
        let mut lines = schedule::explain(service, self.now).unwrap_or_else(|| {
            let gets_share = |task: &&Task| !task.is_canary() && !service.withholds_requests(task.spec_version);
            let serving = state.tasks_of(service.id).filter(serves).filter(gets_share).count();
            let desired = spec.mode.slots().map_or_else(|| "one per eligible node".into(), |slots| slots.to_string());
            let name = &spec.name;
            let mode = spec.mode.as_str();
            vec![format!("Service {name} ({mode}) has a desired task count of {desired}; {serving} serve traffic.")]
        });
        for node in state.nodes().filter(|node| state.conditions(node).mesh_unreachable) {
            let count = state.tasks_on(node.id).filter(serves).count();
            if count > 0 {
                lines.push(format!("Other nodes cannot reach {count} of them, on node {}.", node.name()));
            }
        }

        for node in state.nodes().filter(|node| node.manager.is_some() && state.conditions(node).safe_mode) {
            lines.push(format!("Manager {} is in safe mode. While it leads, no task is created.", node.name()));
        }

        let missing_drivers = state.tasks_of(service.id).filter(serves).filter_map(|task| {
            let node = state.node_of(task)?;
            let driver = node
                .missing_volume_plugins()
                .find(|name| task.spec.containers().flat_map(|it| it.volume_plugins()).any(|it| it == *name))?;
            Some(format!("{} may have lost a volume: driver {driver} does not respond on {}.", task.name, node.name()))
        });
        lines.extend(missing_drivers.take(self.limit));

        let observers = state.nodes().filter(|node| node.description.conditions.peer_unreachable);
        let broken_links = observers.filter_map(|node| {
            let peers = state.tasks_of(service.id).filter(serves).filter_map(|task| state.node_of(task));
            let count = peers.filter(|peer| node.has_broken_link_to(peer)).count();
            (count > 0).then(|| format!("Node {0} cannot reach {count} of them: see `orca why {0}`.", node.name()))
        });
        lines.extend(broken_links.take(self.limit));
        lines.extend(service.describe_node_grant().map(|grant| format!("The {grant}.")));
        lines
    }

    fn describe_changes(&self, service: &Service) -> Vec<String> {
        let mut lines = Vec::new();
        lines.extend(service.describe_quarantine().map(|text| format!("The {text}.")));
        if service.removing {
            lines.push("The service is being removed and is waiting for its tasks to stop.".into());
        } else if service.retiring {
            lines.push("The service has left its stack, and is removed once a release has succeeded.".into());
        }

        if let Some(traffic) = describe_traffic(&service.incoming).filter(|_| service.awaits_traffic()) {
            lines.push(format!("The service gets {traffic} once it works, and the current holder has been updated."));
            if !service.incoming.routes.is_empty() {
                lines.push(
                    "A route also waits if it would leave maintenance, or lose protection after a rollback.".into(),
                );
            }
        }
        if let Some(traffic) = describe_traffic(&service.outgoing) {
            lines.push(format!("The service keeps {traffic} until a successor works."));
        }
        for route in &service.interim_routes {
            let name = route.name();
            if service.has_candidate() && service.spec.routes.contains(route) {
                lines.push(format!("Route {name} is served as the unfinished update declares it."));
                continue;
            }

            let until = match service.lone_revision() {
                Some(_) => "another revision",
                None => "its successor or forward_auth",
            };
            lines.push(format!("Route {name} has interim access rules until {until} works."));
        }

        let id = service.id.to_string();
        if let Some(event) = self.state.events().rfind(|event| event.id == id && !event.actor.is_empty()) {
            let at = self.ago(Timestamp(event.at));
            let keys = event.attributes.get("changed").map(|keys| format!(" ({keys})")).unwrap_or_default();
            lines.push(format!("{} {}d the service {at}{keys}.", event.actor, event.action));
        }

        if let Some(update) = &service.update {
            let at = if update.completed_at.is_set() { update.completed_at } else { update.started_at };
            lines.push(format!("Update status ({}): {}.", self.ago(at), update.message));
        }

        if let Some(serving) = service.serving().filter(|_| service.stable().is_none()) {
            let image = &serving.spec.container.image;
            let name = &service.spec.name;
            lines.push(format!("The previous revision ({image}) is the fallback until the new one has succeeded."));
            let down_since = service.update.as_ref().and_then(|update| update.repair.serving_down_since);
            if let Some(since) = down_since.filter(|_| service.is_paused()) {
                let next = match service.takes_turns() {
                    true => "While no replica serves, the revisions take turns",
                    false => "The new revision gets no further replicas until you deploy again",
                };
                lines.push(format!(
                    "The previous revision has no working replica (noticed {}). {next}.",
                    self.ago(since)
                ));
            }
            lines.extend(describe_dropped_route(service));
            if service.is_paused() && serving.spec.has_exclusive_volume() && !service.keeps_writers() {
                lines.push(format!(
                    "A replica whose volume the new revision may have written goes back only with `orca service rollback {name}`."
                ));
            }
        }

        if let Some(reserve) = service.usable_reserve() {
            let image = &reserve.spec.container.image;
            let which = match reserve.outcome {
                model::RevisionOutcome::Rejected => "A release that did not complete",
                _ => "The last revision that completed its update",
            };
            let replicas = self.state.tasks_of(service.id).filter(|it| it.spec_version == reserve.spec_version);
            let what = match replicas.filter(|task| task.is_live()).count() {
                0 if service.reserve_with_turns().is_none() => "heals the volumes that it has written last".to_owned(),
                0 => "gets turns if no other works".to_owned(),
                count => format!("has {count} of the replicas"),
            };
            lines.push(format!("{which} ({image}) is in reserve, and {what}."));
        }

        lines.extend(service.displaced_revisions().filter_map(|it| self.describe_displaced(service, it.spec_version)));
        lines.extend(canary::report(service).map(|report| format!("Latest release: {report}")));
        lines.extend(port_conflicts(service, self.state.nodes()).iter().map(|conflict| format!("The {conflict}.")));
        lines
    }

    /// Explains which requests reach the tasks of the reserve or of a leftover, unless they get all.
    fn describe_displaced(&self, service: &Service, version: u64) -> Option<String> {
        let mut tasks = self.state.tasks_of(service.id).filter(|task| task.is_live() && task.spec_version == version);
        let first = tasks.next()?;
        let which = match tasks.count() {
            0 => format!("Task {} of an earlier revision gets", first.name),
            others => format!("{} tasks of an earlier revision get", others + 1),
        };

        if version == service.lone_version {
            return Some(format!("{which} all requests. Routes and ports are narrowed to those of that revision."));
        }
        let is_withheld = service.withholds_requests(version);
        let outlook = "If no other task works, that revision serves the paths that it had, if they are still routed.";
        is_withheld.then(|| format!("{which} no requests, because the routes have changed. {outlook}"))
    }
}

/// Explains what becomes of the first route that the service's candidate removes.
fn describe_dropped_route(service: &Service) -> Option<String> {
    let kept = || service.spec.routes.iter().chain(&service.outgoing.routes);
    let mut forwarding = service.active_routes().filter(|route| route.redirect.is_none());
    let name = forwarding.find(|route| kept().all(|it| !it.has_same_name(route)))?.name();

    Some(format!("The update removes route {name}, which reaches new tasks only as their own routes allow."))
}

/// Names the first route or port, and counts the others.
fn describe_traffic(traffic: &model::Traffic) -> Option<String> {
    let routes = traffic.routes.iter().map(|route| format!("route {}", route.name()));
    let mut names = routes.chain(traffic.ports.iter().filter_map(|port| Some(format!("port {}", port.published?))));

    let first = names.next()?;
    Some(match names.count() {
        0 => first,
        more => format!("{first} and {more} more"),
    })
}

#[cfg(test)]
mod tests {
    use model::{Meta, Revision, RouteSpec, ServiceId, ServiceMode, ServiceSpec};

    use super::*;
    use crate::state::ClusterState;

    /// Explains an update from `serving` to a spec with three replicas and nothing else.
    fn explain_update(serving: ServiceSpec) -> String {
        let spec = ServiceSpec { mode: ServiceMode::Replicated { replicas: 3 }, ..ServiceSpec::default() };
        let mut service = Service::new(ServiceId::from_random(1), Meta::default(), spec, false);
        service.previous = Some(Box::new(Revision::new(serving, 0)));
        service.is_candidate = true;

        Explainer::new(&ClusterState::default(), Timestamp(2)).describe_changes(&service).concat()
    }

    #[test]
    fn update_names_a_route_that_it_removes() {
        let lines = explain_update(ServiceSpec { routes: vec![RouteSpec::named("a.test/x")], ..Default::default() });
        assert!(lines.contains("removes route a.test/x"), "{lines}");
    }
}
