//! A client for one repository on one server: manifests, blobs, tags and uploads.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::FutureExt;
use http::header::{ACCEPT, CONTENT_LENGTH, CONTENT_RANGE, CONTENT_TYPE, LINK, LOCATION, RANGE, WWW_AUTHENTICATE};
use http::{HeaderMap, HeaderName, Method, Response, StatusCode};
use http_client::body::{Body, empty};
use hyper::body::Incoming;
#[cfg(feature = "store")]
use image::catalog::{ClusterTags, TagRecord, Writer};
#[cfg(feature = "store")]
use image::store::TagInfo;
use oci::Digest;
use oci::manifest::{
    DOCUMENT_LIMIT, Descriptor, MEDIA_DOCKER_LIST, MEDIA_DOCKER_MANIFEST, MEDIA_INDEX, MEDIA_MANIFEST,
    declared_media_type,
};
use oci::reference::{CLUSTER_DOMAIN, Reference};
use serde::Deserialize;
use tokio::sync::OnceCell;
use url::Url;

use super::auth::{Auth, challenges, read_anonymously};
use super::cache::ManifestCache;
use super::display::{authority, display_url};
use super::egress::is_listed;
use super::endpoint::{self, Endpoint, join, resource};
use super::http::{HttpClient, HttpRequest, MAX_RESPONSE_BYTES, RedirectedTo, retry_after, timeout_message};
use super::retry::{retry_up_to, with_retries};
use super::{Credentials, Error, Responder, Result, backoff, range};

/// The accepted manifest media types, newest format first.
const MANIFEST_TYPES: [&str; 4] = [MEDIA_MANIFEST, MEDIA_INDEX, MEDIA_DOCKER_MANIFEST, MEDIA_DOCKER_LIST];
/// The header that holds the digest of a manifest or blob.
pub const DIGEST_HEADER: HeaderName = HeaderName::from_static("docker-content-digest");
/// The query parameter that names the repository's upstream registry, as used by containerd mirrors.
pub const NAMESPACE_PARAM: &str = "ns";
/// The query parameter that names the platform needed from an index, or [`ALL_PLATFORMS`].
pub const PLATFORM_PARAM: &str = "platform";
/// The platform value that selects all platforms.
pub const ALL_PLATFORMS: &str = "all";
/// The query parameter with the digest of an image that another node should replicate.
pub const DIGEST_PARAM: &str = "digest";
/// The query parameter with the time at which a tag was set or removed, in seconds since the Unix epoch.
pub const SINCE_PARAM: &str = "since";
/// The query parameter that marks a replicated tag or removal as a deployer's.
pub const DEPLOYER_PARAM: &str = "deployer";
/// The query parameter that marks a replicated image as one that a stack brought.
pub const SERVICE_PARAM: &str = "service";
/// Timeout for another manager to replicate an image.
const REPLICATE_TIMEOUT: Duration = Duration::from_secs(1800);
/// Timeout for another manager to remove a tag.
const REMOVE_TIMEOUT: Duration = Duration::from_secs(30);
/// Node-to-node response header that marks an image as pulled from a registry. The tag may have moved in that registry
/// since the pull.
pub const PULLED_HEADER: HeaderName = HeaderName::from_static("orca-pulled");
/// Node-to-node response header that marks a tag as written by a deployer.
pub const DEPLOYER_HEADER: HeaderName = HeaderName::from_static("orca-deployer");
/// Node-to-node header with the time at which the image was tagged, in seconds since the Unix epoch.
pub const NAMED_AT_HEADER: HeaderName = HeaderName::from_static("orca-named-at");
/// Maximum number of names in a list of tags or repositories.
const MAX_LIST_ENTRIES: usize = 100_000;

/// A client for one repository, with its cached authorizations.
pub struct Repository {
    http: Arc<HttpClient>,
    endpoint: Endpoint,
    base: OnceCell<Url>,
    auth: Auth,
    /// The headers of the response to `/v2/`.
    ping: OnceCell<HeaderMap>,
    cache: Option<Arc<ManifestCache>>,
    /// Whether a registry has responded before, so that a failure to connect is probably temporary.
    was_reached: AtomicBool,
    reference: Reference,
    /// Whether the server is another node. Nodes hold images from all registries, so requests must name the registry.
    is_node: bool,
    /// Whether the server was unreachable or too slow, so that other sources should be preferred.
    is_unhealthy: AtomicBool,
}

