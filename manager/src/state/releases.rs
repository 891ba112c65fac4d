//! Queries for the releases of stacks.

use std::sync::Arc;

use model::confinement::{ADMIN_COMMANDS_LABEL, CONFINED_LABEL};
use model::preview::{Preview, main_host};
use model::{Release, ReleaseStatus, Service, ServiceSpec, StackSummary, Task, TaskState};

use super::State;

/// Number of releases retained per stack, including the current one.
pub const MAX_RELEASES: usize = 10;

impl State {
    /// Returns the retained releases of a stack, oldest first.
    pub fn releases_of(&self, stack: &str) -> impl DoubleEndedIterator<Item = &Release> + use<'_> {
        self.releases.get(stack).into_iter().flatten().map(Arc::as_ref)
    }

    pub fn newest_release(&self, stack: &str) -> Option<&Release> {
        self.releases_of(stack).next_back()
    }

    /// Returns the newest release that has succeeded.
    pub fn serving_release(&self, stack: &str) -> Option<&Release> {
        self.releases_of(stack).rfind(|release| release.has_succeeded())
    }

    /// Describes a stack that has releases. Every role may read the result.
    pub fn stack_summary(&self, stack: &str) -> Option<StackSummary> {
        let newest = self.newest_release(stack)?;
        let in_effect = self.releases_of(stack).rfind(|release| release.status != ReleaseStatus::RolledBack);
        let settings = self.serving_release(stack).and_then(|release| release.previews.as_ref());

        let mut preview = self.previews.get(stack).map(|preview| Preview { error: None, ..Preview::clone(preview) });
        preview.iter_mut().for_each(|preview| preview.settings.scrub.clear());
        let url = preview.as_ref().and_then(|preview| {
            let host = main_host(stack, &preview.settings.domain);
            let routes = in_effect.into_iter().flat_map(|release| &release.services).flat_map(|spec| &spec.routes);
            let main = routes.min_by_key(|route| (route.host != host, route.path.len()))?;
            Some(main.url(self.proxy_ports()))
        });

        Some(StackSummary {
            name: stack.to_owned(),
            source: in_effect.and_then(|release| release.source.clone()),
            failed_source: newest.source.clone().filter(|_| newest.failure.is_some()),
            preview_domain: settings.map(|settings| settings.domain.clone()).unwrap_or_default(),
            preview,
            url: url.unwrap_or_default(),
        })
    }

    /// Returns the release to which the stack returns if its newest one fails.
    pub fn last_good_release(&self, stack: &str) -> Option<&Release> {
        self.releases_of(stack).rev().skip(1).find(|release| release.has_succeeded())
    }

    /// Returns the release that `stack rollback` restores by default: the last that succeeded before the newest. One
    /// that a person has rolled back does not count, nor does one that equals a newest release that has succeeded,
    /// whichever role deployed them.
    pub fn rollback_target(&self, stack: &str) -> Option<&Release> {
        let newest = self.newest_release(stack)?;
        let pairs = self.releases_of(stack).rev().skip(1).zip(self.releases_of(stack).rev());

        let mut good = pairs.filter(|(it, next)| it.has_succeeded() && next.rollback_of == 0).map(|(it, _)| it);
        let current = unconfined(newest);
        good.find(|it| !newest.has_succeeded() || !unconfined(it).is_equivalent_to(&current))
    }

    /// Returns the running release that the service belongs to.
    pub(crate) fn running_release_of(&self, service: &Service) -> Option<&Release> {
        let newest = self.newest_release(&service.spec.stack.as_ref()?.stack)?;
        (newest.status == ReleaseStatus::Running && newest.service(&service.spec.name).is_some()).then_some(newest)
    }

    /// Returns whether any release of the stack has succeeded, and the stack is not being removed.
    pub fn is_installed(&self, stack: &str) -> bool {
        self.releases_of(stack).any(Release::has_succeeded) && self.services_of_stack(stack).any(|it| !it.removing)
    }

    /// Returns whether the service is a job or a migration. `pre_start` steps are excluded, because they run again for
    /// each version of the service that declares them.
    pub(crate) fn is_release_step(&self, service: &Service) -> bool {
        self.is_one_off(service) && service.spec.step_of.is_none() && !service.is_scheduled()
    }

    /// Returns whether all tasks of a job or migration have completed.
    pub(crate) fn is_completed_one_off(&self, service: &Service) -> bool {
        let is_present = |task: &&Task| task.is_live() && task.spec_version == service.spec_version;
        let tasks = Vec::from_iter(self.tasks_of(service.id).filter(is_present));
        // A job may not have created all of its tasks yet.
        let least = service.spec.mode.slots().unwrap_or(1).max(1) as usize;

        self.is_release_step(service)
            && tasks.len() >= least
            && tasks.iter().all(|task| task.status.state == TaskState::Complete)
    }
}

/// Returns `release` without the labels that managers add for a deployer.
fn unconfined(release: &Release) -> Release {
    let mut release = release.clone();
    for spec in &mut release.services {
        spec.labels.remove(CONFINED_LABEL);
        spec.labels.remove(ADMIN_COMMANDS_LABEL);
    }
    release
}

/// Returns whether both specs have the same containers, placement, routes and ports. A restart makes no difference.
pub(crate) fn is_same_revision(one: &ServiceSpec, other: &ServiceSpec) -> bool {
    one.routes == other.routes
        && one.ports == other.ports
        && one.placement == other.placement
        && !ServiceSpec { force_update: other.force_update, ..one.clone() }.needs_recreate(other)
}
