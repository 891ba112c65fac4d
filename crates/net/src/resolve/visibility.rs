//! Decides which containers see the names of confined services (ADR 90). Pure.

use super::{DnsClient, Tables, Zone, canonical};

impl Zone {
    /// Returns the zone for the records of a service: this one, or that of the stack to which it is confined.
    pub fn section(&mut self, confined_to: Option<&str>) -> &mut Self {
        match confined_to {
            Some(stack) => self.confined.entry(stack.to_owned()).or_insert_with(|| Self::new(self.network.as_str())),
            None => self,
        }
    }

    /// Lets every container on the network resolve `name` in the section of `stack`.
    pub fn export(&mut self, stack: &str, name: &str) {
        // The name `a_b_c` fits the stacks `a` and `a_b`, and belongs to the longer one.
        let owner = self.exported.entry(canonical(name)).or_default();
        if stack.len() > owner.len() {
            stack.clone_into(owner);
        }
    }

    /// Keeps zones of a lower rank from answering for `name` while it has no address.
    pub fn reserve(&mut self, name: &str) {
        self.names.entry(canonical(name)).or_default();
    }

    pub(super) fn has_name(&self, name: &str) -> bool {
        let has = |name: &str| self.names.contains_key(name) || self.names6.contains_key(name);
        has(name) || self.unqualified(name).is_some_and(has)
    }

    fn exporter(&self, name: &str) -> Option<&String> {
        self.exported.get(name).or_else(|| self.exported.get(self.unqualified(name)?))
    }
}

impl DnsClient {
    /// Returns the zones that may answer for `name`, in the order of the container's networks.
    ///
    /// The confined services of the container's stack rank first, then everything that is not confined, and then what
    /// other stacks export. Only the first rank that has the name answers, even if it lacks the requested record type.
    pub(super) fn zones_for<'a>(&self, tables: &'a Tables, name: &str) -> Vec<&'a Zone> {
        let zones = || self.networks.iter().filter_map(|id| tables.zones.get(id));
        let sections = |stack: Option<&String>| -> Vec<&'a Zone> {
            zones().filter_map(|zone| zone.confined.get(stack?)).collect()
        };

        let own = sections(self.stack.as_ref());
        if own.iter().any(|zone| zone.has_name(name)) {
            return own;
        }

        if zones().any(|zone| zone.has_name(name)) {
            return zones().collect();
        }

        sections(zones().filter_map(|zone| zone.exporter(name)).max_by_key(|stack| stack.len()))
    }
}