/// A manifest or index with its descriptor.
#[derive(Clone, Debug)]
pub struct Document {
    /// The raw bytes, as received.
    pub bytes: Vec<u8>,
    pub descriptor: Descriptor,
}

impl Document {
    /// Creates a document with the media type that `bytes` declares.
    pub fn from_bytes(bytes: Vec<u8>) -> Document {
        let descriptor = Descriptor::new(&declared_media_type(&bytes), Digest::sha256(&bytes), bytes.len() as u64);
        Document { bytes, descriptor }
    }
}

/// The result of starting a blob upload.
pub enum Upload {
    /// The repository already has the blob.
    Mounted,
    /// The URL to upload the blob to.
    Started(Url),
}

/// The access to request for a repository.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    Pull,
    Push,
}

impl Repository {
    pub fn new(
        http: Arc<HttpClient>,
        endpoint: Endpoint,
        reference: Reference,
        credentials: Option<Credentials>,
    ) -> Repository {
        Repository {
            http,
            endpoint,
            base: OnceCell::new(),
            auth: Auth::new(credentials),
            ping: OnceCell::new(),
            cache: None,
            was_reached: AtomicBool::new(false),
            reference,
            is_node: false,
            is_unhealthy: AtomicBool::new(false),
        }
    }

    /// Makes the client download only the manifests that `cache` lacks.
    #[must_use]
    pub fn with_cache(self, cache: Option<Arc<ManifestCache>>) -> Repository {
        Repository { cache, ..self }
    }

    /// Creates a client for the repository on another node.
    pub fn for_node(http: Arc<HttpClient>, base: Url, reference: Reference) -> Repository {
        let endpoint = Endpoint { base, insecure: false, mirror: true };
        Repository { is_node: true, ..Repository::new(http, endpoint, reference, None) }
    }

    pub fn http(&self) -> &HttpClient {
        &self.http
    }

    pub fn is_mirror(&self) -> bool {
        self.endpoint.mirror && !self.is_node
    }

    /// Logs the failure of a mirror. Returns advice for the user if it failed because it gets no credentials.
    pub fn report_mirror_failure(&self, error: &Error) -> Option<String> {
        let mirror = self.host();
        let is_denied = matches!(error, Error::Status { status: 401 | 403, from: Responder::Registry, .. });
        let advice = (is_denied && !is_listed(&self.endpoint.base, &self.http.settings().trusted)).then(|| {
            format!("the mirror {mirror} denied access; the daemon's --trusted-registry sends it your docker.io login")
        });

        tracing::warn!(%mirror, image = %self.reference, %error, advice = advice.as_deref(), "request to mirror failed, trying the next endpoint");
        advice
    }

    /// Returns how often to try the transfer of a blob. A node gets fewer attempts, because other sources follow it.
    pub fn blob_attempts(&self) -> u32 {
        if self.is_node { backoff::MAX_ATTEMPTS } else { backoff::MAX_BLOB_ATTEMPTS }
    }

    /// Marks the server as unhealthy, so that other sources are used if there are any.
    pub fn mark_unhealthy(&self) {
        self.is_unhealthy.store(true, Ordering::Relaxed);
    }

    pub fn is_unhealthy(&self) -> bool {
        self.is_unhealthy.load(Ordering::Relaxed)
    }

    /// Returns the server's `host[:port]`, for messages.
    pub fn host(&self) -> String {
        authority(&self.endpoint.base)
    }

    /// Returns the server's socket address, or `None` if its URL has a host name.
    pub fn address(&self) -> Option<SocketAddr> {
        let base = &self.endpoint.base;
        Some(SocketAddr::new(endpoint::address(base)?, base.port_or_known_default()?))
    }

    fn scope(&self, access: Access) -> String {
        let actions = if access == Access::Push { "pull,push" } else { "pull" };
        format!("repository:{}:{actions}", self.reference.path())
    }

    /// Returns the registry's base URL.
    pub async fn base(&self) -> Result<Url> {
        self.base.get_or_try_init(|| base(&self.http, &self.endpoint)).await.cloned()
    }

