//! Explains the effects of anti-affinity rules and of ordered starts.

use std::collections::{BTreeMap, BTreeSet};

use model::{AntiAffinity, Availability, Node, NodeState, Service, Task};

use super::Explainer;

impl Explainer<'_> {
    pub(super) fn describe_scheduling(&self, service: &Service) -> Vec<String> {
        let rules = service.spec.placement.anti_affinity.iter();
        let rules = rules.map(|rule| format!("Anti-affinity with {rule}: {}.", self.rule_status(service, rule)));
        rules.chain(self.describe_held_nodes(service)).chain(self.describe_order(service)).collect()
    }

    /// Explains a pending task for which no replica will make room, because those in its way have data.
    fn describe_held_nodes(&self, service: &Service) -> Option<String> {
        let is_refused = |task: &&Task| self.state.waiting(task.id).is_some_and(|it| it.contains("anti-affinity with"));
        let pending = self.state.tasks_of(service.id).find(is_refused)?;

        let is_active = |node: &&Node| node.state == NodeState::Ready && node.spec.availability == Availability::Active;
        let mut free = Vec::from_iter(self.state.nodes().filter(is_active).filter(|node| service.may_run_on(node)));
        for (rule, other) in self.required_rules(service) {
            let holders = self.state.tasks_of(other.id).filter(|task| task.is_live() && has_data(task));
            let others = holders.filter(|task| other.id != service.id || task.slot != pending.slot);
            let held = BTreeSet::from_iter(others.filter_map(|task| Some(rule.domain(self.state.node_of(task)?))));
            free.retain(|node| !held.contains(&rule.domain(node)));
        }

        free.is_empty().then(|| {
            format!(
                "No node meets the anti-affinity rules of {}: replicas with data hold all of them, and do not make \
                 room. A writable bind mount counts as data. Add a node, relax a rule, or, if another node suits a \
                 replica with volumes, use `orca volume move --to NODE VOLUME`.",
                pending.name
            )
        })
    }

    /// Returns the required rules that `service` has or is named in, each with the service on the other side.
    fn required_rules(&self, service: &Service) -> Vec<(&AntiAffinity, &Service)> {
        let mut rules = Vec::new();
        for owner in self.state.services() {
            for rule in owner.anti_affinity().filter(|rule| rule.is_required) {
                match rule.target(owner, self.state.services()) {
                    Some(target) if owner.id == service.id => rules.push((rule, target)),
                    Some(target) if target.id == service.id => rules.push((rule, owner)),
                    _ => {}
                }
            }
        }
        rules
    }

    fn rule_status(&self, service: &Service, rule: &AntiAffinity) -> String {
        let Some(other) = rule.target(service, self.state.services()) else { return "no such service".into() };
        let places = |it: &Service| {
            let is_active = |task: &&Task| task.is_live() && !task.is_canary() && !task.status.state.is_terminal();
            let tasks = self.state.tasks_of(it.id).filter(is_active);
            Vec::from_iter(tasks.filter_map(|task| Some((rule.domain(self.state.node_of(task)?), task))))
        };

        let taken = BTreeMap::from_iter(places(other));
        for (domain, task) in places(service) {
            if let Some(near) =
                taken.get(&domain).filter(|it| other.id != service.id || it.slot_key() != task.slot_key())
            {
                let remedy = if rule.is_required {
                    "add a node, or use `orca volume move --to NODE VOLUME`"
                } else {
                    "it is optional"
                };
                return format!("not met by {} and {} ({remedy})", task.name, near.name);
            }
        }
        "met".into()
    }

    fn describe_order(&self, service: &Service) -> Option<String> {
        let replicas = service.spec.mode.slots().filter(|_| service.spec.ordered && !service.removing)?;
        let live = self.state.tasks_of(service.id).filter(|task| task.is_live() && !task.is_canary());
        let last = live.max_by_key(|task| task.slot)?;

        if last.slot < service.slots.highest(replicas) {
            return Some(format!("The replicas are ordered: the next one starts once {} serves.", last.name));
        }
        (!service.has_slot(last.slot)).then(|| format!("The replicas are ordered: {} stops next.", last.name))
    }
}

fn has_data(task: &Task) -> bool {
    let writes_to_host = task.spec.mounts().any(|mount| mount.writable_path().is_some());
    !task.volumes.is_empty() || task.status.has_anonymous_volume || writes_to_host
}

#[cfg(test)]
mod tests {
    use model::{Meta, ServiceId, ServiceSpec, Timestamp};

    use super::*;
    use crate::test_fixture::{Objects, node, task};

    fn service(number: u128, name: &str) -> Service {
        let spec = ServiceSpec { name: name.into(), ..ServiceSpec::default() };
        Service::new(ServiceId::from_random(number), Meta::default(), spec, false)
    }

    #[test]
    fn pending_task_is_explained_if_replicas_with_data_hold_every_node() {
        for has_volume in [true, false] {
            let web = service(1, "web");
            let mut db = service(2, "db");
            db.spec.placement.anti_affinity.push("web".parse().unwrap());

            let host = node(1, "host1");
            let mut holder = Task { service: db.id, ..task(1, 1, Some(host.id)) };
            holder.status.has_anonymous_volume = has_volume;

            let services = vec![web.clone(), db];
            let mut state = Objects { services, nodes: vec![host], ..Objects::default() }.into_state();
            state.put_task(holder, None);
            state.put_task(task(2, 1, None), Some("no suitable node (1 node: anti-affinity with db)".into()));

            let lines = Explainer::new(&state, Timestamp(2)).describe_scheduling(&web);
            assert_eq!(lines.concat().contains("replicas with data hold all"), has_volume, "{lines:?}");
        }
    }
}
