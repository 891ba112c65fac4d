//! The image `Tag`, `History` and `Prune` RPCs.

use api::image as wire;
use image::catalog::{PruneOptions, Removal};
use image::store::HistoryEntry;
use model::event::EventType;
use model::filter::PruneFilter;
use model::rfc3339;
use oci::Reference;
use tonic::Status;

use super::service::ImagesService;
use super::{blocking, now_seconds, platform};
use crate::{Error, Result};

pub async fn tag(service: &ImagesService, request: wire::TagRequest) -> Result<wire::TagResponse, Status> {
    let target = request.target.parse::<Reference>().map_err(Error::from)?.with_default_tag();
    service.access().check_write(&target).await?;
    let source = service.access().source(request.source).await?;

    let store = service.node().images.clone();
    let name = target.familiar();
    let writer = service.access().writer();
    let tagged = move || {
        store.tag_as(writer, &source, &target, now_seconds())?;
        Ok(store.get(&target.to_string())?.id)
    };
    let id = blocking("tagging an image", tagged).await?;
    service.node().events.record(EventType::Image, "tag", id.to_string(), &[("name", name)]);
    Ok(wire::TagResponse {})
}

pub async fn history(service: &ImagesService, request: wire::HistoryRequest) -> Result<wire::HistoryResponse, Status> {
    let wanted = platform(request.platform.as_deref())?;
    let store = service.node().images.clone();
    let visible = service.visible();
    let steps = blocking("reading an image's history", move || {
        let name = visible.resolve(&store, request.image)?;
        if let Some(wanted) = wanted {
            store.check_platform(&name, &wanted)?;
        }

        let mut steps = store.history(&name)?;
        steps.iter_mut().for_each(|step| step.tags.retain(|tag| visible.has_name(tag)));
        Ok(steps)
    })
    .await?;
    Ok(wire::HistoryResponse { steps: steps.into_iter().map(step).collect() })
}

fn step(entry: HistoryEntry) -> wire::HistoryStep {
    let HistoryEntry { id, created, created_by, size, comment, tags } = entry;
    wire::HistoryStep {
        id: id.map(|id| id.to_string()),
        created_at: rfc3339::parse(created.as_bytes()).unwrap_or_default().0,
        created_by,
        size,
        comment,
        tags,
    }
}

pub async fn prune(service: &ImagesService, request: wire::PruneRequest) -> Result<wire::PruneResponse, Status> {
    let mut all = request.all;
    let mut filters = Vec::new();
    for text in request.filters {
        match text.as_str() {
            "dangling=true" | "dangling=1" => all = false,
            "dangling=false" | "dangling=0" => all = true,
            text => filters.push(
                PruneFilter::parse(text)
                    .map_err(|error| Status::invalid_argument(format!("invalid filter {text:?}: {error}")))?,
            ),
        }
    }

    let rules = PruneOptions { all, filters };
    let node = service.node().clone();
    let pruned =
        blocking("pruning images", move || Ok(node.images.prune(&rules, || node.containers.image_users())?)).await?;
    let mut reply = wire::PruneResponse { reclaimed: pruned.reclaimed, ..wire::PruneResponse::default() };
    let events = &service.node().events;

    for removal in pruned.removals {
        match removal {
            Removal::Untagged(name, id) => {
                events.record(EventType::Image, "untag", id.to_string(), &[("name", id.to_string())]);
                reply.untagged.push(name);
            }
            Removal::Deleted(id) => {
                events.record(EventType::Image, "delete", id.to_string(), &[("name", id.to_string())]);
                reply.deleted.push(id.to_string());
            }
        }
    }

    events.record(EventType::Image, "prune", "", &[("reclaimed", reply.reclaimed.to_string())]);
    Ok(reply)
}
