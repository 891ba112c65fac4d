//! Moves a service from one revision to the next.

use std::collections::BTreeSet;

use crate::model::confinement::CONFINED_LABEL;
use crate::model::{
    self, Availability, ContainerPhase, MountSource, Node, NodeState, Repair, RestartCondition, Revision,
    RevisionOutcome, STACK_LABEL, Service, ServiceId, ServiceMode, ServiceSpec, Task, TaskState, UpdateState,
    UpdateStatus,
};

use super::scale_down::slots_after;
use super::secrets::copy_secret_versions;
use super::{ApplyError, Draft};
use crate::state::running::STEADY_AFTER;
use crate::state::{Event, Recreate};

impl Draft<'_> {
    /// Returns the service with a new spec. `recreate` says whether its containers differ (`Changed`), must be replaced
    /// for another reason (`Force`), or stay (`Never`).
    pub(super) fn with_new_spec(&mut self, mut before: Service, mut spec: ServiceSpec, recreate: Recreate) -> Service {
        super::autoscale::keep_autoscaled_count(&mut spec, Some(&before));
        self.wake_for_change(&mut before, &spec);

        if !spec.is_swarm() {
            return self.with_compose_spec(before, spec, recreate != Recreate::Never);
        }

        // A revision that has never had a replica becomes a candidate again.
        if !before.is_candidate && before.fallback().is_some() {
            if let Some(fallback) = before.previous.as_mut().filter(|_| recreate != Recreate::Never) {
                // Its rotations have completed, so the failure of a further release must not undo them.
                copy_secret_versions(&mut fallback.spec, &before.spec);
            }
            before.is_candidate = true;
            before.update = Some(self.start_update(before.id, UpdateState::Updating));
        }

        let is_new = recreate != Recreate::Never
            || self.displaces_tasks(&before, &spec)
            || self.awaits_dropped_port(&before, &spec)
            || may_lose_volume(&before.spec, &spec) && !self.state.is_one_off(&before);
        // Submitting a spec resumes a paused update, except that no replicas cannot prove a candidate.
        let is_unprovable = spec.mode.slots() == Some(0) && before.has_candidate() && before.stable().is_none();
        // Other settings do not repair a restored revision that is down, so they must not stop the reserve.
        let keeps_reserve =
            before.reserve.is_some() && !before.has_candidate() && !before.spec.has_same_settings(&spec);
        let mut update = if is_new || before.is_paused() && !is_unprovable && !keeps_reserve {
            Some(self.start_update(before.id, UpdateState::Updating))
        } else {
            before.update.clone()
        };
        if is_new && !before.has_candidate() && self.state.serving_down_since(&before, self.now).is_none() {
            before.reserve = None;
        }
        if is_new && self.is_better_fallback(&before, &spec) {
            // No earlier revision may take turns on what the candidate has written.
            let completed = before.reserve.take().filter(|reserve| reserve.outcome != RevisionOutcome::Rejected);
            let has_volume = before.serving_spec().has_exclusive_volume();
            let previous = before.previous.clone().filter(|_| !is_rolling_back(&before));
            before.reserve = completed.or(previous).filter(|_| !has_volume);
            before.is_candidate = false;
            before.started_version = before.spec_version;
            update.iter_mut().for_each(|update| update.repair.serving_down_since = None);
        }

        let mut after = Service {
            slots: slots_after(&self.state, &before, &spec),
            update: update.filter(|_| !spec.mode.is_job()),
            is_candidate: (is_new || before.has_candidate()) && self.can_serve_until(&before, &spec),
            spec,
            ..before.clone()
        };
        after.previous = rollback_target(&before, &after, is_new);

        let is_same = |serving: &&Revision| {
            !serving.spec.needs_recreate(&after.spec)
                && serving.spec.placement == after.spec.placement
                && !may_lose_volume(&serving.spec, &after.spec)
        };
        let may_return = recreate != Recreate::Force && (is_new || before.spec.placement != after.spec.placement);
        if let Some(serving) = before.serving().filter(is_same).filter(|_| may_return) {
            // The serving revision was deployed again, so its tasks stay.
            after.spec_version = serving.spec_version;
            after.started_version = serving.spec_version;
            after.is_candidate = false;
        } else if is_new {
            after.spec_version = self.next_version(&before);
        }

        // The volumes cannot return to the serving revision, so the failed candidate's CAs are the ones that work.
        if let Some(serving) = after.previous.as_mut().filter(|_| after.is_candidate)
            && self.state.has_advisory_checks(&before)
        {
            let names = serving.spec.backend_ca_names();
            let cas =
                Vec::from_iter(before.spec.backend_cas.iter().filter(|ca| names.contains(ca.name.as_str())).cloned());
            serving.spec.backend_cas.extend(cas);
        }

        let mut after = self.with_canary(&before, after);
        if recreate == Recreate::Never {
            self.keep_placed_tasks(&before, &mut after);
        }

        if self.keeps_replaced_candidate(&before, &after) {
            let replaced = Revision::new(before.spec.clone(), before.spec_version);
            after.reserve = Some(Box::new(Revision { outcome: RevisionOutcome::Rejected, ..replaced }));
        }

        // A candidate can do the work of a reserve with the same containers, unless that is to keep a volume.
        let keeps_volumes = after.serving().is_some_and(|serving| serving.spec.has_exclusive_volume());
        let is_repeated =
            |reserve: &mut Box<Revision>| is_new && !keeps_volumes && !reserve.spec.needs_recreate(&after.spec);
        after.reserve.take_if(|reserve| is_repeated(reserve) || after.update.is_none());
        super::reserve::update_rules(&before, &mut after);
        after.former = (after.previous_spec() != Some(&before.spec)).then(|| Box::new(before.spec));
        after
    }

    /// Returns whether the candidate that `next` replaces becomes the serving revision, because only it works, or
    /// because it has worked and has either completed or is a user's rollback. With volumes, it must have all replicas.
    /// Otherwise each slot keeps the revision that has written its volume.
    fn is_better_fallback(&self, service: &Service, next: &ServiceSpec) -> bool {
        let serving = service.serving_spec();
        // A scale-down to 0 completes an update, but leaves the earlier revision on standby.
        let is_completed = service.serving().is_some_and(|it| it.outcome == RevisionOutcome::Standby);
        let is_wanted = is_completed || is_rolling_back(service);

        let is_better = match serving.has_exclusive_volume() {
            true => self.state.has_candidate_taken_over(service, self.now),
            false if is_wanted && self.state.has_candidate_worked(service, self.now) => true,
            false => self.state.depends_on_candidate(service, self.now),
        };
        is_better && serving.needs_recreate(next)
    }

    /// Returns whether the candidate that another replaces becomes the reserve. Its tasks may be all that works.
    /// Only its own routes say which requests they may get, and no earlier revision may heal their volumes.
    fn keeps_replaced_candidate(&self, before: &Service, after: &Service) -> bool {
        let serves = |version| self.state.replicas_of(before, version).any(|task| task.status.is_serving());
        let is_replaced = before.has_candidate() && after.has_candidate() && before.spec_version != after.spec_version;
        let is_free =
            |reserve: &Revision| reserve.outcome == RevisionOutcome::Rejected && !serves(reserve.spec_version);

        let has_own_routes = [before.serving_spec(), &after.spec].iter().any(|it| it.routes != before.spec.routes);
        let has_worked = self.state.has_candidate_worked(before, self.now);
        let is_needed = has_own_routes && serves(before.spec_version)
            || before.serving_spec().has_exclusive_volume() && has_worked
            || super::canary::depends_on_canary(&self.state, before, self.now);

        is_replaced && is_needed && after.reserve.as_deref().is_none_or(is_free)
    }

    fn with_compose_spec(&self, before: Service, spec: ServiceSpec, recreate: bool) -> Service {
        let spec_version = if recreate { self.next_version(&before) } else { before.spec_version };
        let mut slots = before.slots.clone();
        if recreate {
            slots.added.clear();
        }
        slots.scale(before.spec.mode.slots().unwrap_or(0), spec.mode.slots().unwrap_or(0));
        Service { spec, spec_version, previous: None, is_candidate: false, update: None, slots, ..before }
    }

    /// Returns a spec version that is higher than that of every existing task, even after rollbacks.
    pub(super) fn next_version(&self, service: &Service) -> u64 {
        self.state.tasks_of(service.id).map(|task| task.spec_version).fold(service.newest_version(), u64::max) + 1
    }

    /// Returns whether the service has a revision that can stand in until `next` has succeeded. A migration has none,
    /// because an older one must not run again.
    pub(super) fn can_serve_until(&self, service: &Service, next: &ServiceSpec) -> bool {
        let has_revision = service.has_started() || service.has_candidate();
        if next.schedule.is_some() {
            let is_ready = has_revision || service.spec.depends_on.is_empty();
            let awaits_others = !next.depends_on.is_empty() || service.serving_spec().mounts().ne(next.mounts());
            return service.is_scheduled() && !service.removing && is_ready && awaits_others;
        }

        let ends = next.mode.is_job() || self.state.is_one_off(service) || self.has_run_once(service, next);
        has_revision && !service.removing && !ends
    }

    /// Returns whether the service is used like a job: it takes no traffic, may end, and all its replicas have exited.
    fn has_run_once(&self, service: &Service, next: &ServiceSpec) -> bool {
        let may_end = matches!(next.container.restart.condition, RestartCondition::No | RestartCondition::OnFailure);
        let takes_traffic = !next.routes.is_empty() || !next.ports.is_empty();
        let has_exited = |task: &Task| {
            let is_restarting = task.status.container.as_ref().is_some_and(|it| it.phase == ContainerPhase::Restarting);
            is_restarting || matches!(task.status.state, TaskState::Complete | TaskState::Failed | TaskState::Rejected)
        };

        let is_replica = |task: &&Task| task.is_live() && task.spec_version == service.serving_version();
        let mut replicas = self.state.tasks_of(service.id).filter(is_replica).peekable();
        may_end && !takes_traffic && replicas.peek().is_some() && replicas.all(has_exited)
    }

    /// Returns whether a task may be waiting to listen on a port that the routes of `spec` no longer use.
    fn awaits_dropped_port(&self, before: &Service, spec: &ServiceSpec) -> bool {
        let dropped = &before.spec.required_ports() - &spec.required_ports();
        let mut waiting = self.state.tasks_of(before.id).filter(|task| task.is_live() && !task.status.is_serving());
        waiting.any(|task| !task.spec.required_ports.is_disjoint(&dropped))
    }

    /// Returns whether the constraints of `spec` exclude a node that has a replica.
    pub(super) fn displaces_tasks(&self, before: &Service, spec: &ServiceSpec) -> bool {
        let mut replicas = self.state.tasks_of(before.id).filter(|task| task.is_live() && task.pinned_node.is_none());
        !spec.mode.is_job()
            && before.spec.placement.constraints != spec.placement.constraints
            && replicas.any(|task| self.is_displaced(task, spec))
    }

    /// Rejects constraints that would stop every task of a global service, and start none that has its data.
    pub(super) fn check_global_placement(&self, spec: &ServiceSpec) -> Result<(), ApplyError> {
        let is_guarded = spec.mode == ServiceMode::Global && spec.is_swarm() && spec.min_available != Some(0);
        let is_changed =
            |before: &&Service| is_guarded && before.spec.placement.constraints != spec.placement.constraints;
        let Some(before) = self.state.service_named(&spec.name).filter(is_changed) else { return Ok(()) };

        let is_eligible = |node: &Node| {
            let volumes = model::global_volumes(before, node);
            node.state != NodeState::Down
                && node.spec.availability != Availability::Drain
                && spec.placement.unmet(node).is_none()
                && (volumes.is_empty() || !volumes.is_disjoint(&node.description.volumes))
        };
        let serving = || self.state.tasks_of(before.id).filter(|task| task.is_live() && task.status.is_serving());
        let stops_all = serving().next().is_some() && serving().all(|task| self.is_displaced(task, spec));
        if !stops_all || self.state.nodes.values().any(is_eligible) {
            return Ok(());
        }

        let reason = "no available node meets the new constraints and has the service's volumes, so every task would \
                      stop. Correct them, or allow this with `--min-available 0` (`deploy.x-orca-min-available: 0` in \
                      a stack file)";
        Err(ApplyError::Invalid { kind: "service", name: spec.name.clone(), reason: reason.into() })
    }

    /// Rejects a new global service whose volume has data only on nodes that it may not use, as after a rename.
    pub(super) fn check_global_volumes(&self, spec: &ServiceSpec) -> Result<(), ApplyError> {
        let is_guarded = spec.mode == ServiceMode::Global && spec.is_swarm() && spec.has_exclusive_volume();
        if !is_guarded || self.state.service_named(&spec.name).is_some() {
            return Ok(());
        }

        for volume in spec.mounts().filter_map(model::Mount::exclusive_volume) {
            let mut allowed = self.state.nodes.values().filter(|node| spec.placement.unmet(node).is_none());
            let has_copy = |node: &Node| {
                node.description.volumes.contains(volume) || self.state.volumes.get(volume, node.id).is_some()
            };
            if let Some(copy) = self.state.volumes.named(volume).find(|it| it.may_have_data)
                && !allowed.any(has_copy)
            {
                let reason = format!(
                    "volume {volume} is on {}, where it may not run. Correct its constraints, move the data with \
                     `orca volume move`, or create an empty volume on one of its nodes with `orca volume create`",
                    copy.hostname
                );
                return Err(ApplyError::Invalid { kind: "service", name: spec.name.clone(), reason });
            }
        }
        Ok(())
    }

    /// Rejects another mode for a swarm service that serves or has data, as Swarm does. Its tasks would have other
    /// slots, so an update could neither replace them one by one nor fall back to them.
    pub(super) fn check_mode(&self, before: &Service, spec: &ServiceSpec) -> Result<(), ApplyError> {
        let is_changed = before.spec.mode.as_str() != spec.mode.as_str();
        let is_guarded = before.spec.is_swarm() && !before.removing && !self.state.is_one_off(before);
        let serves = || self.state.tasks_of(before.id).any(|task| task.is_live() && task.status.is_serving());
        let has_data = || before.has_started() && before.spec.has_exclusive_volume() && !spec.mode.is_job();
        if !is_changed || !is_guarded || !(serves() || has_data()) {
            return Ok(());
        }

        let name = spec.name.clone();
        let reason = format!("its mode cannot change. Give it another name, or first run `orca service rm {name}`");
        Err(ApplyError::Invalid { kind: "service", name, reason })
    }

    fn is_displaced(&self, task: &Task, spec: &ServiceSpec) -> bool {
        let node = task.node.and_then(|node| self.state.nodes.get(&node));
        node.is_some_and(|node| spec.placement.unmet(node).is_some())
    }

    /// Hands tasks over to a revision that differs only in its constraints. As in Swarm, the update then moves only the
    /// replicas that those exclude.
    pub(super) fn keep_placed_tasks(&mut self, before: &Service, after: &mut Service) {
        let is_moved = before.spec.placement.constraints != after.spec.placement.constraints;
        let is_other_revision = after.spec_version != before.spec_version && after.stable().is_none();
        if !is_moved || !is_other_revision || before.spec.needs_recreate(&after.spec) {
            return;
        }

        if before.has_started() {
            after.started_version = after.spec_version;
        }
        let stays = |task: &&Task| {
            let is_placed = task.is_live() && task.node.is_some() && task.spec_version == before.spec_version;
            is_placed && !self.is_displaced(task, &after.spec)
        };
        for task in Vec::from_iter(self.state.tasks_of(before.id).filter(stays).cloned()) {
            self.put_task(Task { spec_version: after.spec_version, ..task });
        }
    }

    /// Returns the status of an update that starts now.
    pub(super) fn start_update(&self, service: ServiceId, state: UpdateState) -> UpdateStatus {
        let started = UpdateStatus::started(state, self.state.next_update_time(service, self.now));
        UpdateStatus { repair: self.broken_replicas(service), ..started }
    }

    fn broken_replicas(&self, service: ServiceId) -> Repair {
        let replicas = || self.state.tasks_of(service).filter(|task| task.is_live() && !task.is_canary());
        let working =
            BTreeSet::from_iter(replicas().filter(|it| self.state.is_steady(it, self.now)).map(Task::slot_key));
        let down = replicas().filter(|task| !working.contains(&task.slot_key())).map(|task| task.slot);
        let down = BTreeSet::from_iter(down);

        let known = self.state.services.get(&service);
        let serving_down_since = known.and_then(|it| self.state.serving_down_since(it, self.now));
        let earlier = known.and_then(|it| it.update.as_ref()).map(|update| &update.repair);
        let stand_in = serving_down_since.and(earlier).and_then(|it| it.stand_in);

        let continues = known.is_some_and(Service::has_candidate) && earlier.is_some_and(|it| it.from_zero);
        let from_zero = continues || replicas().next().is_none();

        let limit = Repair::majority(working.len() + down.len()).min(Repair::MAX_SLOTS);
        // A replica that waits for the node of its volume is not broken, and no revision can repair it.
        let broken = down.into_iter().filter(|slot| known.is_none_or(|it| !self.state.is_stranded(it, *slot)));
        Repair { down_slots: broken.take(limit).collect(), serving_down_since, outage_since: None, stand_in, from_zero }
    }

    pub(super) fn drop_reserve(&mut self, id: ServiceId, expected_version: u64) -> Result<(), ApplyError> {
        self.service_at_version(id, expected_version)?;
        self.amend_service(id, |service| service.reserve = None);
        Ok(())
    }

    /// Records that a candidate or a first deployment has worked, before a change to its `task` erases the evidence.
    pub(super) fn record_proof(&mut self, task: &Task) {
        let is_first = |it: &Service| it.previous.is_none() && it.spec.is_swarm() && it.is_routed();
        let is_new = |it: &Service| (it.has_candidate() || is_first(it)) && it.spec_version == task.spec_version;
        // A task that the managers stop, as in a scale-down, gets no more time to prove itself.
        let is_cut_short = |it: &Task| it.is_live() && !task.is_live() && !it.status.is_crash_looping(self.now);
        let has_served = |it: &Task| {
            it.status.is_serving() && (self.now.since(it.meta.updated_at) >= STEADY_AFTER || is_cut_short(it))
        };

        if self.state.services.get(&task.service).is_some_and(|it| is_new(it) && it.proven_version != it.spec_version)
            && self.state.tasks.get(&task.id).is_some_and(|before| !before.is_canary() && has_served(before))
        {
            self.amend_service(task.service, |it| it.proven_version = task.spec_version);
        }
    }

    /// Records that the revision of a swarm service has got past its dependencies, with which a scheduled job's
    /// candidate has succeeded. The service keeps its version, so that a concurrent update or a saved plan stays valid.
    pub(super) fn record_start(&mut self, id: ServiceId, spec_version: u64) {
        let is_first = |service: &&Service| {
            service.spec_version == spec_version && !service.has_started() && service.spec.is_swarm()
        };
        let Some(service) = self.state.services.get(&id).filter(is_first).cloned() else { return };

        let is_candidate = service.is_candidate && !service.is_scheduled();
        self.events.insert(Event::Service(id));
        self.state.put_service(Service { started_version: spec_version, is_candidate, ..service });
    }
}

