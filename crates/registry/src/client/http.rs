//! The HTTP client for registries: HTTP/1.1 over TCP or TLS, with timeouts and response size limits.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use http::header::{AUTHORIZATION, LOCATION, PROXY_AUTHORIZATION, RETRY_AFTER, USER_AGENT, WWW_AUTHENTICATE};
use http::{HeaderMap, HeaderName, Method, Request, Response, StatusCode};
use http_body_util::BodyExt;
use http_client::Proxies;
use http_client::body::{Body, empty, full};
use http_client::connector::{CONNECT_TIMEOUT, Connector, PooledClient, TunnelDialer};
use http_client::dns::{DnsResolver, is_private};
use http_client::error_chain::{error_chain, find_cause};
use http_client::guard::{Refusal, is_metadata};
use hyper::body::{Bytes, Frame, Incoming};
use parking_lot::Mutex;
use url::Url;

use super::display::{authority, display_url};
use super::egress::{Egress, is_listed};
use super::endpoint::redirect;
use super::peer_selection::MinimumRate;
use super::throughput::RateMeter;
use super::{Error, Responder, Result, Settings, backoff, endpoint, error_body, tls};

/// Timeout for connecting to another node of the cluster.
const NODE_CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a node may be silent. A response timeout would not do, because a node may take minutes to copy an image.
const NODE_SILENCE_TIMEOUT: Duration = Duration::from_secs(20);
/// Maximum number of redirects to follow.
const MAX_REDIRECTS: usize = 8;
/// Maximum size of an error, token or tag list response, in bytes.
pub const MAX_RESPONSE_BYTES: u64 = 1 << 20;

/// The error message for a redirect from a public server to a private address.
pub const PRIVATE_REDIRECT: &str = "a public server may not redirect to a private address; to allow this, add that server's HOST[:PORT] to the daemon's --trusted-registry, or to ORCA_TRUSTED_REGISTRIES for commands that contact it themselves";

/// The HTTP client for one pull, push or login. It reuses connections between requests.
pub struct HttpClient {
    settings: Arc<Settings>,
    egress: Egress,
    resolver: DnsResolver,
    /// Clients keyed by origin, whether the host may be insecure, and whether only public addresses are allowed.
    clients: Mutex<HashMap<(String, bool, bool), PooledClient>>,
    /// The transport to a cluster node, or `None` if this client talks to registries.
    node: Option<NodeTransport>,
    meter: Option<RateMeter>,
}

/// The transport to another node of the cluster.
enum NodeTransport {
    /// A direct connection to the node's port, with the TLS config for that node.
    Direct(Arc<rustls::ClientConfig>),
    /// A tunnel through other nodes.
    Tunnel(TunnelDialer),
}

/// A response extension that is set only if a redirect led away from the request's origin.
#[derive(Clone)]
pub struct RedirectedTo {
    /// The last request, which has no credentials.
    pub call: HttpRequest,
    /// The headers of the response, including its challenge.
    pub headers: HeaderMap,
}

/// An HTTP request that can be resent. It does not implement `Debug`, because it holds credentials.
#[derive(Clone)]
pub struct HttpRequest {
    pub method: Method,
    pub url: Url,
    pub headers: Vec<(HeaderName, String)>,
    pub authorization: Option<String>,
    /// Whether the host may be used without verified TLS.
    pub insecure: bool,
    /// Whether the request may only go to a public address. Set when a public server directed the client to this URL.
    pub public_only: bool,
}

impl HttpRequest {
    /// Creates a request without headers.
    pub fn new(method: Method, url: Url, insecure: bool) -> HttpRequest {
        HttpRequest { method, url, headers: Vec::new(), authorization: None, insecure, public_only: false }
    }

    /// Adds a header.
    #[must_use]
    pub fn header(mut self, name: HeaderName, value: impl Into<String>) -> HttpRequest {
        self.headers.push((name, value.into()));
        self
    }

