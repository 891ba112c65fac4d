//! Middleware in front of a manager's gRPC services. It authenticates and authorizes each request, and forwards
//! leader-only requests to the leader together with the original caller's identity.

mod in_flight;
mod leader_channel;
mod leader_contact;
pub(crate) mod quorum;
mod user_limits;
mod users;

use std::convert::Infallible;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use api::identity::peer;
use api::listener::Caller as Connected;
use api::remote::ClientConfig;
use api::scope;
use api::tls::CertificateDer;
use http::{HeaderMap, HeaderName, HeaderValue, Request, Response};
use http_body_util::{BodyExt, BodyStream, Full, LengthLimitError, Limited, StreamBody};
use model::NodeRole;
use model::access::Scope;
use parking_lot::Mutex;
use tokio::sync::watch;
use tonic::body::Body;
use tonic::service::Routes;
use tonic::{Code, Status};
use tower_service::Service;

use self::in_flight::InFlight;
use self::leader_contact::LeaderContact;
use self::user_limits::UserLimits;
use crate::error::status::to_status;
use crate::leader::node_proxy::{self, NodeProxy};
use crate::raft::Leadership;
use crate::raft::store::{Store, id_source};
use crate::users::authz::{self, Caller, Denial};

/// Header in which a forwarding manager passes the actor's name for the audit log.
const ACTOR_HEADER: HeaderName = HeaderName::from_static("orca-by");
/// Maximum length of an actor name, in characters.
const MAX_ACTOR_LEN: usize = 200;
/// Header in which a forwarding manager passes the request ID.
const REQUEST_ID_HEADER: HeaderName = HeaderName::from_static("orca-request");
/// Header in which a forwarding manager passes the original caller's certificate in base64, or [`NO_CERTIFICATE`] if
/// there is none.
const ON_BEHALF_HEADER: HeaderName = HeaderName::from_static("orca-on-behalf-of");
const NO_CERTIFICATE: &str = "-";
/// The error message for nodes that call a demoted manager.
const DEMOTED: &str = "this node is no longer a manager: try another manager";
/// The error message for a request whose first attempt had no response, and whose retries were refused.
const OVERLOADED_AFTER_FAILURE: &str =
    "the request was interrupted and the managers are overloaded; check whether the change was applied before retrying";

/// How long a request waits for a leader to be elected.
const LEADER_TIMEOUT: Duration = Duration::from_secs(10);
/// How long to wait for a leader change before retrying the request on a leader that did not respond.
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// The caller's name for the audit log. The daemon that accepts a command adds it as a request extension.
#[derive(Debug, Clone)]
pub struct Actor(pub String);

/// An idempotency key that identifies a request across retries and leader changes.
#[derive(Debug, Clone, Copy)]
pub struct RequestId(pub u64);

/// The size of a unary request's body in bytes.
#[derive(Debug, Clone, Copy)]
pub(crate) struct RequestBytes(pub usize);

/// Wraps a manager's gRPC services with authentication, authorization and forwarding to the leader.
#[derive(Clone)]
pub struct AuthProxyLayer {
    inner: Routes,
    shared: Arc<ProxyState>,
}

struct ProxyState {
    store: Arc<Store>,
    node_proxy: Arc<NodeProxy>,
    leader_contact: LeaderContact,
    in_flight: InFlight,
    user_limits: UserLimits,
    /// A time up to which the local state is known to include every committed revocation.
    users_current_at: tokio::sync::Mutex<Option<Instant>>,
    /// The TLS configuration for calling other managers, or `None` before `swarm init`.
    tls: watch::Receiver<Option<Arc<ClientConfig>>>,
    /// The cached connection to the leader, with the leader's address.
    leader: Mutex<Option<leader_channel::LeaderChannel>>,
}

impl AuthProxyLayer {
    /// Wraps the services in `inner`.
    pub(crate) fn new(
        inner: Routes,
        store: Arc<Store>,
        node_proxy: Arc<NodeProxy>,
        tls: watch::Receiver<Option<Arc<ClientConfig>>>,
    ) -> Self {
        let (leader_contact, in_flight, users_current_at, leader) = Default::default();
        Self {
            inner,
            shared: Arc::new(ProxyState {
                store,
                node_proxy,
                leader_contact,
                in_flight,
                user_limits: UserLimits::default(),
                users_current_at,
                tls,
                leader,
            }),
        }
    }
}

type ResponseFuture = Pin<Box<dyn Future<Output = Result<Response<Body>, Infallible>> + Send>>;

