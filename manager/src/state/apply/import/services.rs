//! Validates and imports services and the releases of their stacks.

use std::collections::BTreeSet;
use std::sync::Arc;

use model::{ConfigId, LocalState, NodeId, PortSpec, Release, Schedule, SecretId, Service, ServiceSpec};

use super::{already_exists, check_counters, invalid};
use crate::state::apply::releases::MAX_RELEASES;
use crate::state::apply::replicas::check_replicas;
use crate::state::apply::routes::{reject, taken_by};
use crate::state::apply::schedules::MAX_PERIODS;
use crate::state::apply::{ApplyError, BRIDGE, Draft};

/// The objects that imported services may refer to.
struct Imported<'a> {
    networks: BTreeSet<&'a str>,
    secrets: BTreeSet<SecretId>,
    configs: BTreeSet<ConfigId>,
}

/// Validates and bounds the schedule state of an imported job.
fn adopt_runs(service: &mut Service) -> Result<(), ApplyError> {
    let (name, runs) = (&service.spec.name, &mut service.runs);
    let is_bounded = runs.handled.len() <= MAX_PERIODS && runs.history.len() <= Schedule::MAX_HISTORY as usize + 2;
    let is_ordered = runs.handled.iter().flat_map(|period| [period.start, period.end]).is_sorted()
        && runs.history.is_sorted_by(|older, newer| older.number < newer.number)
        && runs.history.iter().all(|run| run.number <= runs.last_number);
    if !is_bounded || !is_ordered {
        return invalid("service", name, "its run history is too long or out of order");
    }
    for run in &mut runs.history {
        run.status.message = super::tasks::sanitize_text(&run.status.message);
    }
    check_counters("service", name, &[runs.last_number])
}

