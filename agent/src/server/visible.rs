//! Decides which of the node's objects a client may read.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use model::access::ReadScope;
use model::{Assignments, ContainerId, STACK_LABEL, ServiceEndpoint};
use volume::VolumeRecord;

use crate::Result;
use crate::network::NetworkView;
use crate::node::Node;
use crate::record::{ContainerRecord, ContainerView, Owner};
use crate::worker::is_of_project;

/// The node as one client sees it now.
pub struct Visible {
    node: Arc<Node>,
    scope: Arc<ReadScope>,
    assigned: Arc<Assignments>,
}

impl Visible {
    pub fn new(node: &Arc<Node>, scope: &Arc<ReadScope>) -> Self {
        Self { node: node.clone(), scope: scope.clone(), assigned: node.networks.assignments() }
    }

    /// Returns whether nothing is hidden.
    pub fn is_all(&self) -> bool {
        *self.scope == ReadScope::All
    }

    /// Returns the visible services that the node knows. A project is not part of a stack with the same name.
    pub fn services(&self) -> impl Iterator<Item = &ServiceEndpoint> {
        self.assigned.endpoints.values().filter(|service| self.has_service(service))
    }

    fn has_service(&self, service: &ServiceEndpoint) -> bool {
        let member = service.stack.as_ref().filter(|_| !is_of_project(service));
        self.scope.includes(member.map(|member| member.stack.as_str()))
    }

    /// Returns whether the containers of `owner` are visible. An admin may have labelled only their service.
    pub fn has_owner(&self, owner: Option<&Owner>) -> bool {
        let service = owner.and_then(|owner| self.assigned.endpoints.get(&owner.service));
        self.scope.includes(owner.and_then(|owner| owner.stack.as_deref()))
            || service.is_some_and(|it| self.has_service(it))
    }

    fn has_record(&self, record: &ContainerRecord) -> bool {
        self.has_owner(Owner::of(record.task, &record.spec).as_ref())
    }

    /// Returns whether a container is visible.
    pub fn has_container(&self, view: &ContainerView) -> bool {
        self.has_owner(Owner::of(view.task, &view.spec).as_ref())
    }

    /// Returns the visible containers.
    pub fn containers(&self) -> Vec<ContainerView> {
        self.node.containers.list().into_iter().filter(|view| self.has_container(view)).collect()
    }

    /// Counts the visible containers of each image ID.
    pub fn image_counts(&self) -> BTreeMap<String, u32> {
        self.node.containers.count_by_image(|record| self.has_record(record))
    }

    /// Keeps the `ids` of visible containers.
    pub fn among(&self, ids: Vec<ContainerId>) -> Vec<ContainerId> {
        self.node.containers.filter(ids, |record| self.has_record(record))
    }

    /// Resolves a name, ID or ID prefix among the visible containers. Only standalone containers have link names.
    pub fn resolve(&self, text: &str) -> Result<ContainerId> {
        if self.is_all() {
            return self.node.containers.resolve(text);
        }
        self.node.containers.resolve_among(text, |record| self.has_record(record))
    }

    /// Returns whether a volume has the label of a visible stack, or is an anonymous volume of a visible container.
    pub fn has_volume(&self, volume: &VolumeRecord) -> bool {
        self.scope.includes(volume.spec.labels.get(STACK_LABEL).map(String::as_str))
            || volume.anonymous && !self.among(self.node.containers.users_of_volume(&volume.name)).is_empty()
    }

    /// Returns a test for the predefined networks and those that a visible service is on. Only the managers know the
    /// owner of a network, and clients add their list.
    pub fn networks(&self) -> impl Fn(&NetworkView) -> bool + use<> {
        let used = (!self.is_all())
            .then(|| BTreeSet::from_iter(self.services().flat_map(|it| &it.networks).map(|on| on.network)));
        move |view| view.is_predefined() || used.as_ref().is_none_or(|used| used.contains(&view.network.id))
    }
}