    /// Returns the names of all repositories, or `None` if the registry does not list them.
    pub async fn catalog(&self) -> Result<Option<Vec<String>>> {
        let url = join(&self.base().await?, "v2/_catalog")?;
        match self.list_paginated(url, "registry:catalog:*", "list of repositories").await {
            Err(Error::Status { status: 400..=428 | 430..=499, .. }) => Ok(None),
            listed => listed.map(Some),
        }
    }

    async fn url(&self, rest: &str) -> Result<Url> {
        let mut url = resource(&self.base().await?, &self.reference, rest)?;
        if self.is_node {
            url.query_pairs_mut().append_pair(NAMESPACE_PARAM, self.reference.domain());
        }
        Ok(url)
    }

    /// Replicates a tag record to another manager. That manager fetches the image from any node that has it, or removes
    /// the tag if the record has no digest.
    #[cfg(feature = "store")]
    pub async fn replicate_tag(&self, tag: &str, record: &TagRecord) -> Result<()> {
        let mut url = self.url(&format!("manifests/{tag}")).await?;
        url.query_pairs_mut().append_pair(SINCE_PARAM, &record.since.to_string());
        if record.writer == Writer::Deployer {
            url.query_pairs_mut().append_pair(DEPLOYER_PARAM, "true");
        }
        if record.origin == image::catalog::Origin::Service {
            url.query_pairs_mut().append_pair(SERVICE_PARAM, "true");
        }

        let (method, name, timeout) = match record.digest {
            Some(digest) => {
                url.query_pairs_mut().append_pair(DIGEST_PARAM, &digest.to_string());
                (Method::PUT, "PUT", REPLICATE_TIMEOUT)
            }
            None => (Method::DELETE, "DELETE", REMOVE_TIMEOUT),
        };

        let call = HttpRequest::new(method, url.clone(), false).header(CONTENT_LENGTH, "0");
        let timed_out =
            |_| Error::Interrupted { host: self.host(), what: "the response".into(), reason: timeout_message(timeout) };
        let response = tokio::time::timeout(timeout, self.http.send(&call, empty())).await.map_err(timed_out)??;
        match response.status() {
            StatusCode::CREATED | StatusCode::ACCEPTED => Ok(()),
            _ => Err(self.http.status_error(name, &url, response).await),
        }
    }

    /// Fetches another manager's records for all tags of the cluster registry.
    #[cfg(feature = "store")]
    pub async fn cluster_tags(&self) -> Result<ClusterTags> {
        let mut url = join(&self.base().await?, "v2/_catalog")?;
        url.query_pairs_mut().append_pair(NAMESPACE_PARAM, CLUSTER_DOMAIN);
        let response = self.request(Method::GET, &url, "", &[]).await?;
        if response.status() != StatusCode::OK {
            return Err(self.http.status_error("GET", &url, response).await);
        }
        let bytes = self.http.read(&url, response.into_body(), MAX_RESPONSE_BYTES * 16, "the list of tags").await?;
        let protocol_error =
            |_| Error::Protocol { host: self.host(), reason: "the list of tags is malformed".to_owned() };
        serde_json::from_slice(&bytes).map_err(protocol_error)
    }

    /// Looks up a tag or digest on another node, without retries. An index is reported only if the node has its content
    /// for `platform`, which may be [`ALL_PLATFORMS`].
    #[cfg(feature = "store")]
    pub async fn lookup(&self, tag_or_digest: &str, platform: Option<&str>) -> Result<Option<TagInfo>> {
        let mut url = self.url(&format!("manifests/{tag_or_digest}")).await?;
        if let Some(platform) = platform {
            url.query_pairs_mut().append_pair(PLATFORM_PARAM, platform);
        }

        let response = self.request(Method::HEAD, &url, "", &[]).await?;
        let header = |name: &HeaderName| header_text(response.headers(), name);
        match response.status() {
            StatusCode::NOT_FOUND => Ok(None),
            StatusCode::OK => {
                let digest = header(&DIGEST_HEADER).and_then(|digest| digest.parse().ok());
                let digest = digest.ok_or_else(|| Error::Protocol {
                    host: self.host(),
                    reason: "the response has no digest".to_owned(),
                })?;
                let tagged_at = header(&NAMED_AT_HEADER).and_then(|at| at.parse().ok()).unwrap_or_default();
                let writer = if header(&DEPLOYER_HEADER).is_some() { Writer::Deployer } else { Writer::Admin };
                Ok(Some(TagInfo { digest, pulled: header(&PULLED_HEADER).is_some(), tagged_at, writer }))
            }
            _ => Err(self.http.status_error("HEAD", &url, response).await),
        }
    }

