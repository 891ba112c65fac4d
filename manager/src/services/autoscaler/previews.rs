//! A preview sleeps as a whole. Its services lose their replicas together, and get them back in the order of
//! `depends_on`, so that the first request finds its database.
//!
//! No flag records whether it is awake: while one of its services has a replica, the others follow.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use model::preview::Preview;
use model::{ReleaseStatus, Service};

use super::sample::Sample;
use super::{Reports, change, may_scale};
use crate::services::reconcile::task::is_available;
use crate::state::{ScaleService, State};

/// When each preview was last asleep or had work other than requests, on the leader's monotonic clock.
#[derive(Debug, Default)]
pub(super) struct Activity(BTreeMap<String, Duration>);

impl Activity {
    /// Returns the changes that stop the previews which have had no work for their idle time.
    pub fn step(&mut self, state: &State, reports: &Reports, now: Duration) -> Vec<ScaleService> {
        let known = std::mem::take(&mut self.0);
        let mut changes = Vec::new();
        for preview in state.previews.values() {
            let running = Vec::from_iter(sleepers(state, &preview.stack).filter(|it| it.wants_containers()));
            let is_active = running.is_empty() || is_busy(state, preview);
            let since = known.get(&preview.stack).copied().filter(|_| !is_active).unwrap_or(now);
            self.0.insert(preview.stack.clone(), since);

            let idle = preview.settings.idle;
            let is_unused = |service: &Service| {
                let sample = Sample::take(state, service, reports, |_| true);
                !sample.is_partial && sample.idle.is_some_and(|it| it >= idle)
            };
            let mut routed = sleepers(state, &preview.stack).filter(|service| service.is_routed());
            if now.saturating_sub(since) >= idle && routed.all(is_unused) {
                let reason = format!("its preview had no request for {}", model::duration::format_duration(idle));
                changes.extend(running.into_iter().map(|service| change(service, 0, reason.clone())));
            }
        }
        changes
    }
}

/// Returns the services of a preview that stop when it sleeps.
fn sleepers<'a>(state: &'a State, stack: &'a str) -> impl Iterator<Item = &'a Service> {
    state.services_of_stack(stack).filter(|service| service.wakes_on_request() && may_scale(state, service))
}

fn runs_job(state: &State, stack: &str) -> bool {
    let jobs = state.services_owned_by(stack).filter(|service| state.is_one_off(service));
    jobs.flat_map(|job| state.tasks_of(job.id)).any(|task| task.is_live() && !task.status.state.is_terminal())
}

/// Returns whether the preview must stay awake without requests. A revision without replicas would succeed untested.
fn is_busy(state: &State, preview: &Preview) -> bool {
    let is_unproven = |service: &Service| service.is_new || service.has_new_target() || service.is_paused();
    state.newest_release(&preview.stack).is_some_and(|release| release.status == ReleaseStatus::Running)
        || sleepers(state, &preview.stack).any(is_unproven)
        || runs_job(state, &preview.stack)
}

/// Returns the idle services of a preview whose dependencies serve. That includes those of the migrations that they
/// depend on, which do not run again.
pub(super) fn next_to_start<'a>(state: &'a State, stack: &'a str) -> impl Iterator<Item = &'a Service> {
    sleepers(state, stack).filter(|service| service.is_idle()).filter(move |service| {
        let mut seen = BTreeSet::from([service.id]);
        let mut open = Vec::from_iter(state.dependencies_of(service));
        while let Some(other) = open.pop() {
            let serves = || state.tasks_of(other.id).any(|task| is_available(state, task));
            if other.wakes_on_request() && (other.is_idle() || !serves()) {
                return false;
            }
            open.extend(state.dependencies_of(other).filter(|it| seen.insert(it.id)));
        }
        true
    })
}

/// Returns the next steps of a preview that is waking up.
pub(crate) fn continue_waking(state: &State, stack: &str) -> Vec<ScaleService> {
    if !sleepers(state, stack).any(Service::wants_containers) && !runs_job(state, stack) {
        return Vec::new();
    }
    next_to_start(state, stack).map(|service| change(service, 1, "its preview woke up".into())).collect()
}