    fn request(&self, body: Body) -> Result<Request<Body>> {
        let mut request = Request::builder().method(self.method.clone()).uri(self.url.as_str());
        request = request.header(USER_AGENT, concat!("orca/", env!("CARGO_PKG_VERSION")));
        for (name, value) in &self.headers {
            request = request.header(name, value);
        }

        if let Some(authorization) = &self.authorization {
            let mut value = http::HeaderValue::from_str(authorization).map_err(|_| Error::InvalidSetting {
                text: "credentials".into(),
                reason: "contain a control character",
            })?;
            value.set_sensitive(true);
            request = request.header(AUTHORIZATION, value);
        }

        request.body(body).map_err(|_| Error::InvalidSetting {
            text: display_url(&self.url),
            reason: "cannot build an HTTP request for this URL",
        })
    }
}

impl HttpClient {
    pub fn new(settings: Arc<Settings>, egress: Egress) -> HttpClient {
        HttpClient {
            settings,
            egress,
            resolver: DnsResolver::default(),
            clients: Mutex::default(),
            node: None,
            meter: None,
        }
    }

    /// Creates a client for the cluster node that `config` authenticates. It does not use proxies.
    pub fn for_node(settings: Arc<Settings>, config: Arc<rustls::ClientConfig>) -> HttpClient {
        HttpClient { node: Some(NodeTransport::Direct(config)), ..HttpClient::new(settings, Egress::default()) }
    }

    /// Creates a client for the node that `dialer` connects to.
    pub fn via_tunnel(settings: Arc<Settings>, dialer: TunnelDialer) -> HttpClient {
        HttpClient { node: Some(NodeTransport::Tunnel(dialer)), ..HttpClient::new(settings, Egress::default()) }
    }

    /// Creates a client for the token service that the target of a redirect names. The target does not inherit the
    /// servers that the registry may use for a deployer.
    pub fn for_redirect_target(&self, target: &Url) -> HttpClient {
        let target = endpoint::Endpoint { base: target.clone(), insecure: false, mirror: false };
        HttpClient::new(Arc::clone(&self.settings), self.egress.for_registry(&target, &self.egress.allowed))
    }

    /// Makes all requests fail with [`Error::TooSlow`] once the download rate has stayed below `minimum` for too long.
    #[must_use]
    pub fn with_minimum_rate(self, minimum: Option<MinimumRate>) -> HttpClient {
        HttpClient { meter: minimum.map(RateMeter::new), ..self }
    }

    /// Returns whether the download rate has stayed below the minimum for too long.
    pub fn is_too_slow(&self) -> bool {
        self.meter.as_ref().is_some_and(RateMeter::is_exhausted)
    }

    async fn metered<T>(&self, url: &Url, work: impl Future<Output = T>, bytes: impl FnOnce(&T) -> usize) -> Result<T> {
        match &self.meter {
            Some(meter) => meter.measure(work, bytes).await.ok_or_else(|| Error::TooSlow { host: authority(url) }),
            None => Ok(work.await),
        }
    }

    pub fn settings(&self) -> &Settings {
        &self.settings
    }

    /// Sends a request without a body and follows redirects.
    ///
    /// Once a redirect leaves the origin of `call`, no `Authorization` is sent and `WWW-Authenticate` is removed from
    /// the response, so no caller can mistake a third party's challenge for the registry's (containerd CVE-2020-15157).
    /// If the server is a cluster node, its redirects and challenges are ignored, because a hostile worker could use
    /// them to make this node send requests.
    pub async fn get(&self, call: &HttpRequest) -> Result<Response<Incoming>> {
        let mut call = call.clone();
        let mut left_origin = false;
        for _ in 0..MAX_REDIRECTS {
            let mut response = self.with_timeout(&call, self.send(&call, empty())).await?;
            if self.node.is_some() {
                for name in [WWW_AUTHENTICATE, RETRY_AFTER] {
                    response.headers_mut().remove(name);
                }
                return Ok(response);
            }

            if left_origin {
                let target = RedirectedTo { call: call.clone(), headers: response.headers().clone() };
                response.headers_mut().remove(WWW_AUTHENTICATE);
                response.extensions_mut().insert(target);
            }

            let location = response.headers().get(LOCATION).and_then(|value| value.to_str().ok());
            let Some(location) = location.filter(|_| response.status().is_redirection()) else { return Ok(response) };
            let next = redirect(&call.url, location, call.insecure);
            let next = next.map_err(|reason| Error::Redirect { url: display_url(&call.url), reason })?;
            if !next.same_origin {
                call.public_only = self.check_redirect(&call.url, &next.url, call.public_only).await?;
                (call.authorization, left_origin) = (None, true);
                call.insecure = endpoint::may_be_insecure(&next.url, &self.settings.insecure);
            }
            call.url = next.url;
        }
        Err(Error::Redirect { url: display_url(&call.url), reason: "too many redirects" })
    }

