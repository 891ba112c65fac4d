//! The TCP listener for remote clients. Every client must present a certificate: that of a user, or one from the
//! operator's own CA, which makes it an admin. Without `--host`, a manager listens while it has a user CA.
//!
//! - `tls`: the listener's certificate and trusted CAs

mod tls;

use std::convert::Infallible;
use std::net::SocketAddr;
use std::os::fd::AsFd;
use std::sync::Arc;

use api::listener::{Admission, Client, Handshakes, Socket, Stage};
use api::tls::Identity;
use axum::response::IntoResponse;
use docker_api::http::ApiError;
use hyper::server::conn::{http1, http2};
use hyper_util::rt::{TokioExecutor, TokioIo};
use manager::server::middleware::AuthProxyLayer;
use manager::state::UserRejection;
use model::ApiUser;
use model::access::{Principal, Role};
use tokio::sync::watch;
use tonic::Status;
use tonic::transport::server::Connected;

use self::tls::ListenerTls;
use crate::audit::Recorder;
use crate::caller::certificate_name;
use crate::clients::ApiServer;
use crate::late_address::LateListener;
use crate::node::ClusterNode;

/// The TCP addresses to listen on, and their TLS configuration.
#[derive(Clone)]
pub struct TcpConfig {
    pub addresses: Vec<SocketAddr>,
    /// The operator's server certificate, and the CA whose clients are admins. With `None`, the cluster issues the
    /// server certificate and only users can connect.
    pub operator: Option<Identity>,
}

impl TcpConfig {
    /// Binds the ports that are available, without accepting connections yet.
    pub(crate) async fn bind(&self, node: &Arc<agent::Node>) -> Listeners {
        let mut ports = Vec::new();
        for &address in &self.addresses {
            ports.push(LateListener::bind(Arc::clone(node), "hosts", address).await);
        }
        Listeners { ports, tls: ListenerTls::new(self.operator.clone()) }
    }
}

/// TCP ports that are not yet accepting connections.
pub struct Listeners {
    ports: Vec<LateListener>,
    tls: ListenerTls,
}

impl Listeners {
    /// Passes authenticated clients to `api` until the future is dropped. `manager` is the local manager, if any.
    pub async fn serve(self, api: ApiServer, manager: watch::Receiver<Option<AuthProxyLayer>>, audit: Recorder) {
        let Self { ports, tls } = self;
        let authenticator = Arc::new(Authenticator { tls, handshakes: Handshakes::default(), manager, audit, api });
        let admission = Admission::new("tcp://");
        let mut loops = Vec::new();
        for port in ports {
            let admission = admission.clone();
            let authenticator = authenticator.clone();
            loops.push(async move {
                let listener = port.wait().await;
                tracing::info!(address = ?listener.local_addr().ok(), "listening for remote clients");
                admission.serve(listener, move |socket| authenticator.clone().serve(socket)).await
            });
        }
        futures::future::join_all(loops).await;
    }
}

/// Serves the users of `cluster` whenever it has an [address](ClusterNode::next_user_address) for them, until the
/// future is dropped.
pub async fn serve_users(node: Arc<agent::Node>, cluster: Arc<ClusterNode>, api: ApiServer, audit: Recorder) {
    let manager = cluster.manager_services();
    let tls = ListenerTls::new(None);
    let authenticator = Arc::new(Authenticator { tls, handshakes: Handshakes::default(), manager, audit, api });
    let admission = Admission::new("tcp://");

    let mut address = None;
    loop {
        let listen = async {
            let Some(address) = address else { return std::future::pending().await };
            let listener = LateListener::bind(Arc::clone(&node), "hosts", address).await.wait().await;
            cluster.set_user_listener(Some(address));
            tracing::info!(%address, "listening for users");
            admission.clone().serve(listener, |socket| authenticator.clone().serve(socket)).await
        };

        let next = tokio::select! {
            next = cluster.next_user_address(address) => next,
            never = listen => match never {},
        };
        cluster.set_user_listener(None);
        address = next;
    }
}

