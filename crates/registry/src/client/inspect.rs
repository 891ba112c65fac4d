//! Inspects remote images and searches registries, without pulling anything.

use http::header::ACCEPT;
use http::{Method, StatusCode};
use oci::Digest;
use oci::manifest::{Descriptor, ImageConfig, Index, Manifest, NESTING_LIMIT, Platform, platforms};
use oci::reference::{DEFAULT_DOMAIN, Reference};
use serde::Deserialize;
use url::Url;

use super::display::{authority, display_url};
use super::http::{HttpClient, HttpRequest, MAX_RESPONSE_BYTES};
use super::repository::{Document, Repository};
use super::retry::with_retries;
use super::{Error, Registries, RemoteRef, Result};

/// Base URL for searching Docker Hub.
const DOCKER_HUB_INDEX: &str = "https://index.docker.io/";

/// The manifest and config of an image in a registry.
#[derive(Clone, Debug)]
pub struct RemoteImage {
    /// The digest that the reference resolves to, which may be that of an index.
    pub digest: Digest,
    /// The manifest for the requested platform.
    pub manifest: Document,
    /// The image's config.
    pub config: Vec<u8>,
}

/// A repository in the search results.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub struct SearchResult {
    pub name: String,
    pub description: String,
    pub star_count: u64,
    /// Whether this is a Docker Official Image.
    pub is_official: bool,
}

impl Registries {
    /// Fetches the manifest and config of the image `remote` for `platform`, without storing them.
    pub async fn remote_image(&self, remote: &RemoteRef, platform: &Platform) -> Result<RemoteImage> {
        let name = remote.reference.clone().with_default_tag();
        let (repository, mut document) = self.find_manifest(&name, remote.credentials.as_ref()).await?;
        let digest = document.descriptor.digest;
        let mut depth = 0;
        while document.descriptor.is_index() && depth < NESTING_LIMIT {
            let index = Index::parse(&name.familiar(), &document.bytes)?;
            let chosen = index.pick(&name.familiar(), platform)?;
            document = repository.manifest(&chosen.digest.to_string()).await.map_err(|error| error.for_pull(&name))?;
            depth += 1;
        }

        let manifest = Manifest::parse(&name.familiar(), &document.bytes)?;
        let config = repository.document(&manifest.config).await.map_err(|error| error.for_pull(&name))?;
        Ok(RemoteImage { digest, manifest: document, config })
    }

    /// Returns the descriptor of the manifest or index of `remote`, and the platforms that the image supports.
    pub async fn describe(&self, remote: &RemoteRef) -> Result<(Descriptor, Vec<Platform>)> {
        let (repository, document) = self.find_manifest(&remote.reference, remote.credentials.as_ref()).await?;
        describe_document(&repository, &remote.reference, document).await
    }

    /// Searches the registry of `remote`, using the repository path in `remote` as the search term. Uses the registry's
    /// search API, or else its catalog.
    ///
    /// # Errors
    /// Fails if a request fails or the registry supports neither API.
    pub async fn search(&self, remote: &RemoteRef, limit: usize) -> Result<Vec<SearchResult>> {
        #[derive(Deserialize)]
        struct Results {
            results: Vec<SearchResult>,
        }
        let domain = remote.reference.domain();

        // Reference parsing adds `library/` to a single-word name, but that prefix is not part of the search term.
        let term = remote.reference.path();
        let term = if domain == DEFAULT_DOMAIN { term.strip_prefix("library/").unwrap_or(term) } else { term };
        let repository = self.repository_client(remote)?;
        let base = match domain {
            DEFAULT_DOMAIN => Url::parse(DOCKER_HUB_INDEX).map_err(|_| Error::Internal("looking for a registry"))?,
            _ => repository.base().await?,
        };
        let mut url = super::endpoint::join(&base, "v1/search")?;
        url.query_pairs_mut().append_pair("q", term).append_pair("n", &limit.to_string());

        let invalid = |_| Error::Protocol {
            host: authority(&base),
            reason: "the search response is not a list of repositories".into(),
        };
        if let Some(bytes) = self.get_optional(&url).await? {
            return Ok(serde_json::from_slice::<Results>(&bytes).map_err(invalid)?.results);
        }

        let Some(all) = repository.catalog().await? else {
            let reason = "the registry supports neither search nor listing its repositories".to_owned();
            return Err(Error::Protocol { host: authority(&base), reason });
        };
        let found = all.into_iter().filter(|name| name.contains(term)).take(limit);
        Ok(found.map(|name| SearchResult { name: format!("{domain}/{name}"), ..SearchResult::default() }).collect())
    }

    /// Fetches an optional API endpoint. Returns `None` if the registry does not support it.
    async fn get_optional(&self, url: &Url) -> Result<Option<Vec<u8>>> {
        let http = HttpClient::new(self.settings(), self.egress.clone());
        let insecure =
            super::endpoint::may_be_insecure(url, &http.settings().insecure) || http.detect_insecure(url).await;
        with_retries(|| async {
            let call = HttpRequest::new(Method::GET, url.clone(), insecure).header(ACCEPT, "application/json");
            let response = http.get(&call).await?;
            match response.status() {
                StatusCode::OK => http
                    .read(
                        url,
                        response.into_body(),
                        MAX_RESPONSE_BYTES,
                        &format!("the response from {}", display_url(url)),
                    )
                    .await
                    .map(Some),
                // Registries without a search API respond with various 4xx statuses.
                status if status.is_client_error() && status != StatusCode::TOO_MANY_REQUESTS => Ok(None),
                _ => Err(http.status_error("GET", url, response).await),
            }
        })
        .await
    }
}

pub(super) async fn describe_document(
    repository: &Repository,
    reference: &Reference,
    document: Document,
) -> Result<(Descriptor, Vec<Platform>)> {
    if document.descriptor.is_index() {
        return Ok((document.descriptor, platforms(&document.bytes)));
    }
    let name = reference.familiar();
    let manifest = Manifest::parse(&name, &document.bytes)?;
    let config = repository.document(&manifest.config).await.map_err(|error| error.for_pull(reference))?;
    // The config of an artifact has no platform.
    let config = ImageConfig::parse(&name, &config).ok();
    Ok((document.descriptor, config.iter().map(ImageConfig::platform).collect()))
}