impl Service<Request<Body>> for AuthProxyLayer {
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = ResponseFuture;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<Body>) -> ResponseFuture {
        let layer = self.clone();
        Box::pin(async move { Ok(layer.serve(request).await.unwrap_or_else(|status| status.into_http())) })
    }
}

/// The source of a request: a local socket, or the network with an optional client certificate.
enum Origin {
    Local,
    Network(Option<CertificateDer<'static>>),
}

impl Origin {
    /// Returns the role in the certificate. The node's current role may differ.
    fn role(&self) -> Option<NodeRole> {
        let Self::Network(Some(certificate)) = self else { return None };
        peer(certificate).map(|peer| peer.role)
    }
}

impl AuthProxyLayer {
    async fn serve(mut self, mut request: Request<Body>) -> Result<Response<Body>, Status> {
        let path = request.uri().path().to_owned();
        let direct = match request.extensions().get::<Connected>() {
            None => Origin::Local,
            Some(connected) => Origin::Network(connected.certificate.clone()),
        };
        let direct_caller = self.identify(&direct, &path)?;
        let (origin, caller) = match take_forwarded_origin(request.headers_mut())? {
            None => (direct, direct_caller),
            // Only managers may act on behalf of another caller.
            Some(origin) if matches!(direct_caller, Caller::Node { role: NodeRole::Manager, .. }) => {
                let caller = self.identify(&origin, &path)?;
                (origin, caller)
            }
            // The forwarding manager may not know yet that it was demoted. The original caller is not at fault, so
            // return a retryable error.
            Some(_) if direct.role() == Some(NodeRole::Manager) => return Err(Status::unavailable(DEMOTED)),
            Some(_) => {
                return Err(Status::permission_denied("only managers can forward requests on behalf of other callers"));
            }
        };

        accept_forwarding_headers(&mut request, matches!(direct_caller, Caller::Node { role: NodeRole::Manager, .. }));
        if let Some(node) = request.headers().get(node_proxy::NODE_HEADER) {
            authz::check_node_proxy(&path, caller)?;
            let node = node.to_str().ok().and_then(|node| node.parse().ok());
            let node = node.ok_or_else(|| Status::invalid_argument("invalid target node ID"))?;
            return match self.leader(&origin).await? {
                None => {
                    let reply = self.shared.node_proxy.call(node, request).await?;
                    Ok(self.close_when_unauthorized(reply, &origin, &path, authz::check_node_proxy))
                }
                Some(leader) => self.forward_dedicated(&leader, add_forwarding_headers(request, &origin)?).await,
            };
        }

        authz::check(&path, caller)?;
        request.extensions_mut().insert(caller);
        if !authz::requires_leader(&path) {
            let request = request.map(|body| self.authorize_each_frame(body, &origin, path));
            return serve_locally(&mut self.inner, request).await;
        }

        let permit = self.shared.in_flight.acquire(caller, &path)?;
        if authz::is_client_streaming(&path) {
            let response = match self.leader(&origin).await? {
                None => serve_locally(&mut self.inner, request).await,
                Some(leader) if authz::needs_dedicated_connection(&path) => {
                    self.forward_dedicated(&leader, add_forwarding_headers(request, &origin)?).await
                }
                Some(leader) => self.forward_stream(leader, add_forwarding_headers(request, &origin)?).await,
            }?;
            return Ok(match permit.filter(|_| authz::counts_until_closed(&path)) {
                Some(permit) => response.map(|body| node_proxy::until(body, permit.hold())),
                None => response,
            });
        }

        let reply = match self.serve_via_leader(request, &origin, authz::request_max(caller)).await {
            Err(status) if status.code() == Code::Unavailable && caller == Caller::Local => {
                let Some(tls) = self.shared.tls.borrow().clone() else { return Err(status) };
                return Err(quorum::diagnose(&self.shared.store, tls).await.unwrap_or(status));
            }
            reply => reply?,
        };

        Ok(if authz::is_long_lived(&path) {
            self.close_when_unauthorized(reply, &origin, &path, authz::check)
        } else {
            reply
        })
    }

    /// Wraps a request stream so that every frame is authorized again. A removed manager therefore cannot keep using an
    /// open stream.
    fn authorize_each_frame(&self, body: Body, origin: &Origin, path: String) -> Body {
        let Origin::Network(Some(certificate)) = origin else { return body };
        let Some(peer) = peer(certificate) else { return body };
        let store = Arc::downgrade(&self.shared.store);
        let leader_contact = self.shared.leader_contact.clone();
        let check = move |frame| {
            let store = store.upgrade().ok_or_else(|| Status::unavailable("this manager has stopped"))?;
            let allowed = leader_contact.identify(&store, &peer, &path).and_then(|caller| authz::check(&path, caller));
            allowed.map_err(Status::from).and(frame)
        };
        Body::new(StreamBody::new(futures::StreamExt::map(BodyStream::new(body), check)))
    }