    /// Builds a request. Also returns whether `url` has the same origin as the registry. Requests to other origins
    /// carry no credentials.
    async fn build_request(&self, method: Method, url: &Url, scope: &str) -> Result<(HttpRequest, bool)> {
        let base = self.base().await?;
        let mut call = HttpRequest::new(method, url.clone(), self.endpoint.insecure);
        let is_same_origin = base.origin() == url.origin();
        match is_same_origin {
            true => call.authorization = self.auth.header(&self.http, scope).await?,
            false => {
                call.insecure = endpoint::may_be_insecure(url, &self.http.settings().insecure);
                call.public_only = self.http.check_redirect(&base, url, false).await?;
            }
        }
        Ok((call, is_same_origin))
    }

    /// Sends a request without a body.
    async fn request(
        &self,
        method: Method,
        url: &Url,
        scope: &str,
        headers: &[(HeaderName, String)],
    ) -> Result<Response<Incoming>> {
        // Boxing keeps the futures of all callers small.
        let sent = self.exchange(method, url, scope, headers, None).boxed().await;
        self.track_connection(sent)
    }

    /// Makes a failure to connect retryable once a registry has responded.
    fn track_connection(&self, sent: Result<Response<Incoming>>) -> Result<Response<Incoming>> {
        let was_reached = self.was_reached.fetch_or(sent.is_ok() && !self.is_node, Ordering::Relaxed);
        if was_reached { sent.map_err(Error::during_transfer) } else { sent }
    }

    /// Sends a request, and repeats it if the registry or the target of a redirect needs authentication.
    async fn exchange(
        &self,
        method: Method,
        url: &Url,
        scope: &str,
        headers: &[(HeaderName, String)],
        body: Option<&[u8]>,
    ) -> Result<Response<Incoming>> {
        let (mut call, is_same_origin) = self.build_request(method, url, scope).await?;
        call.headers = headers.to_vec();
        let mut response = self.send(&call, body).await?;
        if self.is_node || !is_same_origin {
            return Ok(response);
        }

        if response.status().is_client_error() && response.extensions().get::<RedirectedTo>().is_none() {
            let header = self.reauthorize(&call, response.status(), response.headers(), scope).await?;
            // Repeating a rejected password could lock the account.
            if header.is_some() && header != call.authorization {
                call.authorization = header;
                response = self.send(&call, body).await?;
            }
        }

        let is_challenge = response.status() == StatusCode::UNAUTHORIZED;
        let target = response.extensions().get::<RedirectedTo>().filter(|_| is_challenge).cloned();
        let Some(target) = target else { return Ok(response) };
        Ok(read_anonymously(&self.http, target, scope).await?.unwrap_or(response))
    }

    async fn send(&self, call: &HttpRequest, body: Option<&[u8]>) -> Result<Response<Incoming>> {
        match body {
            Some(body) => self.http.post(call, body.to_vec()).await,
            None => self.http.get(call).await,
        }
    }

    /// Returns an `Authorization` header with which a refused request may succeed.
    async fn reauthorize(
        &self,
        call: &HttpRequest,
        status: StatusCode,
        headers: &HeaderMap,
        scope: &str,
    ) -> Result<Option<String>> {
        if status == StatusCode::UNAUTHORIZED && !challenges(headers).is_empty() {
            return self.auth.authorize(&self.http, &call.url, headers, scope).await;
        }
        if call.authorization.is_some() {
            return Ok(None);
        }

        // dockerd reads the challenge only from `/v2/`, so some registries send it nowhere else (containerd#3291).
        let ping = HttpRequest::new(Method::GET, join(&self.base().await?, "v2/")?, call.insecure);
        let fetch = || async { self.http.get(&ping).await.map(|response| response.into_parts().0.headers) };
        let Ok(headers) = self.ping.get_or_try_init(fetch).await else { return Ok(None) };
        self.auth.authorize(&self.http, &ping.url, headers, scope).await
    }

