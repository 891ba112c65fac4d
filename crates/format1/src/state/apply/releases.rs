//! Stack releases: a record of the stack after each deployment, used for rollbacks.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use crate::model::{
    self, Mount, Node, Release, Service, ServiceId, ServiceSpec, SlotVolume, TaskState, UpdateState, UpdateStatus,
    global_volumes,
};

use super::handover::Unclaimed;
use super::secrets::keep_pinned_secrets;
use super::stack::{ChangedObjects, check_owner, keep_replicas, recreation};
use super::{ApplyError, Draft};
use crate::state::{Event, IdSource, Recreate, SecretsFor, State, size};

/// Number of releases retained per stack, including the current one.
pub const MAX_RELEASES: usize = 10;
/// A stack retains only as many releases as would fit into this size, if all were as large as the newest.
const RELEASES_MAX_BYTES: usize = 16 << 20;
/// A task that fails after it has served for this long does not make its release a failure.
const PROVEN_AFTER: Duration = Duration::from_secs(60);

impl Draft<'_> {
    /// Records the stack's current specs as a new release, unless they equal the last release. Projects created by
    /// `orca up` have no releases, because their Compose files are the source of truth.
    pub(super) fn record_release(&mut self, stack: &str, rollback_of: u64, keep_replicas: &[String]) {
        self.record_convergence(stack);

        let members = self.state.services_of_stack(stack).filter(|service| !service.removing && !service.retiring);
        let services: Vec<ServiceSpec> = members.map(|service| service.spec.clone()).collect();
        if !services.iter().any(ServiceSpec::is_swarm) {
            return;
        }
        let networks = self.state.networks.values().map(|network| &network.spec);
        let networks = networks.filter(|spec| spec.stack.as_deref() == Some(stack)).cloned().collect();
        let mut releases = self.state.releases.get(stack).cloned().unwrap_or_default();
        let number = releases.back().map_or(1, |last| last.number + 1);
        let stack = stack.to_owned();
        let at = self.now;
        let actor = self.actor.to_owned();
        let keep_replicas = keep_replicas.to_vec();
        let release = Release {
            stack: stack.clone(),
            number,
            at,
            actor,
            rollback_of,
            services,
            networks,
            keep_replicas,
            converged: false,
        };
        let is_same =
            |last: &Arc<Release>| last.keep_replicas == release.keep_replicas && last.is_equivalent_to(&release);
        if releases.back().is_some_and(is_same) {
            return;
        }
        let retained = (RELEASES_MAX_BYTES / size::of_release(&release).max(1)).clamp(2, MAX_RELEASES);
        releases.push_back(Arc::new(release));
        while releases.len() > retained {
            // Failed releases must not push out the last one that worked.
            let is_last_good = releases.iter().rposition(|release| release.converged) == Some(0);
            releases.remove(usize::from(is_last_good));
        }

        // An entry without events is discarded, and after a rollback the services may already be as declared.
        if self.events.is_empty() {
            self.events.extend(self.state.services_of_stack(&stack).next().map(|service| Event::Service(service.id)));
        }
        self.state.releases.insert(stack.clone(), releases);
        self.sync_pull_credentials_of_stack(&stack);
    }

    /// Marks the stack's current release as converged if all of its services serve it now.
    pub(super) fn record_convergence(&mut self, stack: &str) {
        let current = self.state.releases.get(stack).and_then(|releases| releases.back());
        if current.is_some_and(|release| !release.converged)
            && self.state.has_converged(stack)
            && let Some(release) = self.state.releases.get_mut(stack).and_then(|releases| releases.back_mut())
        {
            Arc::make_mut(release).converged = true;
        }
    }

    /// Records the first success of a stack before `task` is stored. New services have no update whose end would record
    /// it, so a later crash or a lost node would erase the only evidence.
    pub(super) fn record_installation(&mut self, task: &model::Task) {
        if task.status.state != TaskState::Orphaned && self.now.since(task.meta.updated_at) < PROVEN_AFTER {
            return;
        }

        let member = self.state.services.get(&task.service).and_then(|service| service.spec.stack.as_ref());
        if let Some(stack) = member.map(|member| member.stack.clone())
            && self.state.releases.get(&stack).is_some_and(|releases| releases.iter().all(|it| !it.converged))
            && self.state.tasks.get(&task.id).is_some_and(|before| before.status.is_serving())
        {
            self.record_convergence(&stack);
        }
    }

    /// Deletes a stack's releases once it has no services left.
    pub(super) fn delete_releases_if_empty(&mut self, stack: &str) {
        if self.state.services_of_stack(stack).next().is_none() {
            self.state.releases.remove(stack);
        }
    }

    pub(super) fn rollback_stack(&mut self, stack: &str, release: u64, mut ids: IdSource) -> Result<(), ApplyError> {
        let releases = self.state.releases.get(stack).cloned().unwrap_or_default();
        let found = match release {
            0 => releases.iter().rev().nth(1),
            number => releases.iter().find(|found| found.number == number),
        };
        let no_release = || ApplyError::NoRelease { stack: stack.to_owned(), release };
        let found = found.cloned().ok_or_else(no_release)?;
        self.check_volumes_exist(&found)?;

        let scaled = releases.back().map(|present| present.keep_replicas.clone()).unwrap_or_default();
        let before = self.state.clone();
        self.adopt_labelled(stack);
        let mut changed = ChangedObjects::default();
        for network in &found.networks {
            self.apply_network(network, Recreate::Changed, &mut changed, &mut ids)?;
        }

        let mut recreated = BTreeSet::new();
        for spec in &found.services {
            let mut spec = self.without_repeated_migration(&found, spec);
            self.pin_secrets(&mut spec);
            keep_pinned_secrets(&before, &mut spec, &[], SecretsFor::Rollback(&found));
            recreated.extend(self.restore_service(&spec, &scaled, &changed, &mut ids)?);
        }

        self.settle_orphans(&before, stack, &found.services, |_| true)?;
        self.plan_handover(&before, stack, Unclaimed::Drop);
        self.keep_former_endpoints(&before, stack);
        self.check_size_of_routes()?;
        for spec in &found.services {
            self.check_conflicts(&spec.name)?;
        }

        self.check_dependencies(stack)?;
        self.restart_dependents(stack, &found.services, &recreated, &mut ids);
        self.start_stopped(&found.services, &mut ids);
        self.mark_updates_as_rollback(stack);
        super::partial_release::check_rollback(&before, &self.state, &found)?;
        self.record_release(stack, found.number, &scaled);
        Ok(())
    }

    /// Checks that a rollback does not start a service on an empty volume in place of one that was pruned. The
    /// scheduler guards the volumes that are still bound.
    fn check_volumes_exist(&self, release: &Release) -> Result<(), ApplyError> {
        // A failed release, or a job whose time had not come, may never have created its volumes.
        for spec in release.services.iter().filter(|spec| release.converged && spec.schedule.is_none()) {
            let current = self.state.service_named(&spec.name);
            let id = current.map_or(ServiceId::from_random(0), |current| current.id);

            let mut regained = spec.clone();
            let kept = current.iter().flat_map(|current| current.serving_spec().mounts());
            let kept = BTreeSet::from_iter(kept.filter_map(Mount::writable_volume));
            for container in regained.containers_mut() {
                container.mounts.retain(|mount| mount.writable_volume().is_some_and(|name| !kept.contains(name)));
            }

            if let Some(volume) = self.state.missing_volume(&Service::new(id, self.new_meta(), regained, false)) {
                return Err(ApplyError::ReleaseVolumeGone { service: spec.name.clone(), volume });
            }
        }
        Ok(())
    }

    /// Returns `spec`, scaled to zero if it is a migration that has already run for `release` and would now run again.
    /// A later one may have changed the schema since, even if it failed.
    fn without_repeated_migration(&self, release: &Release, spec: &ServiceSpec) -> ServiceSpec {
        let ends = spec.mode.is_job() || spec.is_awaited(release.services.iter());
        // A later release may have completed the same work.
        let is_same_job = |other: &ServiceSpec| {
            other.name == spec.name && other.job_digest() == spec.job_digest() && other.mode.slots() != Some(0)
        };
        let converged = self.state.releases.get(&release.stack).into_iter().flatten().filter(|it| it.converged);
        let has_succeeded = spec.job_digest().is_some() && converged.flat_map(|it| &it.services).any(is_same_job);
        let has_run = (release.converged || has_succeeded) && ends && spec.schedule.is_none() && spec.step_of.is_none();
        let is_complete = self.state.service_named(&spec.name).is_some_and(|now| self.state.is_completed_one_off(now));

        let mode = match spec.mode {
            _ if !has_run || is_complete => spec.mode,
            model::ServiceMode::ReplicatedJob { max_concurrent, .. } => {
                model::ServiceMode::ReplicatedJob { max_concurrent, total_completions: 0 }
            }
            mode => mode.scaled(0).unwrap_or(mode),
        };

        let mut restored = ServiceSpec { mode, ..spec.clone() };
        if mode != spec.mode && spec.job_digest().is_some() {
            restored.labels.insert(model::job_label::SUCCEEDED.into(), "true".into());
        }
        restored
    }

    /// Marks the updates started by this entry as rollbacks.
    fn mark_updates_as_rollback(&mut self, stack: &str) {
        let begins = |service: &&Service| {
            let is_updating = service.update.as_ref().is_some_and(|update| update.state == UpdateState::Updating);
            is_updating && service.meta.version == self.version
        };
        for service in self.state.services_of_stack(stack).filter(begins).cloned().collect::<Vec<_>>() {
            let update = service.update.clone().map(|begun| UpdateStatus {
                repair: begun.repair,
                ..UpdateStatus::started(UpdateState::RollbackStarted, begun.started_at)
            });
            self.put_service(Service { update, ..service });
        }
    }

    /// Restores a service from a release, with the configs of that release.
    /// Returns the service's ID if its containers must be recreated.
    fn restore_service(
        &mut self,
        spec: &ServiceSpec,
        scaled: &[String],
        changed: &ChangedObjects,
        ids: &mut IdSource,
    ) -> Result<Option<ServiceId>, ApplyError> {
        let mut spec = spec.clone();
        let before = self.state.service_named(&spec.name).cloned();
        self.restore_backend_cas(&mut spec, before.as_ref());
        keep_replicas(&mut spec, before.as_ref(), scaled);
        // The data may have moved since that release.
        let has_same_mounts = |now: &&Service| now.serving_spec().mounts().eq(spec.mounts());
        let excluded = before.iter().filter(has_same_mounts).flat_map(|now| {
            self.state.excluded_data_nodes(now, &spec).filter(|node| now.serving_spec().placement.unmet(node).is_none())
        });
        for node in Vec::from_iter(excluded) {
            spec.placement.constraints.retain(|constraint| constraint.is_met(node));
        }

        let spec = &spec;
        self.check_service(spec)?;
        let Some(before) = before else {
            let is_taken = |bits| self.state.services.contains_key(&ServiceId::from_random(bits));
            let id = ServiceId::from_random(ids.next_unused(is_taken));
            self.put_service(Service::new(id, self.new_meta(), spec.clone(), false));
            return Ok(None);
        };
        let owner = |spec: &ServiceSpec| spec.stack.as_ref().map(|member| member.stack.clone());
        check_owner("service", &spec.name, owner(&before.spec).as_deref(), owner(spec).as_deref())?;
        // Do not rerun the older version of a completed migration. The older migration is not needed and could not read
        // the newer schema.
        let differs = before.spec.needs_recreate(spec) || changed.affects(spec);
        let id = before.id;
        let recreate = differs && !self.state.is_completed_one_off(&before);
        let is_paused = before.update.as_ref().is_some_and(|update| update.state.is_paused());
        if recreate || before.removing || before.retiring || !before.spec.has_same_settings(spec) || is_paused {
            let mut after = self.with_new_spec(before, spec.clone(), recreation(recreate, changed.affects(spec)));
            // A rollback never runs a canary.
            after.update.iter_mut().for_each(|update| update.canary = None);
            self.put_service(Service { removing: false, retiring: false, ..after });
        }
        Ok(recreate.then_some(id))
    }
}