struct Authenticator {
    tls: ListenerTls,
    handshakes: Handshakes,
    manager: watch::Receiver<Option<AuthProxyLayer>>,
    audit: Recorder,
    api: ApiServer,
}

impl Authenticator {
    /// Authenticates and serves a connection. [`Admission`] cancels the future when the connection closes.
    async fn serve(self: Arc<Self>, socket: Socket) {
        let ca = self.manager.borrow().as_ref().and_then(AuthProxyLayer::user_ca);
        let Some(config) = socket.local_addr().ok().and_then(|local| self.tls.config(ca, local.ip())) else { return };
        let Some(client) = self.handshakes.accept(socket, config).await else { return };
        let name = certificate_name(&client.connect_info());
        if self.tls.is_operator(client.certificates()) {
            return self.admit(client, Principal::new(name, Role::Admin));
        }

        client.slot().enter(Stage::Queued);
        let certificate = client.certificates().first().filter(|it| api::identity::is_from_user_ca(it));
        let certificate = certificate.map(api::identity::to_pem);
        match self.find_user(&name, certificate).await {
            Ok((manager, user, certificate)) => self.serve_user(client, &manager, &user, &certificate).await,
            Err(status) => {
                let reason = format!("from {}: {}", client.slot().peer().ip(), status.message());
                self.audit.denial(&name, "connect", &reason);
                refuse(client, status).await;
            }
        }
    }

    async fn find_user(
        &self,
        name: &str,
        certificate: Option<String>,
    ) -> Result<(AuthProxyLayer, Arc<ApiUser>, String), Status> {
        let certificate = certificate.ok_or_else(|| {
            Status::permission_denied(
                "the certificate is not that of a user: create one with `orca user create --role ROLE NAME`",
            )
        })?;
        let manager = self.manager.borrow().clone().ok_or(UserRejection::Unconfirmed)?;
        let user = manager.authenticate_user(name, &certificate).await?;
        Ok((manager, user, certificate))
    }

    /// Serves a user, and closes the connection as soon as its certificate loses access.
    async fn serve_user(&self, client: Client, manager: &AuthProxyLayer, user: &ApiUser, certificate: &str) {
        let Ok(socket) = client.as_fd().try_clone_to_owned() else { return };
        let slot = client.slot().clone();
        self.admit(client, user.principal());
        let rejection = manager.user_rejected(user, certificate).await;
        self.audit.denial(&user.name, "connection", &format!("from {}: {rejection}", slot.peer().ip()));
        // Closing the slot fails all further I/O, also of data that has already arrived. The shutdown reaches the
        // client, and a handler that is not doing I/O. It fails only if the client has gone.
        slot.close();
        let _ = rustix::net::shutdown(socket, rustix::net::Shutdown::Both);
    }

    fn admit(&self, client: Client, principal: Principal) {
        client.slot().enter(if principal.role == Role::Admin { Stage::Trusted } else { Stage::User });
        tokio::spawn(self.api.clone().serve_tls(client, principal));
    }
}

/// Responds to every request of a client whose certificate grants no access with `status`, within the time and byte
/// limits of an anonymous connection. A TLS alert could not carry the reason.
async fn refuse(client: Client, status: Status) {
    client.slot().enter(Stage::Anonymous);
    let is_grpc = client.speaks_grpc();
    let service = hyper::service::service_fn(move |_: http::Request<hyper::body::Incoming>| {
        let status = status.clone();
        let response = if is_grpc { status.into_http() } else { ApiError::from(status).into_response() };
        std::future::ready(Ok::<_, Infallible>(response))
    });

    // An error only means that the client has gone or has reached a limit.
    let _ = match is_grpc {
        true => http2::Builder::new(TokioExecutor::new()).serve_connection(TokioIo::new(client), service).await,
        false => http1::Builder::new().keep_alive(false).serve_connection(TokioIo::new(client), service).await,
    };
}