    /// Returns a manifest or index by tag or digest. The registry is always asked, but a document that the node has is
    /// not downloaded again.
    pub async fn manifest(&self, name: &str) -> Result<Document> {
        let Some(cache) = &self.cache else { return self.download_manifest(name).await };
        if let Some(bytes) = self.cached_manifest(cache, name).await? {
            return Ok(Document::from_bytes(bytes));
        }

        let document = self.download_manifest(name).await?;
        cache.insert(&document.bytes);
        Ok(document)
    }

    /// Returns the cached document that the registry serves as `name`, according to a HEAD request.
    async fn cached_manifest(&self, cache: &ManifestCache, name: &str) -> Result<Option<Vec<u8>>> {
        let pinned = name.parse::<Digest>().ok();
        if let Some(digest) = pinned
            && cache.get(digest).await.is_none()
        {
            return Ok(None);
        }

        let url = self.url(&format!("manifests/{name}")).await?;
        let (head, _) = with_retries(|| self.request_manifest(Method::HEAD, &url)).await?.into_parts();
        if head.status != StatusCode::OK {
            // Some registries do not support HEAD, and only the response to GET has an error message.
            if let Some(wait) = retry_after(&head.headers).filter(|wait| *wait <= backoff::RETRY_AFTER_MAX) {
                tokio::time::sleep(wait).await;
            }
            return Ok(None);
        }

        let digest = pinned.or_else(|| header_text(&head.headers, &DIGEST_HEADER)?.parse().ok());
        let Some(digest) = digest else { return Ok(None) };
        Ok(cache.get(digest).await)
    }

    async fn request_manifest(&self, method: Method, url: &Url) -> Result<Response<Incoming>> {
        // Some registries do not split a list of types (containerd#5632).
        let accept = MANIFEST_TYPES.map(|media_type| (ACCEPT, media_type.to_owned()));
        self.request(method, url, &self.scope(Access::Pull), &accept).await
    }

    /// Downloads a manifest or index, and verifies its digest.
    async fn download_manifest(&self, name: &str) -> Result<Document> {
        let url = self.url(&format!("manifests/{name}")).await?;
        with_retries(|| async {
            let response = self.request_manifest(Method::GET, &url).await?;
            if response.status() != StatusCode::OK {
                return Err(self.http.status_error("GET", &url, response).await);
            }

            let claimed = header_text(response.headers(), &DIGEST_HEADER);
            let media_type = header_text(response.headers(), &CONTENT_TYPE);
            let bytes = self.http.read(&url, response.into_body(), DOCUMENT_LIMIT, "the manifest").await?;
            let digest = Digest::sha256(&bytes);

            // Verify both the requested digest and the digest that the registry reports.
            for expected in [Some(name), claimed.as_deref()].into_iter().flatten() {
                if let Ok(expected) = expected.parse::<Digest>()
                    && expected != digest
                {
                    let what = format!("manifest {name} from {}", self.host());
                    return Err(oci::Error::DigestMismatch { what, expected, actual: digest }.into());
                }
            }

            let media_type = media_type.as_deref().and_then(|text| text.split(';').next()).unwrap_or_default().trim();
            let descriptor = Descriptor::new(media_type, digest, bytes.len() as u64);
            Ok(Document { bytes, descriptor })
        })
        .await
    }

    /// Downloads a small blob into memory and verifies it.
    pub async fn document(&self, descriptor: &Descriptor) -> Result<Vec<u8>> {
        let url = self.url(&format!("blobs/{}", descriptor.digest)).await?;
        if descriptor.size > DOCUMENT_LIMIT {
            let what = format!("blob {}", descriptor.digest);
            return Err(oci::Error::TooLarge { what, actual: descriptor.size, limit: DOCUMENT_LIMIT }.into());
        }

        retry_up_to(self.blob_attempts(), || async {
            let response = self.request(Method::GET, &url, &self.scope(Access::Pull), &[]).await?;
            if response.status() != StatusCode::OK {
                return Err(self.http.status_error("GET", &url, response).await);
            }
            let bytes = self.http.read(&url, response.into_body(), descriptor.size, "the blob").await?;
            let digest = Digest::sha256(&bytes);
            let size = bytes.len() as u64;
            let what = format!("blob {} from {}", descriptor.digest, self.host());
            oci::verify(&what, &descriptor.digest, descriptor.size, &digest, size)?;
            Ok(bytes)
        })
        .await
    }

