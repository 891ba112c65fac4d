//! Reads the containers of a node.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use api::client::Connection;
use api::node::{
    Container, Image, InspectContainerRequest, InspectImageRequest, ListContainersRequest, ListImagesRequest,
};
use docker_types::container::{ContainerInspect, container_inspect};
use docker_types::convert::human::display_id;
use tonic::Status;

use super::selection::Selection;

/// Inspects a container of the connected node by name or ID, without computing its size.
pub async fn inspect(client: &mut Connection, name: &str) -> Result<Container, Status> {
    let request = InspectContainerRequest { container: name.into(), size: false };
    Ok(client.node.inspect_container(request).await?.into_inner())
}

/// Builds Docker's inspect object. The image supplies defaults for the settings that the user left unset.
///
/// # Errors
/// Fails if the container cannot be decoded.
pub async fn describe(client: &mut Connection, container: &Container) -> Result<ContainerInspect, api::Error> {
    Describer::default().describe(client, container).await
}

/// Describes several containers of one node, and asks for each of their images once.
#[derive(Default)]
pub struct Describer {
    images: BTreeMap<String, Image>,
}

impl Describer {
    /// Like [`describe`].
    pub async fn describe(
        &mut self,
        client: &mut Connection,
        container: &Container,
    ) -> Result<ContainerInspect, api::Error> {
        let image = match self.images.entry(container.image_id.clone()) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(unknown) => {
                // The image may have been removed by force.
                let found = client.node.inspect_image(InspectImageRequest { image: container.image_id.clone() }).await;
                unknown.insert(found.map(tonic::Response::into_inner).unwrap_or_default())
            }
        };
        container_inspect(container, image)
    }
}

/// Returns the selected containers, newest first. With `size`, measures their writable layers.
///
/// # Errors
/// Returns `NotFound` if the container of a `before` or `since` filter does not exist.
pub async fn list(client: &mut Connection, selection: &Selection, size: bool) -> Result<Vec<Container>, Status> {
    let request = ListContainersRequest {
        all: selection.needs_all(),
        size,
        labels: required_labels(selection),
        page_token: None,
    };
    let containers = client.node.containers(request).await?;
    let images = match selection.filters.has("ancestor") {
        true => client.node.list_images(ListImagesRequest { all: true, reference: None }).await?.into_inner().images,
        false => Vec::new(),
    };
    selection.apply(containers, &images)
}

/// Returns the labels by which the node may narrow the list. `before` and `since` can name any container.
fn required_labels(Selection { filters, .. }: &Selection) -> BTreeMap<String, String> {
    let labels = filters.values("label").filter(|_| !filters.has("before") && !filters.has("since"));
    labels
        .map(|label| label.split_once('=').unwrap_or((label, "")))
        .map(|(key, value)| (key.into(), value.into()))
        .collect()
}

/// Shows the image's ID for each container whose image name no longer refers to its image, as Docker does. The ID has
/// 12 digits unless `no_trunc` is set.
pub async fn replace_moved_images(client: &mut Connection, containers: &mut [Container], no_trunc: bool) {
    let mut current_ids: BTreeMap<String, Option<String>> = BTreeMap::new();
    for Container { spec, image_id: id, .. } in containers {
        // A reference with a digest cannot move.
        let Some(spec) = spec.as_mut().filter(|spec| !id.is_empty() && !spec.image.contains('@')) else { continue };
        if !current_ids.contains_key(&spec.image) {
            let found = client.node.inspect_image(InspectImageRequest { image: spec.image.clone() }).await;
            current_ids.insert(spec.image.clone(), found.ok().map(|image| image.into_inner().id));
        }
        if current_ids[&spec.image].as_deref() != Some(id.as_str()) {
            spec.image = display_id(id, no_trunc);
        }
    }
}
