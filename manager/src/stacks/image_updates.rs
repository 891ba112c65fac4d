//! Decides when the tags that services follow are looked up, and what a new digest causes.

use std::collections::BTreeMap;

use model::{ImageCheck, ReleaseStatus, Service, ServiceId, ServiceSpec, Stack, Timestamp, UpdateAction};

use crate::state::{ApplyStack, Command, IdSource, Recreate, State};

/// The image that a tag names now.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Found {
    /// The tag with its digest.
    pub image: String,
    pub platforms: Vec<String>,
}

/// The result of one lookup.
#[derive(Debug, Clone)]
pub struct Lookup {
    pub service: ServiceId,
    /// The service's image when the lookup began.
    pub image: String,
    pub found: Result<Found, String>,
    /// Why the service's data could not be backed up before the update.
    pub backup_error: Option<String>,
}

/// The checks that are due.
#[derive(Debug, Default)]
pub struct Due {
    /// By stack. The services of one stack share a release.
    pub stacks: BTreeMap<String, Vec<ServiceId>>,
    /// When the next one is.
    pub wake_at: Option<Timestamp>,
}

/// Returns the services whose schedule has had an occurrence since their last check. None is due during a release.
pub fn due(state: &State, now: Timestamp) -> Due {
    let mut due = Due::default();
    for service in state.services.values().filter(|it| it.spec.follows_tag() && !it.removing && !it.retiring) {
        let stack = service.spec.owning_stack().unwrap_or_default();
        let release = state.newest_release(stack);
        if release.is_some_and(|release| release.status == ReleaseStatus::Running) {
            continue;
        }

        let deployed_at = release.map_or(service.meta.updated_at, |release| release.at);
        let since = Some(service.image_check.at).filter(|at| at.is_set()).unwrap_or(deployed_at).min(now);
        match service.spec.image_updates().and_then(|it| it.schedule.timetable().ok()?.after(since)) {
            Some(at) if at <= now => due.stacks.entry(stack.to_owned()).or_default().push(service.id),
            next => due.wake_at = due.wake_at.into_iter().chain(next).min(),
        }
    }
    due
}

/// Returns whether the leader deploys `found`, or why it cannot although the service asks for that.
///
/// It deploys no image twice, and none that an earlier release had: that has failed, or a person has left it.
pub fn should_apply(state: &State, service: &Service, found: &Found) -> Result<bool, String> {
    let stack = service.spec.owning_stack().unwrap_or_default();
    let mut deployed = state.releases_of(stack).filter_map(|release| release.service(&service.spec.name));
    let is_known = found.image == service.spec.container.image
        || service.image_check.tried.contains(&found.image)
        || deployed.any(|spec| spec.container.image == found.image);
    if is_known || service.update_action() == UpdateAction::Notify {
        return Ok(false);
    }

    let is_settled = |status| matches!(status, ReleaseStatus::Succeeded | ReleaseStatus::RolledBack);
    let is_unfinished = |it: &Service| !it.removing && !it.retiring && (it.is_paused() || it.has_unfinished_rollout());
    match state.newest_release(stack).filter(|it| it.service(&service.spec.name).is_some()) {
        None => Err("only a service from `stack deploy` gets releases".into()),
        Some(newest) if is_settled(newest.status) && !state.services_of_stack(stack).any(is_unfinished) => Ok(true),
        Some(_) => Err(format!("the last change to stack {stack} has not succeeded")),
    }
}

/// Returns the commands that record `lookups`. If they deploy an image, the first ones make the release.
pub fn conclude(state: &State, stack: &str, lookups: &[Lookup], now: Timestamp, ids: IdSource) -> Vec<Command> {
    let mut updates = BTreeMap::new();
    let mut records = Vec::new();
    for Lookup { service, image, found, backup_error } in lookups {
        let Some(service) = state.services.get(service).filter(|it| it.spec.container.image == *image) else {
            continue;
        };
        let tried = service.image_check.tried.clone();
        let mut check = ImageCheck { at: now, image: image.clone(), tried, ..ImageCheck::default() };

        match found {
            Err(error) => check.error.clone_from(error),
            Ok(found) if found.image == *image => {}
            Ok(found) => match backup_error.clone().map_or_else(|| should_apply(state, service, found), Err) {
                Ok(true) => {
                    updates.insert(service.id, found);
                    // This shows again if the release is undone.
                    check.available.clone_from(&found.image);
                    check.tried.push(found.image.clone());
                    check.tried.drain(..check.tried.len().saturating_sub(ImageCheck::TRIED_MAX));
                }
                verdict => {
                    check.available.clone_from(&found.image);
                    check.error = verdict.err().unwrap_or_default();
                }
            },
        }
        records.push(Command::RecordImageCheck { service: service.id, check: Box::new(check) });
    }

    // The routes stay as they are, so a path that is public was allowed to be.
    let release = (!updates.is_empty()).then(|| [Command::AllowPublic, deployment(state, stack, &updates, ids)]);
    release.into_iter().flatten().chain(records).collect()
}

/// Returns the deployment that changes nothing but the images in `updates`.
fn deployment(state: &State, stack: &str, updates: &BTreeMap<ServiceId, &Found>, ids: IdSource) -> Command {
    let serving = state.serving_release(stack).cloned().unwrap_or_default();
    let updated = |service: &Service| {
        let mut spec = service.spec.clone();
        if let Some(found) = updates.get(&service.id) {
            spec.container.image.clone_from(&found.image);
            // The platforms of a group are those that all its images have.
            if spec.group.is_empty() {
                spec.placement.platforms.clone_from(&found.platforms);
            }
        }
        spec
    };
    let services: Vec<ServiceSpec> =
        state.services_of_stack(stack).filter(|it| !it.removing && !it.retiring).map(updated).collect();

    Command::ApplyStack(Box::new(ApplyStack {
        stack: Stack {
            name: stack.to_owned(),
            services,
            source: serving.source,
            previews: serving.previews,
            ..Stack::default()
        },
        recreate: Recreate::Changed,
        remove_orphans: false,
        start_stopped: false,
        no_start: false,
        force: Vec::new(),
        stale_tasks: Vec::new(),
        orphans: Vec::new(),
        deferred: Vec::new(),
        renew_volumes: false,
        keep_replicas: serving.keep_replicas,
        expected_version: Some(state.version),
        ids,
    }))
}