    /// Validates the URL `to`, which the server `from` supplied as a redirect, token realm or upload location. A public
    /// server must not direct the client to a private address, because services there may trust this machine. No server
    /// may direct it to a cloud metadata address. A trusted registry does not count as public.
    ///
    /// Returns whether later requests are restricted to public addresses. Pass the previous result as `public`: once
    /// set, the restriction remains.
    ///
    /// # Errors
    /// Fails if `to` has a forbidden address. A host name is checked again for each connection.
    pub async fn check_redirect(&self, from: &Url, to: &Url, public: bool) -> Result<bool> {
        let public = public || (!is_listed(from, &self.settings.trusted) && self.is_public(from).await);
        let is_resolved_here = endpoint::address(to).is_some() || !self.settings.proxies.applies_to(to);
        if public && is_resolved_here && !self.is_public(to).await {
            return Err(Error::Redirect { url: display_url(from), reason: PRIVATE_REDIRECT });
        }

        match endpoint::address(to) {
            Some(address) if is_metadata(address) => {
                Err(Error::Forbidden { host: authority(to), reason: Refusal::Metadata })
            }
            _ => Ok(public),
        }
    }

    /// Sends a request with a small body.
    pub async fn post(&self, call: &HttpRequest, body: impl Into<Bytes>) -> Result<Response<Incoming>> {
        self.with_timeout(call, self.send(call, full(body))).await
    }

    /// Sends a request without a response timeout. The caller must apply one.
    pub async fn send(&self, call: &HttpRequest, body: Body) -> Result<Response<Incoming>> {
        let client = self.client(call)?;
        let mut request = call.request(body)?;
        let proxies = self.node.is_none().then_some(&self.settings.proxies);
        if let Some(value) = proxies.and_then(|proxies| proxies.authorization(request.uri())) {
            request.headers_mut().insert(PROXY_AUTHORIZATION, value);
        }
        client.request(request).await.map_err(|error| classify_error(&call.url, &error))
    }

    async fn with_timeout<T>(&self, call: &HttpRequest, work: impl Future<Output = Result<T>>) -> Result<T> {
        let timeout = self.settings.timeout.max(CONNECT_TIMEOUT);
        let work = tokio::time::timeout(timeout, Box::pin(work));
        self.metered(&call.url, work, |_| 0).await?.unwrap_or_else(|_| {
            let host = authority(&call.url);
            let what = format!("the response to {} {}", call.method, call.url.path());
            Err(Error::Interrupted { host, what, reason: timeout_message(timeout) })
        })
    }

    /// Returns whether a server has no private address, as far as local DNS can determine.
    async fn is_public(&self, url: &Url) -> bool {
        if let Some(address) = endpoint::address(url) {
            return !is_private(address);
        }
        let found = self.resolver.clone().resolve(url.host_str().unwrap_or_default().to_owned()).await;
        // Behind a proxy, the name may not resolve locally.
        found.map_or(true, |mut addresses| !addresses.any(|address| is_private(address.ip())))
    }

    /// Returns whether the name of a registry resolves into an insecure range. If so, this client does not verify that
    /// host from now on. A proxy resolves names itself, so a name behind one never matches.
    pub async fn detect_insecure(&self, registry: &Url) -> bool {
        let Some(host) = registry.domain().filter(|_| self.node.is_none()) else { return false };
        let is_proxied = ["http", "https"].into_iter().any(|scheme| {
            Url::parse(&format!("{scheme}://{}", authority(registry)))
                .is_ok_and(|url| self.settings.proxies.applies_to(&url))
        });

        if !is_proxied {
            let ranges: Vec<_> = self.settings.insecure.iter().filter_map(endpoint::InsecureRegistry::range).collect();
            self.resolver.mark_if_insecure(host, &ranges).await;
        }
        self.has_insecure_address(registry)
    }

