//! Middleware in front of a manager's gRPC services. It authenticates and authorizes each request, and forwards
//! leader-only requests to the leader together with the original caller's identity.

mod contact;
mod in_flight;

use std::convert::Infallible;
use std::future::Future;
use std::pin::Pin;
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use api::identity::peer;
use api::listener::Caller as Connected;
use api::remote::ClientConfig;
use api::tls::CertificateDer;
use http::{HeaderMap, HeaderName, HeaderValue, Request, Response};
use http_body_util::{BodyExt, BodyStream, Full, LengthLimitError, Limited, StreamBody};
use model::NodeRole;
use tokio::sync::watch;
use tonic::body::Body;
use tonic::service::Routes;
use tonic::transport::Channel;
use tonic::{Code, Status};
use tower_service::Service;

use self::contact::Contact;
use self::in_flight::InFlight;
use crate::access::{self, Caller};
use crate::control::to_status;
use crate::raft::Leadership;
use crate::reach::{self, Reach};
use crate::store::{Store, id_source};

/// Header in which a forwarding manager passes the actor's name for the audit log.
const BY: HeaderName = HeaderName::from_static("orca-by");
/// Maximum length of an actor name, in characters.
const BY_MAX: usize = 200;
/// Header in which a forwarding manager passes the request ID.
const NUMBER: HeaderName = HeaderName::from_static("orca-request");
/// Header in which a forwarding manager passes the original caller's certificate in base64, or [`NOBODY`] if there is
/// none.
const ON_BEHALF: HeaderName = HeaderName::from_static("orca-on-behalf-of");
const NOBODY: &str = "-";
/// The error message for nodes that call a demoted manager.
const DEMOTED: &str = "this node is no longer a manager: try another manager";

/// How long a request waits for a leader to be elected.
const ELECTION: Duration = Duration::from_secs(10);
/// How long to wait for a new leader before retrying one that did not respond.
const RETRY: Duration = Duration::from_millis(100);
/// Timeout for connecting to the leader.
const CONNECT: Duration = Duration::from_secs(2);

/// The caller's name for the audit log. The daemon that accepts a command adds it as a request extension.
#[derive(Debug, Clone)]
pub struct By(pub String);

/// An idempotency key that identifies a request across retries and leader changes.
#[derive(Debug, Clone, Copy)]
pub struct Number(pub u64);

/// Wraps a manager's gRPC services with authentication, authorization and forwarding to the leader.
#[derive(Clone)]
pub struct Gate {
    inner: Routes,
    shared: Arc<Shared>,
}

struct Shared {
    store: Arc<Store>,
    reach: Arc<Reach>,
    contact: Contact,
    in_flight: InFlight,
    /// The TLS configuration for calling other managers, or `None` before `swarm init`.
    tls: watch::Receiver<Option<Arc<ClientConfig>>>,
    /// The cached connection to the leader, with the leader's address.
    leader: Mutex<Option<(String, Channel)>>,
}

impl Gate {
    /// Wraps the services in `inner`.
    pub(crate) fn new(
        inner: Routes,
        store: Arc<Store>,
        reach: Arc<Reach>,
        tls: watch::Receiver<Option<Arc<ClientConfig>>>,
    ) -> Self {
        let (contact, in_flight, leader) = Default::default();
        Self { inner, shared: Arc::new(Shared { store, reach, contact, in_flight, tls, leader }) }
    }
}

type Answer = Pin<Box<dyn Future<Output = Result<Response<Body>, Infallible>> + Send>>;