impl State {
    /// Returns a volume in which `service` keeps data, and of which no node has a copy.
    fn missing_volume(&self, service: &Service) -> Option<String> {
        let has = |node: &Node, name: &String| {
            node.description.volumes.contains(name)
                || node.description.volume_ids.contains_key(name)
                || self.volumes.get(name, node.id).is_some_and(|copy| self.is_volume_in_use(copy))
        };

        let Some(slots) = service.spec.mode.slots() else {
            // A node that joined later never had the volumes of a global service.
            let nodes = self.nodes.values().filter(|node| service.spec.placement.unmet(node).is_none());
            let missing = nodes.map(|node| global_volumes(service, node).into_iter().find(|name| !has(node, name)));
            return missing.collect::<Option<Vec<_>>>()?.pop();
        };

        let exists = |it: &SlotVolume| self.nodes.values().any(|node| has(node, &it.name_on(node)));
        let of_slot = |slot| SlotVolume::of_slot(service, slot).filter(move |it| slot == 1 || it.is_per_slot());
        (1..=slots).flat_map(of_slot).find(|it| !exists(it)).map(|it| it.name())
    }

    /// Returns whether all services of the stack's current release serve it, or have done so.
    pub(crate) fn has_converged(&self, stack: &str) -> bool {
        let serves = |spec: &ServiceSpec| {
            let service = self.service_named(&spec.name).filter(|service| self.has_succeeded(service));
            // Stopping a new service does not prove it.
            let service =
                service.filter(|it| it.spec_version > 1 || it.wants_containers() || it.spec.mode == spec.mode);
            service.is_some_and(|it| it.spec.has_same_settings(&ServiceSpec { mode: it.spec.mode, ..spec.clone() }))
        };

        let current = self.releases.get(stack).and_then(|releases| releases.back());
        current.is_none_or(|release| release.converged || release.services.iter().all(serves))
    }