    /// Requests a blob from byte offset `offset` onwards. Returns the URL and the response.
    pub async fn blob(&self, digest: &Digest, offset: u64) -> Result<(Url, Response<Incoming>)> {
        self.blob_range(digest, range::resume_header(offset)).await
    }

    /// Requests a blob with an optional `Range` header. Returns the URL and the response.
    pub async fn blob_range(&self, digest: &Digest, range: Option<String>) -> Result<(Url, Response<Incoming>)> {
        let url = self.url(&format!("blobs/{digest}")).await?;
        let headers: Vec<_> = range.into_iter().map(|value| (RANGE, value)).collect();
        let response = self.request(Method::GET, &url, &self.scope(Access::Pull), &headers).await;
        let response = response.map_err(Error::during_transfer)?;
        match response.status() {
            StatusCode::OK | StatusCode::PARTIAL_CONTENT => Ok((url, response)),
            _ => Err(self.http.status_error("GET", &url, response).await),
        }
    }

    /// Returns all tags, in the registry's order.
    pub async fn tags(&self) -> Result<Vec<String>> {
        let url = self.url("tags/list").await?;
        self.list_paginated(url, &self.scope(Access::Pull), "list of tags").await
    }

    /// Fetches all pages of a paginated list of names.
    async fn list_paginated(&self, mut url: Url, scope: &str, what: &str) -> Result<Vec<String>> {
        #[derive(Deserialize)]
        struct Page {
            #[serde(alias = "repositories")]
            tags: Option<Vec<String>>,
        }

        let protocol_error = |reason: String| Error::Protocol { host: self.host(), reason };
        let mut names = Vec::new();
        loop {
            let (page, next) = with_retries(|| async {
                let response = self.request(Method::GET, &url, scope, &[]).await?;
                if response.status() != StatusCode::OK {
                    return Err(self.http.status_error("GET", &url, response).await);
                }
                let next = header_text(response.headers(), &LINK);
                let bytes =
                    self.http.read(&url, response.into_body(), MAX_RESPONSE_BYTES * 8, &format!("the {what}")).await?;
                let page = serde_json::from_slice::<Page>(&bytes)
                    .map_err(|_| protocol_error(format!("the {what} is not valid JSON")))?;
                Ok((page, next))
            })
            .await?;

            let before = names.len();
            names.extend(page.tags.unwrap_or_default());
            let Some(next) = next.as_deref().and_then(next_page) else { return Ok(names) };
            if names.len() == before || names.len() > MAX_LIST_ENTRIES {
                return Err(protocol_error(format!("the pagination of the {what} does not end")));
            }

            let next = endpoint::redirect(&url, next, self.endpoint.insecure).ok().filter(|next| next.same_origin);
            url = next.ok_or_else(|| protocol_error(format!("the next page of the {what} is on another host")))?.url;
        }
    }

    /// Returns whether the repository has the blob.
    pub async fn has_blob(&self, digest: &Digest) -> Result<bool> {
        let url = self.url(&format!("blobs/{digest}")).await?;
        retry_up_to(self.blob_attempts(), || async {
            let response = self.request(Method::HEAD, &url, &self.scope(Access::Push), &[]).await?;
            match response.status() {
                StatusCode::OK => Ok(true),
                // An account may be able to push but not read, and a blob store may sign its URLs only for GET.
                StatusCode::NOT_FOUND | StatusCode::FORBIDDEN | StatusCode::METHOD_NOT_ALLOWED => Ok(false),
                _ => Err(self.http.status_error("HEAD", &url, response).await),
            }
        })
        .await
    }

    /// Starts an upload, or mounts the blob from the repository `from` on the same registry.
    pub async fn start_upload(&self, digest: &Digest, from: Option<&str>) -> Result<Upload> {
        let mut url = self.url("blobs/uploads/").await?;
        let mut scope = self.scope(Access::Push);
        if let Some(from) = from {
            url.query_pairs_mut().append_pair("mount", &digest.to_string()).append_pair("from", from);
            scope = format!("{scope} repository:{from}:pull");
        }

        // An upload follows a failed mount.
        let attempts = if from.is_some() { 1 } else { self.blob_attempts() };
        retry_up_to(attempts, || async {
            let response = self.request(Method::POST, &url, &scope, &[(CONTENT_LENGTH, "0".to_owned())]).await?;
            match response.status() {
                StatusCode::CREATED => Ok(Upload::Mounted),
                StatusCode::ACCEPTED => Ok(Upload::Started(self.location(&url, response.headers())?)),
                _ => Err(self.http.status_error("POST", &url, response).await),
            }
        })
        .await
    }

