//! How the tasks of a service may be replaced: in which order, and how many may be unavailable.

use crate::{
    AttachmentSpec, Mount, MountSource, NetworkMode, PublishMode, Service, ServiceSpec, UpdateConfig, UpdateOrder,
};

impl ServiceSpec {
    /// Returns whether the old container must be gone before its replacement is even created. This is true for a
    /// singleton, and for a service whose only container has a fixed name or a static IP address.
    pub fn has_exclusive_container(&self) -> bool {
        let is_static = |on: &AttachmentSpec| on.ipv4_address.is_some() || on.ipv6_address.is_some();
        self.singleton
            || self.container_name.is_some() && self.mode.slots() == Some(1)
            || self.network.attachments().iter().any(is_static)
    }

    /// Returns the order of updates and rollbacks that specify none.
    pub fn default_order(&self) -> UpdateOrder {
        if self.routes.is_empty() { UpdateOrder::StopFirst } else { self.order_for_routes() }
    }

    fn order_for_routes(&self) -> UpdateOrder {
        // Versions that must not overlap in an update must not overlap in a rollback either.
        let may_overlap = self.update_config().is_some_and(|update| update.order != UpdateOrder::StopFirst);
        if may_overlap && !self.conflicts_with_replacement() { UpdateOrder::StartFirst } else { UpdateOrder::StopFirst }
    }

    /// Returns `config` with the default order, if it specifies none.
    pub fn with_default_order(&self, config: UpdateConfig) -> UpdateConfig {
        if config.order == UpdateOrder::Auto { UpdateConfig { order: self.default_order(), ..config } } else { config }
    }

    /// Returns whether the replicas have no order, and their slots decide neither their data nor their names.
    pub fn has_interchangeable_replicas(&self) -> bool {
        let has_number = |text: &String| crate::depends_on_slot(text);
        let has_own_name = self.containers().any(|it| it.env.values().chain(&it.hostname).any(has_number));
        let has_own_data = self.mounts().any(|mount| match &mount.source {
            MountSource::Volume { name: Some(name), spec, .. } => spec.is_local() || has_number(name),
            MountSource::Bind { path, .. } => has_number(path),
            _ => false,
        });
        !(self.ordered || self.mode.is_global() || has_own_name || has_own_data)
    }

    /// Returns whether a task and its replacement would use the same identity, host port or writable files.
    fn conflicts_with_replacement(&self) -> bool {
        let has_foreign_volumes = |it: &Mount| !it.read_only && matches!(it.source, MountSource::VolumesOf { .. });

        self.has_exclusive_container()
            || self.network == NetworkMode::Host
            || self.network.attachments().iter().any(|on| on.mac_address.is_some())
            || self.ports.iter().any(|port| port.mode == PublishMode::Host)
            || self.has_exclusive_storage()
            || self.mounts().any(has_foreign_volumes)
    }

    /// Returns whether a probe's command could reach the old task. The scheduler separates tasks with network probes.
    fn probes_host_by_command(&self) -> bool {
        let mut probes = self.containers().flat_map(|container| container.probes.values());
        self.network == NetworkMode::Host && probes.any(|probe| probe.test.port().is_none())
    }

    /// Returns the order in which tasks are replaced if `requested` is configured.
    fn effective_order(&self, requested: UpdateConfig) -> UpdateOrder {
        if self.has_exclusive_container() || self.has_exclusive_storage() || self.probes_host_by_command() {
            UpdateOrder::StopFirst
        } else if self.canary().is_some() {
            // Such a service can run two versions in parallel, so it never needs to give up capacity.
            UpdateOrder::StartFirst
        } else {
            self.with_default_order(requested).order
        }
    }

    /// Returns the fewest replicas that autoscaling leaves: its minimum, or what an update needs for `min_available`.
    pub fn min_slots(&self) -> u32 {
        let stops_first = self.update_config().is_some_and(|it| self.effective_order(it) == UpdateOrder::StopFirst);
        let available = self.min_available.filter(|minimum| *minimum > 0);
        let budget = available.map_or(0, |minimum| minimum.saturating_add(stops_first.into()));
        self.autoscale.map_or(0, |autoscale| autoscale.min.max(budget).min(autoscale.max))
    }

    /// Checks that `min_available` leaves room for an update.
    ///
    /// # Errors
    /// Returns the reason, and what to change.
    pub fn validate_min_available(&self) -> Result<(), String> {
        let Some(minimum @ 1..) = self.min_available else { return Ok(()) };
        let Some(update) = self.update_config().filter(|_| !self.mode.is_job()) else {
            return Err("a minimum of available replicas applies only to services with rolling updates".into());
        };
        let Some(replicas @ 1..) = self.max_slots() else { return Ok(()) };

        let order = self.effective_order(update);
        let highest = replicas - u32::from(order == UpdateOrder::StopFirst);
        if minimum > highest {
            return Err(format!(
                "a minimum of {minimum} available out of {replicas} replicas permits no {order} update: add \
                 replicas, or set x-orca-min-available (--min-available) to at most {highest}"
            ));
        }
        Ok(())
    }
}

impl Service {
    /// Returns whether replicas with `spec` are [interchangeable](ServiceSpec::has_interchangeable_replicas), and keep
    /// no data in anonymous volumes.
    pub fn has_interchangeable_replicas(&self, spec: &ServiceSpec) -> bool {
        spec.has_interchangeable_replicas() && !self.has_anonymous_volume()
    }

    /// Returns the settings by which tasks are replaced now: those of the rollback during an unfinished rollback, and
    /// otherwise those of updates.
    pub fn active_config(&self) -> UpdateConfig {
        let is_rollback = self.update.as_ref().is_some_and(|it| it.state.is_rollback() && !it.state.is_finished());
        let mut config = if is_rollback { self.spec.rollback } else { self.spec.update_config() }.unwrap_or_default();
        // A target that drops the last route must not stop the tasks that still have its requests first.
        if config.order == UpdateOrder::Auto && self.is_routed() {
            config.order = self.spec.order_for_routes();
        }

        if self.has_exclusive_anonymous_volume() {
            return UpdateConfig { order: UpdateOrder::StopFirst, ..config };
        }
        UpdateConfig { order: self.spec.effective_order(config), ..config }
    }

    /// Returns how many of `replicas` may be unavailable after an update, a drain or a move has stopped one.
    pub fn max_unavailable(&self, replicas: usize) -> usize {
        let config = self.active_config();
        match (self.spec.min_available, config.parallelism) {
            // Scaling down to the minimum must not block every later update.
            (Some(minimum), _) => {
                replicas.saturating_sub(minimum as usize).max(usize::from(config.order == UpdateOrder::StopFirst))
            }
            (None, 0) => usize::MAX,
            (None, parallelism) => parallelism as usize,
        }
    }
}