    /// Returns whether the newest spec of the service has been rolled out or, for a one-off, has completed.
    pub(super) fn has_succeeded(&self, service: &Service) -> bool {
        if service.has_candidate() || service.update.as_ref().is_some_and(|update| !update.state.is_finished()) {
            return false;
        }

        let must_complete =
            self.is_release_step(service) && !service.is_scheduled() && service.spec.mode.slots() != Some(0);
        if must_complete { self.is_completed_one_off(service) } else { service.spec_version > 1 || self.works(service) }
    }

    /// Returns whether the service has a task that works, or needs none. A new service has no update to show that.
    fn works(&self, service: &Service) -> bool {
        let spec = &service.spec;
        let has_no_node = spec.mode.is_global() && self.nodes.values().all(|node| !service.may_run_on(node));
        let is_idle = service.is_scheduled() || spec.mode.slots() == Some(0) || has_no_node;
        is_idle
            || self
                .tasks_of(service.id)
                .any(|task| task.status.is_serving() || task.status.state == TaskState::Complete)
    }

    pub(super) fn is_completed_one_off(&self, service: &Service) -> bool {
        let is_present = |task: &&model::Task| task.is_live() && task.spec_version == service.spec_version;
        let tasks: Vec<_> = self.tasks_of(service.id).filter(is_present).collect();
        // A job may not have created all of its tasks yet.
        let least = service.spec.mode.slots().unwrap_or(1).max(1) as usize;
        self.is_release_step(service)
            && tasks.len() >= least
            && tasks.iter().all(|task| task.status.state == TaskState::Complete)
    }

    /// Returns whether the service is a job or a migration. `pre_start` steps are excluded, because they run again for
    /// each version of the service that declares them.
    fn is_release_step(&self, service: &Service) -> bool {
        self.is_one_off(service) && service.spec.step_of.is_none()
    }
}