    /// Ends a response stream as soon as its caller no longer passes `check`, because it was removed or demoted.
    fn close_when_unauthorized(
        &self,
        reply: Response<Body>,
        origin: &Origin,
        path: &str,
        check: fn(&str, Caller) -> Result<(), Denial>,
    ) -> Response<Body> {
        let Origin::Network(Some(certificate)) = origin else { return reply };
        let Some(peer) = peer(certificate) else { return reply };
        let store = self.shared.store.clone();
        let path = path.to_owned();
        let removed = async move {
            let mut changes = store.watch();
            loop {
                let caller = authz::identify(&store.snapshot(), &peer, &path);
                if let Err(reason) = caller.and_then(|caller| check(&path, caller)) {
                    return Status::from(reason);
                }
                if changes.changed().await.is_err() {
                    // The manager is stopping, which ends the response anyway.
                    std::future::pending::<()>().await;
                }
            }
        };
        reply.map(|inner| node_proxy::until(inner, removed))
    }

    /// Sends a request to the leader, and retries on the next leader if leadership changes. The request ID lets the
    /// next leader detect a request that was already applied.
    async fn serve_via_leader(
        &mut self,
        request: Request<Body>,
        origin: &Origin,
        max_bytes: usize,
    ) -> Result<Response<Body>, Status> {
        let (mut parts, body) = request.into_parts();
        if parts.extensions.get::<RequestId>().is_none() {
            let drawn = id_source().map_err(|error| to_status(&error))?;
            parts.extensions.insert(RequestId(drawn.position() as u64));
        }

        let body = Limited::new(body, max_bytes).collect().await;
        let failed = |error: Box<dyn std::error::Error + Send + Sync>| match error.is::<LengthLimitError>() {
            true => Status::resource_exhausted(format!("the request is larger than the limit of {max_bytes} bytes")),
            false => Status::cancelled(format!("failed to read the request body: {error}")),
        };
        let body = body.map_err(failed)?.to_bytes();
        parts.extensions.insert(RequestBytes(body.len()));

        let deadline = Instant::now() + LEADER_TIMEOUT;
        let mut is_retry = false;
        loop {
            let request = Request::from_parts(parts.clone(), Body::new(Full::new(body.clone())));
            let store = &self.shared.store;
            let is_here = authz::only_proposes(parts.uri.path()) && store.is_leader() && store.raft().is_confirmed();
            let leader = if is_here { None } else { self.leader(origin).await? };
            let mut leadership = self.shared.store.leadership();
            let leader_changed = |now: &Leadership| match (&leader, now) {
                (None, now) => !matches!(now, Leadership::Leader { .. }),
                (leader, Leadership::Follower { leader: now }) => leader != now,
                _ => true,
            };

            let failure = tokio::select! {
                reply = self.call_leader(leader.as_deref(), request, origin) => match reply {
                    // The earlier attempt may still commit. A retry by the client would have a new request ID.
                    Ok(reply) if is_retry && api::overload::is_refused(&reply) => {
                        if Instant::now() > deadline {
                            return Err(Status::unavailable(OVERLOADED_AFTER_FAILURE));
                        }
                        None
                    }
                    Ok(reply) => return Ok(reply),
                    Err(failure) => Some(failure),
                },
                _ = leadership.wait_for(leader_changed) => {
                    Some(LeaderUnavailable::new(leader.as_deref(), "the leader changed".into()))
                }
            };

            if let Some(failure) = failure {
                self.clear_leader_channel();
                if Instant::now() > deadline {
                    return Err(failure.into_status());
                }
            }

            is_retry = true;
            let _ = tokio::time::timeout(RETRY_DELAY, leadership.wait_for(leader_changed)).await;
        }
    }

    /// Sends the request to `leader`, or serves it locally if `leader` is `None`.
    async fn call_leader(
        &mut self,
        leader: Option<&str>,
        request: Request<Body>,
        origin: &Origin,
    ) -> Result<Response<Body>, LeaderUnavailable> {
        let failure = |status: Status| LeaderUnavailable::new(leader, status.message().to_owned());
        if let Some(leader) = leader {
            return self.forward(leader, add_forwarding_headers(request, origin).map_err(failure)?).await;
        }
        let reply = self.shared.user_limits.serve(&mut self.inner, request).await.map_err(failure)?;
        match Status::from_header_map(reply.headers()) {
            // This manager wrongly believed that it was the leader. That is temporary, so the request can be retried.
            Some(status) if status.code() == Code::Unavailable => Err(failure(status)),
            _ => Ok(reply),
        }
    }