    fn location(&self, url: &Url, headers: &HeaderMap) -> Result<Url> {
        let location = header_text(headers, &LOCATION).ok_or_else(|| Error::Protocol {
            host: self.host(),
            reason: "the upload response has no Location header".into(),
        })?;
        let next = endpoint::redirect(url, &location, self.endpoint.insecure);
        Ok(next.map_err(|reason| Error::Redirect { url: display_url(url), reason })?.url)
    }

    /// Cancels an upload. Errors are ignored, because registries that do not support cancellation expire uploads
    /// automatically.
    pub async fn cancel_upload(&self, upload_url: &Url) {
        let _ = self.request(Method::DELETE, upload_url, &self.scope(Access::Push), &[]).await;
    }

    /// Returns the URL and offset at which to resume an upload of `size` bytes, or `None` if a new upload must be
    /// started.
    pub async fn upload_status(&self, upload_url: &Url, size: u64) -> Option<(Url, u64)> {
        let response = self.request(Method::GET, upload_url, &self.scope(Access::Push), &[]).await.ok()?;
        if response.status() != StatusCode::NO_CONTENT {
            return None;
        }
        let offset = range::uploaded_bytes(header_text(response.headers(), &RANGE)?.as_str(), size)?;
        let url = self.location(upload_url, response.headers()).ok()?;
        (url.origin() == upload_url.origin()).then_some((url, offset))
    }

    /// Uploads a blob from byte `offset` onwards to the upload URL `to`. The caller is responsible for the timeout.
    pub async fn put_blob(&self, to: &Url, blob: &Descriptor, offset: u64, body: Body) -> Result<()> {
        let mut url = to.clone();
        url.query_pairs_mut().append_pair("digest", &blob.digest.to_string());
        let built = self.build_request(Method::PUT, &url, &self.scope(Access::Push)).await;
        let (mut call, _) = built.map_err(Error::during_transfer)?;
        call = call
            .header(CONTENT_TYPE, "application/octet-stream")
            .header(CONTENT_LENGTH, (blob.size - offset).to_string());
        if offset > 0 {
            call = call.header(CONTENT_RANGE, format!("{offset}-{}", blob.size - 1));
        }

        let response = self.track_connection(self.http.send(&call, body).await)?;
        match response.status() {
            status if status.is_success() => Ok(()),
            _ => Err(self.http.status_error("PUT", &url, response).await),
        }
    }

    /// Uploads a manifest under a tag or digest.
    pub async fn put_manifest(&self, name: &str, document: &Document) -> Result<()> {
        let url = self.url(&format!("manifests/{name}")).await?;
        let scope = self.scope(Access::Push);
        let headers = [(CONTENT_TYPE, document.descriptor.media_type.clone())];
        with_retries(|| async {
            let put = self.exchange(Method::PUT, &url, &scope, &headers, Some(document.bytes.as_slice()));
            let response = self.track_connection(put.boxed().await)?;
            match response.status() {
                status if status.is_success() => Ok(()),
                _ => Err(self.http.status_error("PUT", &url, response).await),
            }
        })
        .await
    }
}

/// Determines the base URL of a server. For an insecure registry, tries HTTPS first and falls back to HTTP.
pub(super) async fn base(http: &HttpClient, endpoint: &Endpoint) -> Result<Url> {
    let base = endpoint.base.clone();
    if base.scheme() == "http" || !(endpoint.insecure || http.detect_insecure(&base).await) {
        return Ok(base);
    }

    let call = |base: &Url| Ok::<_, Error>(HttpRequest::new(Method::GET, join(base, "v2/")?, true));
    let error = match http.get(&call(&base)?).await {
        Ok(_) => return Ok(base),
        Err(error @ (Error::PlainHttp { .. } | Error::Connect { .. } | Error::Interrupted { .. })) => error,
        Err(error) => return Err(error),
    };

    let mut plain = base;
    // If the URL has no explicit port, changing the scheme also changes the port.
    let set = plain.set_scheme("http");
    match http.get(&call(&plain)?).await {
        Ok(_) if set.is_ok() => Ok(plain),
        Err(forbidden @ Error::Forbidden { .. }) => Err(forbidden),
        // The server speaks plain HTTP, which is allowed, so the failure of HTTPS explains nothing.
        Err(failure) if matches!(error, Error::PlainHttp { .. }) => Err(failure),
        _ => Err(error),
    }
}