    fn has_insecure_address(&self, url: &Url) -> bool {
        url.domain().is_some_and(|host| self.resolver.is_insecure(host)) && !self.settings.proxies.applies_to(url)
    }

    fn client(&self, call: &HttpRequest) -> Result<PooledClient> {
        let host = authority(&call.url);
        let insecure = call.insecure || self.has_insecure_address(&call.url);
        let key = (call.url.origin().ascii_serialization(), insecure, call.public_only);
        let mut clients = self.clients.lock();
        if let Some(client) = clients.get(&key) {
            return Ok(client.clone());
        }

        let public = call.public_only && !self.settings.proxies.applies_to(&call.url);
        let (config, proxies, timeout) = match &self.node {
            Some(NodeTransport::Direct(config)) => {
                (rustls::ClientConfig::clone(config), Proxies::default(), NODE_CONNECT_TIMEOUT)
            }
            // Connections through a tunnel do not use TLS.
            Some(NodeTransport::Tunnel(_)) => (tls::config(&host, true, &[])?, Proxies::default(), CONNECT_TIMEOUT),
            None => {
                let config = tls::config(&host, insecure, &self.settings.certificates)?;
                (config, self.settings.proxies.clone(), CONNECT_TIMEOUT)
            }
        };

        let guard = self.node.is_none().then(|| self.egress.guard(&call.url, insecure));
        if guard.as_ref().is_some_and(|guard| guard.is_confined) && config.client_auth_cert_resolver.has_certs() {
            return Err(Error::Forbidden { host, reason: Refusal::ClientCertificate });
        }

        let connector = Connector::new(self.resolver.with_public_only(public), proxies, timeout, config);
        let dialer = if let Some(NodeTransport::Tunnel(dialer)) = &self.node { Some(Arc::clone(dialer)) } else { None };
        let silence_timeout = self.node.is_some().then_some(NODE_SILENCE_TIMEOUT);
        let client = Connector { guard, dialer, silence_timeout, ..connector }.into_client();
        clients.insert(key, client.clone());
        Ok(client)
    }

    /// Returns the next chunk of a body, or `None` at its end. Fails if no data arrives within the timeout.
    pub async fn chunk(&self, url: &Url, body: &mut Incoming) -> Result<Option<Bytes>> {
        let interrupted =
            |reason: String| Error::Interrupted { host: authority(url), what: "the response".to_owned(), reason };
        loop {
            let next = tokio::time::timeout(self.settings.timeout, body.frame());
            let bytes = |next: &Result<Option<hyper::Result<Frame<Bytes>>>, _>| match next {
                Ok(Some(Ok(frame))) => frame.data_ref().map_or(0, Bytes::len),
                _ => 0,
            };

            match self.metered(url, next, bytes).await? {
                Err(_) => return Err(interrupted(timeout_message(self.settings.timeout))),
                Ok(None) => return Ok(None),
                Ok(Some(Err(error))) => return Err(interrupted(error_chain(&error))),
                // Trailers are not needed.
                Ok(Some(Ok(frame))) => match frame.into_data() {
                    Ok(data) => return Ok(Some(data)),
                    Err(_) => continue,
                },
            }
        }
    }

    /// Reads a whole body. Fails if it is larger than `limit` bytes.
    pub async fn read(&self, url: &Url, mut body: Incoming, limit: u64, what: &str) -> Result<Vec<u8>> {
        let mut bytes = Vec::new();
        while let Some(chunk) = self.chunk(url, &mut body).await? {
            let actual = bytes.len() as u64 + chunk.len() as u64;
            if actual > limit {
                return Err(oci::Error::TooLarge { what: what.to_owned(), actual, limit }.into());
            }
            bytes.extend_from_slice(&chunk);
        }
        Ok(bytes)
    }