    fn identify(&self, origin: &Origin, path: &str) -> Result<Caller, Status> {
        match origin {
            Origin::Local => Ok(Caller::Local),
            Origin::Network(None) => Ok(Caller::Anonymous),
            Origin::Network(Some(certificate)) => {
                let peer = peer(certificate);
                let peer =
                    peer.ok_or_else(|| Status::unauthenticated("the certificate does not identify a cluster node"))?;
                let ProxyState { store, leader_contact, .. } = &*self.shared;
                if authz::requires_leader(path) && store.snapshot().cluster.is_none() {
                    return Err(Status::unavailable("this manager is not up to date yet: try another one"));
                }

                leader_contact.identify(store, &peer, path).map_err(|denial| {
                    let state = store.snapshot();
                    match denial {
                        Denial::Removed { node } if state.cluster.iter().any(|it| it.removed.contains_key(&node)) => {
                            api::removal::with_notice(denial.into(), node)
                        }
                        // Without a record of the removal, the node may just have joined.
                        Denial::Removed { node } if authz::requires_leader(path) && !store.is_leader() => {
                            Status::unavailable(format!("this manager does not know node {node} yet: try another one"))
                        }
                        denial => denial.into(),
                    }
                })
            }
        }
    }

    /// Returns the leader's address, or `None` if this manager is the leader.
    ///
    /// If this manager was demoted, it can no longer forward requests from the network. It fails them with
    /// `UNAVAILABLE`, so that the caller tries another manager.
    async fn leader(&self, origin: &Origin) -> Result<Option<String>, Status> {
        let leader = tokio::time::timeout(LEADER_TIMEOUT, self.find_leader()).await.unwrap_or_else(|_| {
            Err(Status::unavailable(
                "the cluster has no leader: more than half of the managers must be running and able to reach each other (check their daemon logs)",
            ))
        })?;

        let store = &self.shared.store;
        let is_demoted =
            || store.snapshot().nodes.get(&store.node()).is_some_and(|it| it.spec.role == NodeRole::Worker);
        if leader.is_some() && matches!(origin, Origin::Network(_)) && is_demoted() {
            return Err(Status::unavailable(DEMOTED));
        }
        Ok(leader)
    }

    /// Waits until a leader is known and returns its address, or `None` if this manager is the leader. This manager
    /// first confirms its own leadership with a quorum, because a partitioned leader still believes that it leads and
    /// has a stale state.
    async fn find_leader(&self) -> Result<Option<String>, Status> {
        let mut leadership = self.shared.store.leadership();
        loop {
            let known = leadership.wait_for(|now| !matches!(now, Leadership::Follower { leader: None })).await;
            let known = known.map(|known| known.clone());
            match known {
                Ok(Leadership::Leader { .. }) if self.shared.store.raft().confirm_leadership().await => {
                    return Ok(None);
                }
                Ok(Leadership::Leader { .. }) => tokio::time::sleep(RETRY_DELAY).await,
                Ok(Leadership::Follower { leader }) => return Ok(leader),
                Ok(Leadership::Stopped { reason }) => {
                    return Err(Status::unavailable(format!("this manager has stopped: {reason}")));
                }
                Err(_) => return Err(Status::unavailable("this manager has stopped")),
            }
        }
    }

    async fn forward(&self, leader: &str, request: Request<Body>) -> Result<Response<Body>, LeaderUnavailable> {
        let failure = |reason: String| LeaderUnavailable::new(Some(leader), reason);
        // A few unread watches would fill the window of the shared connection, which also carries agents' sessions.
        let may_stall = request.extensions().get::<Scope>().is_some() && authz::streams_response(request.uri().path());
        let channel = if may_stall { self.connect(leader).await } else { self.channel(leader).await };
        let mut channel = channel.map_err(|status| failure(status.message().to_owned()))?;
        std::future::poll_fn(|cx| channel.poll_ready(cx)).await.map_err(|error| failure(api::root_cause(&error)))?;
        let reply = channel.call(request).await.map_err(|error| failure(api::root_cause(&error)))?;
        // The target is no longer the leader, or is not the leader yet.
        match Status::from_header_map(reply.headers()) {
            Some(status) if status.code() == Code::Unavailable => Err(failure(status.message().to_owned())),
            None if may_stall => Ok(reply.map(|body| {
                node_proxy::until(body, async move {
                    let _open = channel;
                    std::future::pending().await
                })
            })),
            _ => Ok(reply),
        }
    }