impl Service<Request<Body>> for Gate {
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = Answer;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<Body>) -> Answer {
        let gate = self.clone();
        Box::pin(async move { Ok(gate.serve(request).await.unwrap_or_else(|status| status.into_http())) })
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

impl Gate {
    async fn serve(mut self, mut request: Request<Body>) -> Result<Response<Body>, Status> {
        let path = request.uri().path().to_owned();
        let direct = match request.extensions().get::<Connected>() {
            None => Origin::Local,
            Some(connected) => Origin::Network(connected.certificate.clone()),
        };
        let asks = self.identify(&direct, &path)?;
        let (origin, caller) = match on_behalf(request.headers_mut())? {
            None => (direct, asks),
            // Only managers may act on behalf of another caller.
            Some(origin) if matches!(asks, Caller::Node { role: NodeRole::Manager, .. }) => {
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
        heed(&mut request, matches!(asks, Caller::Node { role: NodeRole::Manager, .. }));
        if let Some(node) = request.headers().get(reach::NODE) {
            access::check_reach(&path, caller).map_err(Status::permission_denied)?;
            let node = node.to_str().ok().and_then(|node| node.parse().ok());
            let node = node.ok_or_else(|| Status::invalid_argument("invalid target node ID"))?;
            return match self.leader(&origin).await? {
                None => {
                    let answer = self.shared.reach.call(node, request).await?;
                    Ok(self.while_known(answer, &origin, &path, access::check_reach))
                }
                Some(leader) => self.pass_on_apart(&leader, mark(request, &origin)?).await,
            };
        }
        access::check(&path, caller).map_err(Status::permission_denied)?;
        request.extensions_mut().insert(caller);
        if !access::is_the_leaders(&path) {
            let request = request.map(|body| self.while_allowed(body, &origin, path));
            return answer(&mut self.inner, request).await;
        }
        let permit = self.shared.in_flight.acquire(caller, &path)?;
        if access::is_a_stream(&path) {
            let response = match self.leader(&origin).await? {
                None => answer(&mut self.inner, request).await,
                Some(leader) if access::is_apart(&path) => self.pass_on_apart(&leader, mark(request, &origin)?).await,
                Some(leader) => self.pass_on(&leader, mark(request, &origin)?).await.map_err(Lost::into_status),
            }?;
            return Ok(match permit.filter(|_| access::counts_until_closed(&path)) {
                Some(permit) => response.map(|body| reach::until(body, permit.hold())),
                None => response,
            });
        }
        let answer = self.serve_by_leader(request, &origin, access::request_max(&path, caller)).await?;
        Ok(if access::goes_on(&path) { self.while_known(answer, &origin, &path, access::check) } else { answer })
    }

    /// Wraps a request stream so that every frame is authorized again. A removed manager therefore cannot keep using an
    /// open stream.
    fn while_allowed(&self, body: Body, origin: &Origin, path: String) -> Body {
        let Origin::Network(Some(certificate)) = origin else { return body };
        let Some(peer) = peer(certificate) else { return body };
        let (store, contact) = (Arc::downgrade(&self.shared.store), self.shared.contact.clone());
        let check = move |frame| {
            let store = store.upgrade().ok_or_else(|| Status::unavailable("this manager has stopped"))?;
            let allowed = contact.identify(&store, &peer, &path).and_then(|caller| access::check(&path, caller));
            allowed.map_err(Status::permission_denied).and(frame)
        };
        Body::new(StreamBody::new(futures::StreamExt::map(BodyStream::new(body), check)))
    }

    /// Ends a response stream as soon as its caller no longer passes `check`, because it was removed or demoted.
    fn while_known(
        &self,
        answer: Response<Body>,
        origin: &Origin,
        path: &str,
        check: fn(&str, Caller) -> Result<(), String>,
    ) -> Response<Body> {
        let Origin::Network(Some(certificate)) = origin else { return answer };
        let Some(peer) = peer(certificate) else { return answer };
        let (store, path) = (self.shared.store.clone(), path.to_owned());
        let removed = async move {
            let mut changes = store.watch();
            loop {
                let caller = access::identify(&store.snapshot(), &peer, &path);
                if let Err(reason) = caller.and_then(|caller| check(&path, caller)) {
                    return Status::permission_denied(reason);
                }
                if changes.changed().await.is_err() {
                    // The manager is stopping, which ends the response anyway.
                    std::future::pending::<()>().await;
                }
            }
        };
        answer.map(|inner| reach::until(inner, removed))
    }

    /// Sends a request to the leader, and retries on the next leader if leadership changes. The request ID lets the
    /// next leader detect a request that was already applied.
    async fn serve_by_leader(
        &mut self,
        request: Request<Body>,
        origin: &Origin,
        longest: usize,
    ) -> Result<Response<Body>, Status> {
        let (mut parts, body) = request.into_parts();
        if parts.extensions.get::<Number>().is_none() {
            let drawn = id_source().map_err(|error| to_status(&error))?;
            parts.extensions.insert(Number(drawn.position() as u64));
        }
        let body = Limited::new(body, longest).collect().await;
        let failed = |error: Box<dyn std::error::Error + Send + Sync>| match error.is::<LengthLimitError>() {
            true => Status::resource_exhausted(format!("the request is larger than the limit of {longest} bytes")),
            false => Status::cancelled(format!("failed to read the request body: {error}")),
        };
        let body = body.map_err(failed)?.to_bytes();
        if parts.uri.path() == access::IMPORT {
            crate::import::check_encoded(&body).map_err(Status::invalid_argument)?;
        }
        let deadline = Instant::now() + ELECTION;
        loop {
            let request = Request::from_parts(parts.clone(), Body::new(Full::new(body.clone())));
            let store = &self.shared.store;
            let is_here = access::only_proposes(parts.uri.path()) && store.leads() && store.raft().is_confirmed();
            let leader = if is_here { None } else { self.leader(origin).await? };
            let mut leadership = self.shared.store.leadership();
            let other = |now: &Leadership| match (&leader, now) {
                (None, now) => !matches!(now, Leadership::Leads { .. }),
                (leader, Leadership::Follows { leader: now }) => leader != now,
                _ => true,
            };
            let lost = tokio::select! {
                answer = self.ask(leader.as_deref(), request, origin) => match answer {
                    Ok(answer) => return Ok(answer),
                    Err(lost) => lost,
                },
                _ = leadership.wait_for(other) => Lost::new(leader.as_deref(), "the leader changed".into()),
            };
            self.forget();
            if Instant::now() > deadline {
                return Err(lost.into_status());
            }
            let _ = tokio::time::timeout(RETRY, leadership.wait_for(other)).await;
        }
    }

    /// Sends the request to `leader`, or serves it locally if `leader` is `None`.
    async fn ask(
        &mut self,
        leader: Option<&str>,
        request: Request<Body>,
        origin: &Origin,
    ) -> Result<Response<Body>, Lost> {
        let lost = |status: Status| Lost::new(leader, status.message().to_owned());
        if let Some(leader) = leader {
            return self.pass_on(leader, mark(request, origin).map_err(lost)?).await;
        }
        let answer = answer(&mut self.inner, request).await.map_err(lost)?;
        match Status::from_header_map(answer.headers()) {
            // This manager wrongly believed that it was the leader. That is temporary, so the request can be retried.
            Some(status) if status.code() == Code::Unavailable => Err(lost(status)),
            _ => Ok(answer),
        }
    }

    fn identify(&self, origin: &Origin, path: &str) -> Result<Caller, Status> {
        match origin {
            Origin::Local => Ok(Caller::Local),
            Origin::Network(None) => Ok(Caller::Stranger),
            Origin::Network(Some(certificate)) => {
                let peer = peer(certificate);
                let peer =
                    peer.ok_or_else(|| Status::unauthenticated("the certificate does not identify a cluster node"))?;
                let Shared { store, contact, .. } = &*self.shared;
                if access::is_the_leaders(path) && store.snapshot().cluster.is_none() {
                    return Err(Status::unavailable("this manager is not up to date yet: try another one"));
                }
                contact.identify(store, &peer, path).map_err(Status::permission_denied)
            }
        }
    }

    /// Returns the leader's address, or `None` if this manager is the leader. A demoted manager cannot forward requests
    /// for other nodes, so it rejects them immediately and they try another manager.
    async fn leader(&self, origin: &Origin) -> Result<Option<String>, Status> {
        let leader = tokio::time::timeout(ELECTION, self.find_leader()).await.unwrap_or_else(|_| {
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

    /// Waits for a leader. If this manager is the leader, confirms that with a quorum first, because a partitioned
    /// leader still believes that it leads and has a stale state.
    async fn find_leader(&self) -> Result<Option<String>, Status> {
        let mut leadership = self.shared.store.leadership();
        loop {
            let known = leadership.wait_for(|now| !matches!(now, Leadership::Follows { leader: None })).await;
            let known = known.map(|known| known.clone());
            match known {
                Ok(Leadership::Leads { .. }) if self.shared.store.raft().confirm().await => return Ok(None),
                Ok(Leadership::Leads { .. }) => tokio::time::sleep(RETRY).await,
                Ok(Leadership::Follows { leader }) => return Ok(leader),
                Ok(Leadership::Stopped { reason }) => {
                    return Err(Status::unavailable(format!("this manager has stopped: {reason}")));
                }
                Err(_) => return Err(Status::unavailable("this manager has stopped")),
            }
        }
    }

    async fn pass_on(&self, leader: &str, request: Request<Body>) -> Result<Response<Body>, Lost> {
        let lost = |reason: String| Lost::new(Some(leader), reason);
        let mut channel = self.channel(leader).await.map_err(|status| lost(status.message().to_owned()))?;
        std::future::poll_fn(|cx| channel.poll_ready(cx)).await.map_err(|error| lost(error.to_string()))?;
        let answer = channel.call(request).await.map_err(|error| lost(error.to_string()))?;
        // The target is no longer the leader, or is not the leader yet.
        match Status::from_header_map(answer.headers()) {
            Some(status) if status.code() == Code::Unavailable => Err(lost(status.message().to_owned())),
            _ => Ok(answer),
        }
    }

    /// Forwards a request over a dedicated connection, so that a slow reader does not block other streams.
    async fn pass_on_apart(&self, leader: &str, request: Request<Body>) -> Result<Response<Body>, Status> {
        let lost = |reason: String| Lost::new(Some(leader), reason).into_status();
        let mut channel = self.connect(leader).await?;
        std::future::poll_fn(|cx| channel.poll_ready(cx)).await.map_err(|error| lost(error.to_string()))?;
        let answer = channel.call(request).await.map_err(|error| lost(error.to_string()))?;
        Ok(reach::from_manager(answer, leader, channel))
    }

    fn forget(&self) {
        *self.shared.leader.lock().unwrap_or_else(PoisonError::into_inner) = None;
    }

    async fn channel(&self, leader: &str) -> Result<Channel, Status> {
        {
            let known = self.shared.leader.lock().unwrap_or_else(PoisonError::into_inner);
            if let Some((address, channel)) = &*known
                && address == leader
            {
                return Ok(channel.clone());
            }
        }
        let channel = self.connect(leader).await?;
        let mut known = self.shared.leader.lock().unwrap_or_else(PoisonError::into_inner);
        *known = Some((leader.to_owned(), channel.clone()));
        Ok(channel)
    }

    async fn connect(&self, leader: &str) -> Result<Channel, Status> {
        let tls = self.shared.tls.borrow().clone();
        let tls = tls.ok_or_else(|| Status::unavailable("this manager has no certificate yet"))?;
        let address = leader.parse().map_err(|_| Status::internal(format!("invalid manager address {leader:?}")))?;
        let channel = api::remote::connect_manager(address, tls, CONNECT).await;
        channel.map_err(|error| Status::unavailable(error.to_string()))
    }
}

/// A failed attempt to have the leader serve a request. `leader` is `None` if this manager was the leader.
struct Lost {
    leader: Option<String>,
    reason: String,
}

impl Lost {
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

async fn answer(services: &mut Routes, request: Request<Body>) -> Result<Response<Body>, Status> {
    services.call(request).await.map_err(|error| match error {})
}

/// Adds the headers that carry the actor, the request ID and the original caller's certificate to the leader.
fn mark(mut request: Request<Body>, origin: &Origin) -> Result<Request<Body>, Status> {
    if let Some(By(by)) = request.extensions().get()
        && let Ok(by) = HeaderValue::from_bytes(by.as_bytes())
    {
        request.headers_mut().insert(BY, by);
    }
    if let Some(Number(number)) = request.extensions().get::<Number>().copied() {
        request.headers_mut().insert(NUMBER, number.into());
    }
    let value = match origin {
        Origin::Local => return Ok(request),
        Origin::Network(None) => HeaderValue::from_static(NOBODY),
        Origin::Network(Some(certificate)) => HeaderValue::from_str(&api::identity::to_text(certificate))
            .map_err(|error| Status::internal(error.to_string()))?,
    };
    request.headers_mut().insert(ON_BEHALF, value);
    Ok(request)
}

/// Moves the actor and request ID headers into request extensions. Discards the headers unless the sender is a manager.
fn heed(request: &mut Request<Body>, is_manager: bool) {
    let (by, number) = (request.headers_mut().remove(BY), request.headers_mut().remove(NUMBER));
    if let Some(by) = by.filter(|_| is_manager) {
        request.extensions_mut().insert(By(String::from_utf8_lossy(by.as_bytes()).chars().take(BY_MAX).collect()));
    }
    let number = number.and_then(|number| number.to_str().ok()?.parse().ok());
    if let Some(number) = number.filter(|_| is_manager) {
        request.extensions_mut().insert(Number(number));
    }
}

/// Returns whether the request was forwarded by another manager, which can retry it on the next leader.
pub fn is_passed_on(headers: &HeaderMap) -> bool {
    headers.contains_key(BY) || headers.contains_key(NUMBER)
}

fn on_behalf(headers: &mut HeaderMap) -> Result<Option<Origin>, Status> {
    let Some(value) = headers.remove(ON_BEHALF) else { return Ok(None) };
    let bad = || Status::invalid_argument("cannot parse the forwarded client certificate");
    let text = value.to_str().map_err(|_| bad())?;
    if text == NOBODY {
        return Ok(Some(Origin::Network(None)));
    }
    let certificate = api::identity::from_text(text).ok_or_else(bad)?;
    Ok(Some(Origin::Network(Some(certificate))))
}

#[cfg(test)]
mod tests;
