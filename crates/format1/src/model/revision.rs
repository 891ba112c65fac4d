//! The revisions of a service: the one that serves, at most one candidate to succeed it, and a reserve.

use crate::model::{AttachmentSpec, MountSource, RouteSpec, Service, ServiceSpec};

/// An earlier definition of a service.
#[derive(Clone, PartialEq, Eq)]
pub struct Revision {
    pub spec: ServiceSpec,
    /// The `spec_version` of the revision's tasks. Those that remain need not be recreated on rollback.
    pub spec_version: u64,
    pub outcome: RevisionOutcome,
}

/// Why a revision is no longer the newest.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub enum RevisionOutcome {
    /// Another revision was deployed.
    #[default]
    Replaced,
    /// It was replaced while the service had no replicas, so it serves again until its successor has worked.
    Standby,
    /// It was rolled back before it had succeeded, so a rollback must not restore it.
    Rejected,
}

impl Revision {
    /// Creates the record of a revision that another one has replaced.
    pub fn new(spec: ServiceSpec, spec_version: u64) -> Self {
        Self { spec, spec_version, outcome: RevisionOutcome::Replaced }
    }
}

impl ServiceSpec {
    /// Returns the images that the revision runs or mounts.
    pub fn images(&self) -> impl Iterator<Item = &str> {
        self.containers().flat_map(|container| container.images())
    }
}

impl crate::model::ContainerSpec {
    /// Returns the images that the container runs or mounts.
    pub fn images(&self) -> impl Iterator<Item = &str> {
        let mounted = self.mounts.iter().filter_map(|mount| match &mount.source {
            MountSource::Image { image, .. } => Some(image),
            _ => None,
        });
        mounted.chain([&self.image]).map(String::as_str)
    }
}

impl Service {
    /// Returns the revision that serves while `spec` is a candidate, or `None` if `spec` itself serves.
    pub fn serving(&self) -> Option<&Revision> {
        self.previous.as_deref().filter(|_| self.is_candidate)
    }

    /// Like [`serving`](Self::serving), but also returns a revision that is on standby.
    pub fn fallback(&self) -> Option<&Revision> {
        self.previous.as_deref().filter(|previous| self.is_candidate || previous.outcome == RevisionOutcome::Standby)
    }

    /// Returns the stored revisions besides `spec`. They may run again, so what they use must stay.
    pub fn earlier_revisions(&self) -> impl Iterator<Item = &Revision> {
        self.previous.as_deref().into_iter().chain(self.reserve.as_deref())
    }

    /// Returns the specs of all stored revisions, beginning with `spec`.
    pub fn specs(&self) -> impl Iterator<Item = &ServiceSpec> {
        [&self.spec].into_iter().chain(self.earlier_revisions().map(|revision| &revision.spec))
    }

    /// Returns the reserve if it may get new tasks.
    pub fn usable_reserve(&self) -> Option<&Revision> {
        self.reserve.as_deref().filter(|reserve| {
            ![self.spec_version, self.serving_version()].contains(&reserve.spec_version)
                && reserve.spec.container.restart.condition != crate::model::RestartCondition::No
        })
    }

    /// Returns whether there is a revision that a rollback may restore.
    pub fn can_roll_back(&self) -> bool {
        self.previous.as_ref().is_some_and(|previous| previous.outcome != RevisionOutcome::Rejected)
    }

    /// Returns whether `spec` has yet to succeed, so that an earlier revision serves.
    pub fn has_candidate(&self) -> bool {
        self.serving().is_some()
    }

    /// Returns whether the candidate exists only to test its routes, or changes only members that can write no file.
    /// Either revision can then use what the other has written.
    pub fn keeps_writers(&self) -> bool {
        let serving = self.serving_spec();
        serving.needs_recreate(&self.spec) && !serving.has_other_writers(&self.spec)
    }

    /// Returns the spec of the serving revision.
    pub fn serving_spec(&self) -> &ServiceSpec {
        self.serving().map_or(&self.spec, |serving| &serving.spec)
    }

    /// Returns the spec version of the serving revision.
    pub fn serving_version(&self) -> u64 {
        self.serving().map_or(self.spec_version, |serving| serving.spec_version)
    }

    /// Returns whether `spec` has got past its dependencies, which are then never checked again.
    pub fn has_started(&self) -> bool {
        self.started_version == self.spec_version
    }

    /// Returns whether the update or rollback of the service is paused.
    pub fn is_paused(&self) -> bool {
        self.update.as_ref().is_some_and(|update| update.state.is_paused())
    }

    /// Returns whether the serving revision was down when an update began, or has been since it failed.
    pub fn is_serving_down(&self) -> bool {
        self.update.as_ref().is_some_and(|update| update.repair.serving_down_since.is_some())
    }

    /// Returns whether `spec_version` is that of a revision whose tasks may still be created.
    pub fn has_revision(&self, spec_version: u64) -> bool {
        [self.spec_version, self.serving_version()].contains(&spec_version)
            || self.usable_reserve().is_some_and(|reserve| reserve.spec_version == spec_version)
    }