    /// Forwards a request over a dedicated connection, so that a slow reader does not block other streams.
    async fn forward_dedicated(&self, leader: &str, request: Request<Body>) -> Result<Response<Body>, Status> {
        let failure = |reason: String| LeaderUnavailable::new(Some(leader), reason).into_status();
        let mut channel = self.connect(leader).await?;
        std::future::poll_fn(|cx| channel.poll_ready(cx)).await.map_err(|error| failure(api::root_cause(&error)))?;
        let reply = channel.call(request).await.map_err(|error| failure(api::root_cause(&error)))?;
        Ok(node_proxy::wrap_leader_response(reply, leader, channel))
    }
}

/// A failed attempt to have the leader serve a request. `leader` is `None` if this manager was the leader.
struct LeaderUnavailable {
    leader: Option<String>,
    reason: String,
}

impl LeaderUnavailable {
    fn new(leader: Option<&str>, reason: String) -> Self {
        Self { leader: leader.map(str::to_owned), reason }
    }

    fn into_status(self) -> Status {
        Status::unavailable(match self {
            Self { leader: Some(leader), reason } => {
                format!(
                    "the leader ({leader}) did not respond: {reason}; check whether the change was applied before retrying"
                )
            }
            Self { leader: None, reason } => reason,
        })
    }
}

async fn serve_locally(services: &mut Routes, request: Request<Body>) -> Result<Response<Body>, Status> {
    services.call(request).await.map_err(|error| match error {})
}

/// Adds the headers that carry the actor, the request ID and the original caller's certificate to the leader.
fn add_forwarding_headers(mut request: Request<Body>, origin: &Origin) -> Result<Request<Body>, Status> {
    scope::add_header(&mut request)?;
    if let Some(Actor(actor)) = request.extensions().get()
        && let Ok(actor) = HeaderValue::from_bytes(actor.as_bytes())
    {
        request.headers_mut().insert(ACTOR_HEADER, actor);
    }

    if let Some(RequestId(request_id)) = request.extensions().get::<RequestId>().copied() {
        request.headers_mut().insert(REQUEST_ID_HEADER, request_id.into());
    }

    let value = match origin {
        Origin::Local => return Ok(request),
        Origin::Network(None) => HeaderValue::from_static(NO_CERTIFICATE),
        Origin::Network(Some(certificate)) => HeaderValue::from_str(&api::identity::to_base64(certificate))
            .map_err(|error| Status::internal(error.to_string()))?,
    };

    request.headers_mut().insert(ON_BEHALF_HEADER, value);
    Ok(request)
}

/// Moves the actor and request ID headers into request extensions. Discards the headers unless the sender is a manager.
fn accept_forwarding_headers(request: &mut Request<Body>, is_manager: bool) {
    scope::accept_header(request, is_manager);
    let actor = request.headers_mut().remove(ACTOR_HEADER);
    let request_id = request.headers_mut().remove(REQUEST_ID_HEADER);
    if let Some(actor) = actor.filter(|_| is_manager) {
        request
            .extensions_mut()
            .insert(Actor(String::from_utf8_lossy(actor.as_bytes()).chars().take(MAX_ACTOR_LEN).collect()));
    }

    let request_id = request_id.and_then(|request_id| request_id.to_str().ok()?.parse().ok());
    if let Some(request_id) = request_id.filter(|_| is_manager) {
        request.extensions_mut().insert(RequestId(request_id));
    }
}

/// Returns whether the request was forwarded by another manager, which can retry it on the next leader.
pub fn is_forwarded(headers: &HeaderMap) -> bool {
    headers.contains_key(ACTOR_HEADER) || headers.contains_key(REQUEST_ID_HEADER)
}

fn take_forwarded_origin(headers: &mut HeaderMap) -> Result<Option<Origin>, Status> {
    let Some(value) = headers.remove(ON_BEHALF_HEADER) else { return Ok(None) };
    let bad = || Status::invalid_argument("cannot parse the forwarded client certificate");
    let text = value.to_str().map_err(|_| bad())?;
    if text == NO_CERTIFICATE {
        return Ok(Some(Origin::Network(None)));
    }
    let certificate = api::identity::from_base64(text).ok_or_else(bad)?;
    Ok(Some(Origin::Network(Some(certificate))))
}

#[cfg(test)]
mod tests;
