//! Explains the state of a service: its last change, its update and its tasks.

use std::collections::BTreeSet;

use model::{Node, RouteSpec, ScalingChange, Service, SlotKey, Task, Timestamp};

use super::{Explainer, Explanation};
use crate::conflicts::port_conflicts;
use crate::failure::plain;
use crate::health::is_job_of_failed_release;
use crate::names::list;
use crate::{canary, schedule};

impl Explainer<'_> {
    /// Explains the state of a service, with an item for each of `tasks`.
    pub fn service(&self, service: &Service, tasks: &[&Task]) -> Explanation {
        let item = |task: &&Task| {
            let old = match task.spec_version {
                version if version == service.spec_version => "",
                version if version == service.stable_version() => " (stable revision)",
                _ => " (earlier revision)",
            };
            (task.id, self.task(task) + old)
        };

        Explanation {
            lines: [
                self.describe_replicas(service),
                self.describe_autoscaling(service),
                self.describe_scheduling(service),
                self.describe_changes(service),
                Vec::from_iter(describe_image_check(service)),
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

    /// Explains the replica count of an autoscaled service.
    fn describe_autoscaling(&self, service: &Service) -> Vec<String> {
        let Some(autoscale) = service.spec.autoscale else { return Vec::new() };
        let mut lines = vec![format!("The service is autoscaled ({autoscale}).")];

        if service.scaling.is_stopped {
            lines.push("It is stopped, so requests start no replica until `orca compose start`.".into());
        } else if service.is_idle() {
            lines.push("It is idle. The next request starts a replica.".into());
        } else if service.update.as_ref().is_some_and(|update| update.state.is_in_progress()) {
            lines.push("It is not scaled down until its update has ended.".into());
        } else if autoscale.min == 0 && service.is_paused() {
            lines.push("Its paused update keeps it from scaling to zero. Deploy a fix, or roll it back.".into());
        } else if service.spec.mode.slots() == Some(autoscale.max) {
            lines.push("It has its maximum number of replicas.".into());
            if autoscale.memory.is_some() {
                lines.push("If it stays there without load, set the memory target well above its idle use.".into());
            }
        }

        for ScalingChange { at, from, to, reason } in service.scaling.changes.iter().rev() {
            lines.push(format!("Scaled from {from} to {to} ({}): {reason}.", self.ago(*at)));
        }
        lines
    }

    fn describe_changes(&self, service: &Service) -> Vec<String> {
        let mut lines = Vec::new();
        lines.extend(service.describe_quarantine().map(|text| format!("The {text}.")));
        if service.removing {
            lines.push("The service is being removed and is waiting for its tasks to stop.".into());
        } else if service.retiring && service.is_paused() && service.spec.mode.slots() == Some(0) {
            lines.push("A failed release added the service. It stays for its logs until a release succeeds.".into());
        } else if service.retiring {
            lines.push("The service has left its stack, and is removed once a release has succeeded.".into());
        } else if is_job_of_failed_release(service) {
            lines.push("The job's release has failed. The next deployment runs the job again.".into());
        }

        if let Some(traffic) = describe_traffic(&service.yielded) {
            lines.push(format!("Another service of the stack has {traffic} now."));
        }

        let id = service.id.to_string();
        if let Some(event) = self.state.events().rfind(|event| event.id == id && !event.actor.is_empty()) {
            let at = self.ago(Timestamp(event.at));
            let keys = event.attributes.get("changed").map(|keys| format!(" ({keys})")).unwrap_or_default();
            let is_run = event.attributes.contains_key("run.new");
            let what = if is_run { "requested a run".into() } else { format!("{}d the service", event.action) };
            lines.push(format!("{} {what} {at}{keys}.", event.actor));
        }

        if let Some(update) = &service.update {
            let at = if update.completed_at.is_set() { update.completed_at } else { update.started_at };
            lines.push(format!("Update status ({}): {}.", self.ago(at), plain(&update.message)));

            let is_failure = update.state.is_paused() || update.state.is_rollback();
            let reason = update.reason.as_ref().filter(|it| is_failure && !update.message.contains(&it.to_string()));
            lines.extend(reason.map(|reason| format!("Cause: {}.", plain(reason))));
        }

        lines.extend(describe_revisions(service));
        lines.extend(self.describe_storage_starts(service));
        lines.extend(canary::report(service).map(|report| format!("Latest release: {report}")));
        lines.extend(port_conflicts(service, self.state.nodes()).iter().map(|conflict| format!("The {conflict}.")));
        lines
    }

    /// Names the replicas that do not return to the stable revision automatically, because of their storage.
    fn describe_storage_starts(&self, service: &Service) -> Option<String> {
        let slot_name = |slot: &SlotKey| match slot {
            SlotKey::Slot(number) => format!("replica {number}"),
            SlotKey::Node(id) => format!("node {}", self.state.node(*id).map_or_else(|| id.to_string(), Node::name)),
        };
        let slots = BTreeSet::from_iter(service.started_on.keys().map(slot_name));

        (service.is_paused() && !slots.is_empty()).then(|| {
            format!(
                "A newer revision has started on the storage of {}, and stays there because it may have changed the \
                 data. To return to the stable revision anyway, run `orca service rollback {}`.",
                list(slots),
                service.spec.name
            )
        })
    }
}

/// Explains the roles of the target and the stable revision, while they differ.
fn describe_revisions(service: &Service) -> Vec<String> {
    let Some(stable) = service.earlier_stable().filter(|_| !service.is_in_canary()) else { return Vec::new() };
    let image = &stable.spec.container.image;

    let mut lines = vec![if service.is_paused() {
        format!("The target is paused. Its working tasks stay, and new tasks get the stable revision ({image}).")
    } else {
        format!("The earlier revision ({image}) is stable until the target has succeeded.")
    }];

    let is_removed = |route: &&RouteSpec| service.spec.routes.iter().all(|it| !it.has_same_name(route));
    if let Some(route) = service.served_routes().find(is_removed) {
        lines.push(format!("The target removes route {}, which works until the target has succeeded.", route.name()));
    }
    lines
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

/// Describes what the leader last found for the tag that the service follows.
fn describe_image_check(service: &Service) -> Option<String> {
    let check = service.current_image_check()?;
    let tag = service.spec.image_tag();
    let stack = service.spec.owning_stack().unwrap_or("STACK");
    let newer = &check.available;
    let deploy = format!("To use it, run `orca stack deploy -c FILE {stack}`.");

    Some(match (newer.as_str(), check.error.as_str()) {
        ("", "") => format!("It follows {tag}, which had not moved at {}.", check.at.to_rfc3339_trimmed()),
        ("", error) => format!("It follows {tag}, but the last check has failed: {error}."),
        (_, "") if check.tried.contains(newer) => {
            format!("The update to {newer} was undone, and is not repeated. {deploy}")
        }
        (_, "") => format!("Its tag has moved to {newer}. {deploy}"),
        (_, error) => format!("Its tag has moved to {newer}, which was not deployed: {error}. {deploy}"),
    })
}

#[cfg(test)]
mod tests {
    use model::{Meta, Revision, ServiceId, ServiceSpec, StorageStart, UpdateState, UpdateStatus};

    use super::*;
    use crate::state::ClusterState;

    /// Returns a service whose target removes the route of its stable revision.
    fn updating(state: UpdateState) -> Service {
        let spec = ServiceSpec { name: "web".into(), ..ServiceSpec::default() };
        let stable = ServiceSpec { routes: vec![RouteSpec::named("a.test/x")], ..spec.clone() };
        Service {
            spec_version: 2,
            stable: Some(1),
            revisions: vec![Revision { spec: stable, spec_version: 1 }],
            update: Some(UpdateStatus::started(state, Timestamp(1))),
            ..Service::new(ServiceId::from_random(1), Meta::default(), spec, false)
        }
    }

    fn explain(service: &Service) -> String {
        Explainer::new(&ClusterState::default(), Timestamp(2)).describe_changes(service).concat()
    }

    #[test]
    fn update_names_a_route_that_it_removes_or_has_passed_on() {
        let mut service = updating(UpdateState::Updating);
        let text = explain(&service);
        assert!(text.contains("removes route a.test/x"), "{text}");

        service.yielded.routes.push(RouteSpec::named("a.test/x"));
        let text = explain(&service);
        assert!(text.contains("Another service of the stack has route a.test/x now"), "{text}");
        assert!(!text.contains("removes route"), "{text}");
    }

    #[test]
    fn replica_that_keeps_the_target_gets_the_rollback_command() {
        let mut service = updating(UpdateState::Paused);
        let start =
            StorageStart { spec_version: 2, first_task: None, earlier_version: None, stable_until: Timestamp::NEVER };
        service.started_on.insert(SlotKey::Slot(1), start);

        let text = explain(&service);
        assert!(text.contains("on the storage of replica 1"), "{text}");
        assert!(text.contains("`orca service rollback web`"), "{text}");
    }

    #[test]
    fn paused_update_explains_why_a_service_is_not_idle() {
        let spec = ServiceSpec { autoscale: Some("min=0,max=1".parse().unwrap()), ..ServiceSpec::default() };
        let mut service = Service::new(ServiceId::from_random(1), Meta::default(), spec, false);
        service.update = Some(UpdateStatus::started(UpdateState::Paused, Timestamp(1)));

        let lines = Explainer::new(&ClusterState::default(), Timestamp(2)).describe_autoscaling(&service);
        assert!(lines[1].contains("paused update"), "{lines:?}");
    }
}
