//! Explains the effects of anti-affinity rules and of ordered starts.

use std::collections::BTreeMap;

use model::{AntiAffinity, Service, Task};

use super::Explainer;

impl Explainer<'_> {
    pub(super) fn describe_scheduling(&self, service: &Service) -> Vec<String> {
        let rules = service.spec.placement.anti_affinity.iter();
        let rules = rules.map(|rule| format!("Anti-affinity with {rule}: {}.", self.rule_status(service, rule)));
        rules.chain(self.describe_order(service)).collect()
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
                let remedy = if rule.is_required { "add a node, or use `orca volume move`" } else { "it is optional" };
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
