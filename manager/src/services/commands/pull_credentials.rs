//! Stores the registry credentials of services, and deletes those that no revision needs.

use model::confinement::CONFINED_LABEL;
use model::{Service, ServiceId, ServiceSpec};

use crate::state::{Draft, Event, PullCredentials, State};

/// Replaces the credentials that the named service has for the same registry from the same role.
pub(crate) fn set_pull_credentials(draft: &mut Draft, before: &State, name: &str, mut new: PullCredentials) {
    let Some(service) = draft.state.service_named(name) else { return };
    let id = service.id;

    let mut stored = draft.state.pull_credentials.get(&id).cloned().unwrap_or_default();
    if let Some(index) = stored.iter().position(|it| it.registry == new.registry && it.by_deployer == new.by_deployer) {
        new.admin_images = stored.remove(index).admin_images;
    }

    // An admin who only refreshes the credentials does not approve the image that a deployer has set.
    if !new.by_deployer {
        let is_new = |image: &&str| before.services.get(&id).is_none_or(|old| !runs(&old.spec, image));
        new.admin_images.extend(service.spec.container_images().filter(is_new).map(str::to_owned));
    }

    stored.insert(0, new);
    if draft.state.pull_credentials.get(&id) != Some(&stored) {
        draft.state.pull_credentials.insert(id, stored);
        draft.events.insert(Event::Service(id));
    }
}

/// Updates the credentials of the changed services to their revisions.
pub(crate) fn sync_pull_credentials(draft: &mut Draft) {
    for event in &draft.events {
        if let Event::Service(id) = event {
            sync(&mut draft.state, *id);
        }
    }
}

/// Updates the credentials of a stack's services to its releases.
pub(crate) fn sync_pull_credentials_of_stack(draft: &mut Draft, stack: &str) {
    let services = Vec::from_iter(draft.state.services_of_stack(stack).map(|service| service.id));
    for id in services {
        sync(&mut draft.state, id);
    }
}

fn runs(spec: &ServiceSpec, image: &str) -> bool {
    spec.container_images().any(|own| own == image)
}

fn sync(state: &mut State, id: ServiceId) {
    let Some(mut stored) = state.pull_credentials.get(&id).cloned() else { return };
    let specs = state.services.get(&id).map(|service| revisions(state, service)).unwrap_or_default();
    stored.retain(|credentials| specs.iter().flat_map(|spec| spec.container_images()).any(|it| credentials.is_for(it)));

    for credentials in stored.iter_mut().filter(|it| !it.by_deployer) {
        let unconfined = specs.iter().filter(|spec| !spec.labels.contains_key(CONFINED_LABEL));
        credentials.admin_images.retain(|image| specs.iter().any(|spec| runs(spec, image)));
        credentials.admin_images.extend(unconfined.flat_map(|spec| spec.container_images()).map(str::to_owned));
    }

    if stored.is_empty() {
        state.pull_credentials.remove(&id);
    } else {
        state.pull_credentials.insert(id, stored);
    }
}

/// Returns the current spec of `service`, and those to which it or its stack can roll back.
fn revisions<'a>(state: &'a State, service: &'a Service) -> Vec<&'a ServiceSpec> {
    let releases = service.spec.stack.as_ref().and_then(|member| state.releases.get(&member.stack));
    let released = releases.into_iter().flatten().flat_map(|release| &release.services);
    let released = released.filter(|spec| spec.name == service.spec.name);
    released.chain(service.specs().skip(1)).chain([&service.spec]).collect()
}
