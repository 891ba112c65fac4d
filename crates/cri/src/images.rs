//! CRI's image service.

use std::collections::BTreeMap;
use std::sync::Arc;

use agent::offload::blocking;
use agent::{Error, Node};
use image::catalog::Origin;
use k8s_cri::v1 as wire;
use k8s_cri::v1::image_service_server::ImageService;
use oci::manifest::Platform;
use oci::{Reference, chain_ids};
use registry::{PullRequest, Reporter};
use tonic::{Request, Response, Status};

use crate::convert::{self, non_empty};
use crate::status::{Result, required};

/// The handlers of the image service.
pub struct Images {
    pub node: Arc<Node>,
}

impl Images {
    async fn find(&self, text: String) -> Result<Option<wire::Image>> {
        let store = self.node.images.clone();
        Ok(blocking("looking up an image", move || convert::image::find(&store, &text)).await?)
    }
}

fn name(image: Option<wire::ImageSpec>) -> Option<String> {
    image.and_then(|image| non_empty(image.image))
}

#[tonic::async_trait]
impl ImageService for Images {
    async fn list_images(
        &self,
        request: Request<wire::ListImagesRequest>,
    ) -> Result<Response<wire::ListImagesResponse>> {
        let wanted = request.into_inner().filter.and_then(|filter| name(filter.image));
        let store = self.node.images.clone();

        let list = move || {
            let names = match wanted {
                Some(name) => vec![name],
                None => store.list()?.iter().map(|summary| summary.id.to_string()).collect(),
            };
            names.iter().filter_map(|name| convert::image::find(&store, name).transpose()).collect()
        };
        Ok(Response::new(wire::ListImagesResponse { images: blocking("listing images", list).await? }))
    }

    async fn image_status(
        &self,
        request: Request<wire::ImageStatusRequest>,
    ) -> Result<Response<wire::ImageStatusResponse>> {
        let image = self.find(required("image", name(request.into_inner().image))?).await?;
        Ok(Response::new(wire::ImageStatusResponse { image, ..Default::default() }))
    }

    async fn pull_image(&self, request: Request<wire::PullImageRequest>) -> Result<Response<wire::PullImageResponse>> {
        let wire::PullImageRequest { image, auth, .. } = request.into_inner();
        let reference: Reference = required("image", name(image))?.parse().map_err(Error::from)?;
        let request = PullRequest {
            reference: reference.clone(),
            all_tags: false,
            platform: Platform::host(),
            credentials: convert::image::credentials(auth.unwrap_or_default())?,
            now: agent::clock::wall().unix_seconds(),
        };

        let Node { images, image_sources, unpacker, .. } = &*self.node;
        let registries = image_sources.registries().clone().with_origin(Origin::Kubelet);
        let unobserved = Reporter::new(tokio::sync::mpsc::channel(1).0);
        registries.pull(images, unpacker, request, &unobserved).await.map_err(Error::from)?;

        let removed = || Status::aborted(format!("{reference} was removed as soon as it was pulled; pull it again"));
        let pulled = self.find(reference.to_string()).await?.ok_or_else(removed)?;
        Ok(Response::new(wire::PullImageResponse { image_ref: pulled.id }))
    }

    /// Removes an image with all its names, whichever of them the request has.
    async fn remove_image(
        &self,
        request: Request<wire::RemoveImageRequest>,
    ) -> Result<Response<wire::RemoveImageResponse>> {
        if let Some(image) = self.find(required("image", name(request.into_inner().image))?).await? {
            let node = self.node.clone();
            let remove = move || match node.images.remove(&image.id, true, || node.containers.image_users()) {
                Ok(_) | Err(image::Error::NoSuchImage(_)) => Ok(()),
                Err(error) => Err(error.into()),
            };
            blocking("removing an image", remove).await?;
        }
        Ok(Response::new(wire::RemoveImageResponse {}))
    }

    async fn image_fs_info(&self, _: Request<wire::ImageFsInfoRequest>) -> Result<Response<wire::ImageFsInfoResponse>> {
        let store = self.node.images.clone();
        let images = blocking("listing images", move || Ok(store.list()?)).await?;
        let layers =
            images.into_iter().flat_map(|image| chain_ids(&image.outline.diff_ids).into_iter().zip(image.layer_sizes));

        let usage = convert::stats::filesystem(&self.node, BTreeMap::from_iter(layers).into_values().sum());
        Ok(Response::new(wire::ImageFsInfoResponse {
            image_filesystems: vec![usage.clone()],
            container_filesystems: vec![usage],
        }))
    }
}
