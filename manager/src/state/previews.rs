//! Queries for previews.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use model::preview::{self, Preview};
use model::{NodeId, NodeState, Service, SlotVolume, VolumeId};

use super::State;

/// One volume that a node copies for a preview.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VolumeCopy {
    pub source: String,
    /// The identity that the source must have.
    pub source_id: Option<VolumeId>,
    pub target: String,
}

impl State {
    /// Returns the previews of `parent`, ordered by name.
    pub fn previews_of<'a>(&'a self, parent: &'a str) -> impl Iterator<Item = &'a Preview> {
        self.previews.values().map(Arc::as_ref).filter(move |preview| preview.parent() == parent)
    }

    /// Returns the preview that `service` belongs to, unless it has ended.
    pub fn preview_of(&self, service: &Service) -> Option<&Preview> {
        self.previews.get(service.spec.preview()?).map(Arc::as_ref)
    }

    /// Returns why the tasks of `service` may not start yet, if the data of its preview is not ready.
    pub fn preview_hold(&self, service: &Service) -> Option<String> {
        service.spec.preview()?;
        self.preview_of(service).map_or(Some("its preview has ended".into()), |it| it.hold_reason(service.spec.key()))
    }

    /// Returns the copies that give the volumes of `preview` the parent's files, by node. Of a volume with several
    /// copies, that of the first replica is used.
    ///
    /// # Errors
    /// Fails if there is nothing to copy, or if a volume is unavailable.
    pub fn preview_copies(&self, preview: &Preview) -> Result<BTreeMap<NodeId, Vec<VolumeCopy>>, String> {
        let volumes = |stack| {
            let services = self.services_of_stack(stack).filter(|it| !it.removing);
            services.flat_map(|service| SlotVolume::of_slot(service, service.slots.numbers(1).next().unwrap_or(1)))
        };
        let mut wanted = BTreeSet::from_iter(volumes(&preview.stack).map(|it| it.name()));

        let mut copies: BTreeMap<NodeId, Vec<VolumeCopy>> = BTreeMap::new();
        for source in volumes(preview.parent()).filter_map(|it| self.volumes.bound(&it)) {
            let Some(target) = wanted.take(&preview::object_name(&preview.stack, &source.name)) else { continue };
            if !self.is_copy_available(source) || self.move_of(&source.name, source.node).is_some() {
                let (name, host) = (&source.name, &source.hostname);
                return Err(format!(
                    "volume {name} on {host} is moving or unavailable: see `orca volume ls --cluster`"
                ));
            }
            let copy = VolumeCopy { source: source.name.clone(), source_id: source.id, target };
            copies.entry(source.node).or_default().push(copy);
        }

        if copies.is_empty() {
            return Err(format!(
                "the preview mounts none of the named local volumes of {}: mount one, or remove `data: copy`",
                preview.parent()
            ));
        }
        Ok(copies)
    }

    /// Returns the ended previews whose volumes a node can delete now, each with that node.
    pub fn preview_leftovers(&self) -> impl Iterator<Item = (NodeId, &str)> {
        let nodes = self.nodes.values().filter(|node| node.state == NodeState::Ready);
        let reported = nodes.flat_map(|node| node.description.previews.iter().map(|stack| (node.id, stack.as_str())));
        reported.filter(|(node, stack)| {
            let mut tasks = self.services_owned_by(stack).flat_map(|service| self.tasks_of(service.id));
            !self.previews.contains_key(*stack) && tasks.all(|task| task.node != Some(*node))
        })
    }
}