    /// Converts a response with an unexpected status into an error.
    pub async fn status_error(&self, method: &'static str, url: &Url, response: Response<Incoming>) -> Error {
        let status = response.status().as_u16();
        if response.status() == StatusCode::UNAUTHORIZED
            && let Some(RedirectedTo { call, .. }) = response.extensions().get()
        {
            return Error::ForeignChallenge { host: authority(url), target: authority(&call.url) };
        }

        let quota = response.headers().get("ratelimit-remaining").filter(|_| status == 429);
        let window = quota.and_then(|value| backoff::exhausted_quota(value.to_str().ok()?));
        let retry_after = retry_after(response.headers()).or(window);
        let target = response.extensions().get::<RedirectedTo>().map(|it| authority(&it.call.url));
        let is_registry = self.node.is_some() || speaks_registry_api(response.headers());

        // Report the status even if the error body cannot be read.
        let body =
            self.read(url, response.into_body(), MAX_RESPONSE_BYTES, "the error response").await.unwrap_or_default();
        let (from, message) = match (target, status) {
            // Some registries redirect all requests, also for images that do not exist.
            (Some(_), 404) if url.path().contains("/manifests/") => (Responder::Registry, error_body::codes(&body)),
            (Some(target), _) => {
                let what = format!("the response is from {target}, to which the request was redirected");
                (Responder::Intermediary, intermediary_message(what, status, &body))
            }
            (None, 403) if !is_registry && !error_body::is_from_registry(&body) => {
                let what = format!("the response for {} is not from a registry", authority(url));
                (Responder::Intermediary, intermediary_message(what, status, &body))
            }
            (None, _) => (Responder::Registry, error_body::message(&body)),
        };
        Error::Status { method, url: display_url(url), status, message, retry_after, from }
    }
}

/// Returns whether the headers of an error are those of a registry. The response to a HEAD request has nothing else.
fn speaks_registry_api(headers: &HeaderMap) -> bool {
    let content_type = headers.get(http::header::CONTENT_TYPE).and_then(|value| value.to_str().ok());
    content_type.is_some_and(|it| it.contains("json"))
        || headers.contains_key(WWW_AUTHENTICATE)
        || headers.contains_key("docker-distribution-api-version")
}

fn intermediary_message(what: String, status: u16, body: &[u8]) -> String {
    let codes = error_body::codes(body);
    let what = if codes.is_empty() { what } else { format!("{what} ({codes})") };
    match status {
        403 | 407 | 451 => format!("{what}; if a firewall or proxy filters this node's traffic, allow that host"),
        _ => what,
    }
}

/// Returns the delay that a response requests.
pub fn retry_after(headers: &HeaderMap) -> Option<Duration> {
    let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap_or_default();
    backoff::retry_after(headers.get(RETRY_AFTER)?.to_str().ok()?, i64::try_from(now.as_secs()).unwrap_or(i64::MAX))
}

pub fn timeout_message(timeout: Duration) -> String {
    format!("no data received for {} s", timeout.as_secs_f64())
}

/// Classifies a failed request as a forbidden address, an untrusted certificate, missing TLS, a connection failure or
/// an interrupted response.
fn classify_error(url: &Url, error: &hyper_util::client::legacy::Error) -> Error {
    let host = authority(url);
    if let Some(reason) = find_cause::<Refusal>(error) {
        return Error::Forbidden { host, reason: *reason };
    }

    match find_cause::<rustls::Error>(error) {
        Some(rustls::Error::InvalidCertificate(_)) => Error::Certificate { host, reason: error_chain(error) },
        Some(rustls::Error::InvalidMessage(_)) => Error::PlainHttp { host },
        // In TLS 1.3, a server rejects a client certificate only after the connection is established.
        Some(rustls::Error::AlertReceived(_)) => Error::Connect { host, reason: error_chain(error) },
        _ if error.is_connect() => Error::Connect { host, reason: error_chain(error) },
        _ => Error::Interrupted { host, what: format!("the response to {}", url.path()), reason: error_chain(error) },
    }
}