    /// Returns the spec that governs the tasks of `spec_version`.
    pub fn spec_for(&self, spec_version: u64) -> &ServiceSpec {
        let mut others = self.serving().into_iter().chain(self.usable_reserve());
        others.find(|revision| revision.spec_version == spec_version).map_or(&self.spec, |revision| &revision.spec)
    }

    /// Returns the networks of the candidate, followed by those that only the serving revision uses.
    pub fn attachments(&self) -> impl Iterator<Item = &AttachmentSpec> {
        let declared = self.spec.network.attachments();
        let serving = self.serving().into_iter().flat_map(|serving| serving.spec.network.attachments());
        declared.iter().chain(serving.filter(|on| declared.iter().all(|other| other.network != on.network)))
    }

    /// Returns the routes that the proxies serve. The serving revision's routes, if it has any, apply until the
    /// candidate has succeeded or [switched](Self::has_switched).
    pub fn active_routes(&self) -> impl Iterator<Item = &RouteSpec> + Clone {
        let serving = &self.serving_spec().routes;
        let declared = if serving.is_empty() || self.has_switched() { &self.spec.routes } else { serving };

        let own = declared.iter().filter(|route| !self.incoming.routes.contains(route));
        own.chain(self.outgoing.routes.iter().filter(|kept| !declared.iter().any(|route| route.has_same_name(kept))))
    }

    /// Returns the active routes with the protection that a candidate adds, while its tasks get requests.
    pub fn guarded_routes(&self) -> Vec<RouteSpec> {
        let mut routes = Vec::from_iter(self.active_routes().cloned());
        let gets_requests = self.has_candidate() && !self.has_old_rules;
        let protected = self.spec.routes.iter().filter(|route| gets_requests && route.is_protected());

        for new in protected.filter(|route| !self.incoming.routes.contains(route)) {
            match routes.iter_mut().find(|route| route.has_same_name(new)) {
                Some(route) => route.add_protection(new),
                None => routes.push(new.clone()),
            }
        }
        routes
    }

    /// Returns the routes with the access rules that the proxies apply.
    pub fn served_routes(&self) -> Vec<RouteSpec> {
        let mut routes = self.guarded_routes();
        for interim in self.interim_routes.iter().cloned() {
            match routes.iter_mut().find(|route| route.has_same_name(&interim)) {
                Some(route) => *route = interim,
                None if self.lone_revision().is_some() => routes.push(interim),
                None if self.has_candidate() && self.spec.routes.contains(&interim) => routes.push(interim),
                None => {}
            }
        }
        routes
    }

    /// Returns the reserve and the leftovers. Their tasks may get requests, but their routes are not in force.
    pub fn displaced_revisions(&self) -> impl Iterator<Item = &Revision> {
        self.reserve.as_deref().into_iter().chain(&self.leftovers)
    }

    /// Returns the revision of [`lone_version`](Self::lone_version).
    pub fn lone_revision(&self) -> Option<&Revision> {
        self.displaced_revisions().find(|it| it.spec_version == self.lone_version)
    }

    /// Returns whether the proxies must avoid the tasks of `spec_version`.
    pub fn withholds_requests(&self, spec_version: u64) -> bool {
        spec_version != self.lone_version && self.is_unfit(spec_version)
    }

    /// Returns whether the routes would bypass the protection of the tasks of `spec_version`, or miss their ports.
    pub fn is_unfit(&self, spec_version: u64) -> bool {
        let has_lost_routes = || self.has_switched() && self.serving_spec().routes != self.spec.routes;
        if self.unfit_versions.contains(&spec_version) || spec_version != self.spec_version && has_lost_routes() {
            return true;
        }

        let is_protected = self.spec_version == self.guarded_version && !self.has_old_rules;
        // Earlier candidates may have left tasks, and a rollback's candidate is older than the serving revision.
        let guarded = self.serving_version().min(self.guarded_version)..=self.guarded_version;
        !is_protected && spec_version != self.serving_version() && guarded.contains(&spec_version)
    }

    /// Returns the names of the services that authenticate the requests of the served routes.
    pub fn auth_service_names(&self) -> std::collections::BTreeSet<String> {
        // The managers ask every routed service after each change, so avoid copying its routes.
        let mut routes = self.active_routes().chain(&self.spec.routes).chain(&self.interim_routes);
        if routes.all(|route| route.options.forward_auth.is_none()) {
            return Default::default();
        }
        self.served_routes().into_iter().filter_map(|route| Some(route.options.forward_auth?.service)).collect()
    }

    /// Returns whether the proxies serve any route of the service.
    pub fn is_routed(&self) -> bool {
        self.active_routes().next().is_some()
    }

    /// Returns the routes of the serving revision, followed by those that the candidate would add, and by the outgoing
    /// ones.
    pub fn claimed_routes(&self) -> impl Iterator<Item = &RouteSpec> {
        let serving = &self.serving_spec().routes;
        let declared = self.serving().into_iter().flat_map(|_| &self.spec.routes);
        serving.iter().chain(declared.chain(&self.outgoing.routes).filter(|route| !serving.contains(route)))
    }
}
