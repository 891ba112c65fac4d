//! Stores a changed service, and updates the records that depend on it.

use std::sync::Arc;

use model::{Service, ServiceSpec, SlotHistory};

use super::{bindings, removed_replicas, runs};
use crate::state::{Draft, Event};

pub(crate) fn put_service(draft: &mut Draft, mut service: Service) {
    service.revised_at = match draft.state.services.get(&service.id) {
        Some(before) if before.spec_version == service.spec_version => before.revised_at,
        Some(before) => before.revised_at.max(draft.now),
        None => draft.now,
    };

    service.granted_nodes = draft.state.granted_nodes(&service).to_vec();
    sys::crash::inject("apply", &service.spec.labels);
    let is_changed =
        |before: &Service| before.spec_version != service.spec_version || !before.spec.has_same_settings(&service.spec);
    if service.quarantine.is_some() && draft.state.services.get(&service.id).is_some_and(is_changed) {
        service.quarantine = None;
    }
    service.rebalances &= service.quarantine.is_none();
    service.scaling.is_stopped &= service.spec.autoscale.is_some() && service.spec.mode.slots() == Some(0);

    if service.removing && draft.state.services.get(&service.id).is_some_and(|before| !before.removing) {
        removed_replicas::remember_replicas(draft, &service);
    }

    runs::sync_schedule(draft, &mut service);
    service.meta = draft.updated_meta(service.meta);
    draft.events.insert(Event::Service(service.id));

    let name = service.spec.name.clone();
    if !service.removing {
        draft.state.former_services.remove(&name);
    }
    draft.state.put_service(service);
    bindings::release_volumes(draft, &name);
}

pub(crate) fn can_adopt(spec: &ServiceSpec) -> bool {
    spec.belongs_to_node() && !spec.is_swarm() && !spec.mode.is_job() && spec.step_of.is_none()
}

/// Keeps the definition of a service whose last container is being removed.
pub(super) fn remember_service(draft: &mut Draft, service: &Service) {
    if service.removing || !can_adopt(&service.spec) {
        return;
    }

    let mut former = Service {
        meta: draft.updated_meta(service.meta),
        slots: SlotHistory::default(),
        previous: None,
        ..service.clone()
    };
    former.spec.mode = former.spec.mode.scaled(0).unwrap_or(former.spec.mode);
    draft.state.former_services.insert(former.spec.name.clone(), Arc::new(former));
}

/// Deletes the selected former services.
pub(crate) fn forget_services(draft: &mut Draft, is_selected: impl Fn(&ServiceSpec) -> bool) {
    for (name, former) in draft.state.former_services.clone() {
        if is_selected(&former.spec) {
            draft.state.former_services.remove(&name);
            draft.events.insert(Event::Cluster);
        }
    }
}
