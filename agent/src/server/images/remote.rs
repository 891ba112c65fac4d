//! Requests to registries and web servers that store no image: inspecting, searching and downloading.

use std::fs::File;
use std::io::Seek;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use api::image as wire;
use oci::manifest::Platform;
use registry::{Registries, RemoteRef, SearchResult};
use tonic::Status;
use url::Url;

use super::service::ImagesService;
use crate::images::credentials;
use crate::images::is_cluster_image;
use crate::{Error, Result};

fn remote_ref(name: &str, login: Option<wire::Credentials>) -> Result<RemoteRef> {
    Ok(RemoteRef { reference: name.parse()?, credentials: login.map(credentials) })
}

pub async fn inspect_distribution(
    service: &ImagesService,
    request: wire::InspectDistributionRequest,
) -> Result<wire::InspectDistributionResponse, Status> {
    let remote = remote_ref(&request.reference, request.credentials)?;
    let name = &remote.reference;
    let (descriptor, platforms) = if is_cluster_image(name) {
        service.access().check_read(name)?;
        let node = service.node();
        let found = node.image_sources.describe_cluster_image(&node.images, name).await;
        found
            .ok_or_else(|| Status::not_found(format!("no manager has the image {}: push it there", name.familiar())))?
    } else {
        service.registries().describe(&remote).await.map_err(Error::from)?
    };

    let platform = |Platform { os, architecture, variant }| wire::ImagePlatform { os, architecture, variant };
    Ok(wire::InspectDistributionResponse {
        media_type: descriptor.media_type,
        digest: descriptor.digest.to_string(),
        size: descriptor.size,
        platforms: platforms.into_iter().map(platform).collect(),
    })
}

pub async fn search(service: &ImagesService, request: wire::SearchRequest) -> Result<wire::SearchResponse, Status> {
    let remote = remote_ref(&request.term.to_lowercase(), request.credentials)?;
    let found = service.registries().search(&remote, request.limit as usize).await.map_err(Error::from)?;
    let result = |SearchResult { name, description, star_count, is_official }| wire::SearchResult {
        name,
        description,
        star_count,
        is_official,
    };
    Ok(wire::SearchResponse { results: found.into_iter().map(result).collect() })
}

/// Parses the URL of an archive. The error does not repeat the URL, which may contain a password.
pub fn parse_url(text: &str) -> Result<Url, Status> {
    let url = Url::parse(text).ok().filter(|url| matches!(url.scheme(), "http" | "https"));
    url.ok_or_else(|| Status::invalid_argument("invalid import source: expected an http:// or https:// URL"))
}

/// Downloads `url` into an unnamed file in `directory`, and returns the file ready for reading.
pub async fn download(registries: &Registries, url: &Url, directory: &Path) -> Result<File> {
    let file = File::options().read(true).write(true).mode(0o600).custom_flags(libc::O_TMPFILE).open(directory);
    let mut file = file.map_err(Error::io("create a temporary file in", directory))?;
    registries.download(url, None, &file).await?;
    file.rewind().map_err(Error::io("read a temporary file in", directory))?;
    Ok(file)
}
