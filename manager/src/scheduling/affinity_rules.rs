//! Finds the services that anti-affinity rules relate. A rule binds both its owner and the service that it names.

use std::collections::BTreeSet;

use model::{AntiAffinity, Placement, Service, ServiceId};

use crate::state::State;

impl State {
    /// Returns the service that a `rule` of `owner` names.
    pub fn avoided_service(&self, owner: &Service, rule: &AntiAffinity) -> Option<&Service> {
        let sibling = owner.spec.owning_stack().and_then(|stack| self.service_of_stack(stack, &rule.service));
        rule.target(owner, sibling.into_iter().chain(self.service_named(&rule.service)))
    }

    /// Returns whether a `placement` of `service` limits its replicas per node, with a number or by anti-affinity.
    pub(crate) fn limits_replicas_per_node(&self, service: &Service, placement: &Placement) -> bool {
        let mut required = placement.anti_affinity.iter().filter(|rule| rule.is_required);
        placement.max_replicas > 0
            || required.any(|rule| self.avoided_service(service, rule).is_some_and(|it| it.id == service.id))
    }

    /// Returns the rules for the tasks of one revision of `service`, each with the service to stay away from.
    ///
    /// A target binds no other service, so a failed release cannot keep that one from healing. A retiring service
    /// does not count, because it leaves only after the others have started.
    pub fn avoided_by<'a>(&'a self, service: &'a Service, spec_version: u64) -> Vec<(&'a AntiAffinity, &'a Service)> {
        let own = service.placement_for(spec_version).anti_affinity.iter();
        let mut found = Vec::from_iter(own.filter_map(|rule| Some((rule, self.avoided_service(service, rule)?))));

        for other in self.possible_avoiders(service).filter(|other| other.id != service.id) {
            let rules = other.placement_for(other.stable_version()).anti_affinity.iter();
            found.extend(rules.filter(|rule| self.rule_names(other, rule, service)).map(|rule| (rule, other)));
        }

        found.retain(|(_, other)| !other.retiring || other.id == service.id);
        found
    }

    /// Returns whether a required rule of any revision involves `service`.
    pub fn is_kept_apart(&self, service: &Service) -> bool {
        let names_it =
            |it: &Service| it.anti_affinity().any(|rule| rule.is_required && self.rule_names(it, rule, service));
        service.anti_affinity().any(|rule| rule.is_required) || self.possible_avoiders(service).any(names_it)
    }

    /// Returns the services on both sides of all required rules.
    pub fn services_kept_apart(&self) -> BTreeSet<ServiceId> {
        let owners = BTreeSet::from_iter(self.index.services_by_avoided.values().flatten());
        let mut found = BTreeSet::new();
        for owner in owners.into_iter().filter_map(|id| self.services.get(id)) {
            let required = owner.anti_affinity().filter(|rule| rule.is_required);
            found
                .extend(required.filter_map(|rule| self.avoided_service(owner, rule)).flat_map(|it| [owner.id, it.id]));
        }
        found
    }

    fn rule_names(&self, owner: &Service, rule: &AntiAffinity, service: &Service) -> bool {
        self.avoided_service(owner, rule).is_some_and(|it| it.id == service.id)
    }

    /// Returns the services that have a rule with the key or the name of `service`.
    fn possible_avoiders<'a>(&'a self, service: &Service) -> impl Iterator<Item = &'a Service> + use<'a> {
        let names = [service.spec.key(), service.spec.name.as_str()].into_iter();
        let ids = names.filter_map(|name| self.index.services_by_avoided.get(name)).flatten().copied();
        BTreeSet::from_iter(ids).into_iter().filter_map(move |id| self.services.get(&id))
    }
}