/// Verifies `credentials` with the registry. Returns an identity token to store instead of the password, if the
/// registry issued one.
pub async fn login(http: &HttpClient, endpoint: &Endpoint, credentials: Credentials) -> Result<Option<String>> {
    let base = with_retries(|| base(http, endpoint)).await?;
    let url = join(&base, "v2/")?;
    let challenge = |message: String| Error::Login { registry: url.to_string(), message };
    let mut call = HttpRequest::new(Method::GET, url.clone(), endpoint.insecure);
    let response = with_retries(|| http.get(&call)).await?;

    if response.status() == StatusCode::OK {
        // The registry does not require authentication.
        return Ok(None);
    }

    if response.status() != StatusCode::UNAUTHORIZED || !response.headers().contains_key(WWW_AUTHENTICATE) {
        return Err(http.status_error("GET", &url, response).await);
    }

    let auth = Auth::new(Some(credentials));
    let entry = match auth.authenticate(http, &url, response.headers(), "", true).await {
        Err(Error::Status { status: status @ (401 | 403), message, .. }) => {
            return Err(challenge(format!("{status}: {message}")));
        }
        entry => entry?,
    };

    let entry =
        entry.ok_or_else(|| challenge("the registry requires an unsupported authentication scheme".to_owned()))?;
    call.authorization = Some(entry.header);
    let response = with_retries(|| http.get(&call)).await?;
    match response.status() {
        StatusCode::OK => Ok(entry.identity_token),
        StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN => {
            let status = response.status();
            match http.status_error("GET", &url, response).await {
                Error::Status { message, .. } => Err(challenge(format!("{status}: {message}"))),
                error => Err(error),
            }
        }
        _ => Err(http.status_error("GET", &url, response).await),
    }
}

fn header_text(headers: &HeaderMap, name: &HeaderName) -> Option<String> {
    headers.get(name)?.to_str().ok().map(str::to_owned)
}

/// Returns the target of `Link: <...>; rel="next"` (RFC 8288).
fn next_page(value: &str) -> Option<&str> {
    value.split(',').find_map(|link| {
        let (target, parameters) = link.trim().strip_prefix('<')?.split_once('>')?;
        parameters.contains("next").then_some(target)
    })
}

#[cfg(test)]
mod tests {
    use http_client::Proxies;

    use super::*;
    use crate::client::Settings;
    use crate::client::http::PRIVATE_REDIRECT;

    #[tokio::test]
    async fn public_registry_cannot_redirect_to_private_address() {
        let settings = Settings {
            mirrors: Vec::new(),
            insecure: Vec::new(),
            for_deployers: Vec::new(),
            trusted: Vec::new(),
            certificates: Vec::new(),
            timeout: Duration::from_secs(1),
            proxies: Proxies::default(),
        };

        let client = Arc::new(HttpClient::new(Arc::new(settings), Default::default()));
        let base = Url::parse("https://192.0.2.1/").unwrap();
        let endpoint = Endpoint { base: base.clone(), insecure: false, mirror: false };
        let repository = Repository::new(Arc::clone(&client), endpoint, "192.0.2.1/a:1".parse().unwrap(), None);
        let is_rejected = |error| matches!(error, Some(Error::Redirect { reason: PRIVATE_REDIRECT, .. }));
        let realm = "Bearer realm=\"https://169.254.169.254/token\"".parse().unwrap();
        let headers = HeaderMap::from_iter([(WWW_AUTHENTICATE, realm)]);
        assert!(is_rejected(repository.auth.authorize(&client, &base, &headers, "").await.err()), "token realm");

        let upload_url = Url::parse("https://10.0.0.1/upload").unwrap();
        let blob = Descriptor::new("", Digest::sha256(b""), 0);
        assert!(is_rejected(repository.put_blob(&upload_url, &blob, 0, empty()).await.err()), "upload location");
    }
}