impl Draft<'_> {
    pub(super) fn import_services(&mut self, node: NodeId, projects: &LocalState) -> Result<(), ApplyError> {
        let imported = Imported {
            networks: projects.networks.iter().map(|network| network.spec.name.as_str()).collect(),
            secrets: projects.secrets.iter().map(|secret| secret.id).collect(),
            configs: projects.configs.iter().map(|config| config.id).collect(),
        };
        for service in &projects.services {
            self.import_service(node, service, &imported)?;
        }
        self.check_size_of_routes()?;
        for service in &projects.services {
            self.check_conflicts(&service.spec.name)?;
        }
        let stacks = projects.stacks();
        for stack in &stacks {
            self.check_dependencies(stack)?;
        }
        for release in projects.releases.iter().filter(|release| stacks.contains(release.stack.as_str())) {
            self.import_release(node, release, &imported)?;
        }
        Ok(())
    }

    fn import_service(&mut self, node: NodeId, service: &Service, imported: &Imported) -> Result<(), ApplyError> {
        let name = &service.spec.name;
        let mut own = Service {
            meta: self.imported_meta(service.meta),
            rebalances: false,
            incoming: Default::default(),
            outgoing: Default::default(),
            ..service.clone()
        };
        self.adopt_spec(node, &mut own.spec, imported)?;
        self.check_service(&own.spec)?;
        if self.state.service_named(name).or(self.state.services.get(&service.id)).is_some() {
            return already_exists("service", name);
        }
        if own.removing {
            return invalid("service", name, "it is being removed");
        }
        check_counters("service", name, &[own.newest_version(), own.volumes_since])?;
        adopt_runs(&mut own)?;
        if let Some(previous) = &mut own.previous {
            if previous.spec.name != *name || previous.spec.stack != service.spec.stack {
                return invalid("service", name, "its previous version has another name or project");
            }
            self.adopt_spec(node, &mut previous.spec, imported)?;
        }
        if let Some(update) = &mut own.update {
            update.started_at = self.imported_time(update.started_at);
            update.message = super::tasks::sanitize_text(&update.message);
            if let Some(canary) = &mut update.canary {
                canary.observed_since = self.imported_time(canary.observed_since);
                canary.reason = super::tasks::sanitize_text(&canary.reason);
            }
        }
        let requested: BTreeSet<&PortSpec> = service.spec.ports.iter().collect();
        let is_requested = |allocated: &PortSpec| {
            requested.contains(allocated) || requested.contains(&PortSpec { published: None, ..allocated.clone() })
        };
        own.endpoint.ports.retain(is_requested);
        // Drop the VIPs that are no longer in their network's subnets. The allocator assigns new ones.
        own.endpoint.vips.retain(|vip| {
            self.state.networks.get(&vip.network).is_some_and(|network| {
                imported.networks.contains(network.spec.name.as_str())
                    && network.subnets.iter().any(|subnet| subnet.contains(vip.address))
            })
        });
        self.check_vips(&own, &own.endpoint)?;
        self.put_service(own);
        Ok(())
    }

    fn import_release(&mut self, node: NodeId, release: &Release, imported: &Imported) -> Result<(), ApplyError> {
        let stack = &release.stack;
        check_counters("release of project", stack, &[release.number, release.rollback_of])?;
        let mut own = Release {
            at: self.imported_time(release.at),
            actor: super::tasks::sanitize_text(&release.actor),
            ..release.clone()
        };
        let services = release.services.iter().map(|spec| spec.stack.as_ref().map(|member| &member.stack));
        if services.chain(release.networks.iter().map(|spec| spec.stack.as_ref())).any(|owner| owner != Some(stack)) {
            return invalid("release of project", stack, "it contains objects of another project");
        }
        for spec in &mut own.services {
            self.adopt_spec(node, spec, imported)?;
        }
        for spec in &own.networks {
            self.check_imported_network(spec)?;
        }
        let kept = self.state.releases.entry(stack.clone()).or_default();
        kept.push_back(Arc::new(own));
        if kept.len() > MAX_RELEASES {
            kept.pop_front();
        }
        Ok(())
    }

    /// Checks that the hosts of `spec` are new to the cluster. A service without a stack, or with a stack's label,
    /// could otherwise add a path to a host of the cluster.
    fn check_imported_hosts(&self, node: NodeId, spec: &ServiceSpec) -> Result<(), ApplyError> {
        spec.validate_routes().map_err(|(index, error)| reject(spec, &spec.routes[index], error))?;
        for route in &spec.routes {
            let mut holders = self.state.routes_overlapping(&route.host);
            if let Some((holder, held)) = holders.find(|(holder, _)| holder.spec.placement.node != Some(node)) {
                return Err(reject(spec, route, taken_by(&holder.spec, held)));
            }
        }
        Ok(())
    }

    /// Validates a current or earlier service spec, pins it to `node`, and resolves its references to imported secrets
    /// and configs.
    fn adopt_spec(&self, node: NodeId, spec: &mut ServiceSpec, imported: &Imported) -> Result<(), ApplyError> {
        let name = spec.name.clone();
        model::check_object_name("service", &name)?;
        model::check_object_name("container", &spec.container_name_of(1))?;
        let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
        if spec.key().len() > 255 || !spec.key().bytes().all(is_plain) {
            return invalid("service", &name, "its key in the project may contain only a-z A-Z 0-9 _ . -");
        }
        check_replicas(spec)?;
        check_counters("service", &name, &[spec.force_update])?;
        spec.placement.node = Some(node);
        // Also reject references to objects that do not exist. Otherwise, the service would gain access to any cluster
        // object that is later created with that name.
        let foreign = |kind: &str, object: &str| {
            invalid("service", &name, format!("it uses {kind} {object:?}, which is not part of the import"))
        };
        for on in spec.network.attachments().iter().filter(|on| !on.local && on.network != BRIDGE) {
            if !imported.networks.contains(on.network.as_str()) {
                return foreign("network", &on.network);
            }
        }
        let is_imported =
            |name: &str| self.state.secret_named(name).is_some_and(|it| imported.secrets.contains(&it.id));
        if let Some(secret) = spec.route_secrets().find(|name| !is_imported(name)) {
            return foreign("secret", secret);
        }
        self.check_imported_hosts(node, spec)?;
        for file in &mut spec.container.secrets {
            let named = self.state.secret_named(&file.secret).filter(|it| imported.secrets.contains(&it.id));
            let Some(named) = named else { return foreign("secret", &file.secret) };
            let pinned = file.id.filter(|id| imported.secrets.contains(id)).and_then(|id| self.state.secret(id));
            file.id = Some(pinned.filter(|it| it.spec.name == file.secret).unwrap_or(named).id);
        }
        for file in &mut spec.container.configs {
            let named = self.state.config_named(&file.config).filter(|it| imported.configs.contains(&it.id));
            let Some(named) = named else { return foreign("config", &file.config) };
            let pinned = file.id.filter(|id| imported.configs.contains(id)).and_then(|id| self.state.config(id));
            file.id = Some(pinned.filter(|it| it.spec.name == file.config).unwrap_or(named).id);
        }
        Ok(())
    }
}