/// Returns whether nodes begin to check a volume that the stack has not created, so that new tasks may be refused.
fn may_lose_volume(before: &ServiceSpec, after: &ServiceSpec) -> bool {
    let is_foreign = |mount: &model::Mount| match &mount.source {
        MountSource::Volume { name: Some(_), spec, .. } => spec.external || !spec.labels.contains_key(STACK_LABEL),
        _ => false,
    };
    after.labels.contains_key(CONFINED_LABEL)
        && !before.labels.contains_key(CONFINED_LABEL)
        && after.mounts().any(is_foreign)
}

/// Returns the revision that a rollback of `after` restores. While `after` is a candidate, that is the serving one.
fn rollback_target(before: &Service, after: &Service, is_new: bool) -> Option<Box<Revision>> {
    let state = before.update.as_ref().map(|update| update.state);
    let is_unproven = matches!(state, Some(UpdateState::Updating | UpdateState::Paused)) && before.previous.is_some();
    let is_unchanged = before.spec.has_same_settings(&after.spec) && !is_new;
    let is_kept = before.has_candidate() || !after.is_candidate && (is_unproven || is_unchanged);
    if !is_kept {
        return Some(Box::new(Revision::new(before.spec.clone(), before.spec_version)));
    }

    // Scaling during an update also applies to the rollback target, so that a rollback does not undo it.
    let mut previous = before.previous.clone()?;
    if previous.outcome == RevisionOutcome::Standby {
        previous.outcome = RevisionOutcome::Replaced;
    }
    if !is_new && (before.spec.mode, before.spec.autoscale) != (after.spec.mode, after.spec.autoscale) {
        previous.spec.mode = after.spec.mode;
        if after.spec.autoscale.is_none() && before.spec.autoscale.is_some() {
            previous.spec = previous.spec.manually_scaled(after.spec.mode);
        }
    }
    Some(previous)
}

/// Returns whether the candidate is a rollback that a user has requested, and that has not failed.
fn is_rolling_back(service: &Service) -> bool {
    service.has_candidate() && service.update.as_ref().is_some_and(|it| it.state == UpdateState::RollbackStarted)
}
