//! Decides which containers see a name, and whose name wins if several stacks have it. Pure.

use super::{DnsClient, Tables, Zone, canonical, service_of_replica};

/// Returns the key of the section with an owner's unconfined records. No stack's name contains a slash.
fn unconfined_section(owner: &str) -> String {
    format!("unconfined/{owner}")
}

impl Zone {
    /// Returns the zone for the records of a service: this one, or that of the stack to which it is confined.
    pub fn section(&mut self, confined_to: Option<&str>) -> &mut Self {
        match confined_to {
            Some(stack) => self.confined.entry(stack.to_owned()).or_insert_with(|| Self::new(self.network.as_str())),
            None => self,
        }
    }

    /// Calls `add` for each zone that gets the records of a service or container. Unless they are confined, all
    /// containers see them, and those of the stack or project `owner` see them first.
    pub fn add_records(&mut self, confined_to: Option<&str>, owner: Option<&str>, add: impl Fn(&mut Self)) {
        add(self.section(confined_to));
        if let Some(owner) = owner.filter(|_| confined_to.is_none()) {
            add(self.section(Some(unconfined_section(owner).as_str())));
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

    /// Like [`reserve`](Self::reserve), but only for the containers of the stack or project `owner`.
    pub fn reserve_for(&mut self, owner: &str, name: &str) {
        self.section(Some(unconfined_section(owner).as_str())).reserve(name);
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
    /// Returns the sections of the container's own stack or project on its networks: first those of the confined
    /// services, and then those of the others.
    pub(super) fn own_sections<'a>(&self, tables: &'a Tables) -> [Vec<&'a Zone>; 2] {
        let unconfined = self.stack.as_deref().or(self.project.as_deref()).map(unconfined_section);
        [self.sections(tables, self.stack.as_ref()), self.sections(tables, unconfined.as_ref())]
    }

    fn sections<'a>(&self, tables: &'a Tables, key: Option<&String>) -> Vec<&'a Zone> {
        self.networks.iter().filter_map(|id| tables.zones.get(id)?.confined.get(key?)).collect()
    }

    /// Returns the zones that may answer for `name`, in the order of the container's networks.
    ///
    /// The container's own stack or project ranks first, then everything that is not confined, and then what other
    /// stacks export. Only the first rank that has the name answers, even if it lacks the requested record type.
    pub(super) fn zones_for<'a>(&self, tables: &'a Tables, name: &str) -> Vec<&'a Zone> {
        // Another stack's tasks must not stand in for missing ones.
        let service = name.strip_prefix("tasks.").or_else(|| service_of_replica(name));
        for own in self.own_sections(tables) {
            if own.iter().any(|zone| zone.has_name(name) || service.is_some_and(|it| zone.has_name(it))) {
                return own;
            }
        }

        let zones = || self.networks.iter().filter_map(|id| tables.zones.get(id));
        if zones().any(|zone| zone.has_name(name)) {
            return zones().collect();
        }

        self.sections(tables, zones().filter_map(|zone| zone.exporter(name)).max_by_key(|stack| stack.len()))
    }
}
