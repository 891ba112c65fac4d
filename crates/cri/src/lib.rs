//! Serves version 1 of Kubernetes' Container Runtime Interface, so that a kubelet can run its pods on this node.
//!
//! This is a front end: it translates requests for [`agent::pods`] and the image store, and holds no rules.
//!
//! - `runtime`, `images`: the two gRPC services
//! - `convert`: requests to specs, and snapshots to responses
//! - `exec`: runs a command in a container
//! - `streaming`: the HTTP server for exec, attach and port forwarding
//! - `status`: errors as gRPC statuses
#![forbid(unsafe_code)]
#![cfg_attr(test, allow(clippy::unwrap_used))]

mod convert;
mod exec;
mod images;
mod runtime;
mod status;
mod streaming;

use std::sync::Arc;

use agent::Node;
use agent::pods::CniDirs;
use k8s_cri::v1::image_service_server::ImageServiceServer;
use k8s_cri::v1::runtime_service_server::RuntimeServiceServer;
use tonic::service::Routes;

/// The name of the socket in the daemon's run directory.
pub const SOCKET: &str = "cri.sock";

/// The size of the largest message that the kubelet sends or accepts, in bytes.
const MESSAGE_MAX: usize = 16 << 20;

/// Returns the gRPC services, and the accept loop of the streaming server, which listens on a free port of loopback.
///
/// # Errors
/// Fails if no such port can be opened.
pub async fn start(node: Arc<Node>, cni: CniDirs) -> std::io::Result<(Routes, impl Future<Output = ()>)> {
    let (streams, accept) = streaming::Server::bind().await?;
    let images = ImageServiceServer::new(images::Images { node: node.clone() });
    let runtime = RuntimeServiceServer::new(runtime::Runtime { node, cni, streams });

    let routes = Routes::new(runtime.max_decoding_message_size(MESSAGE_MAX));
    Ok((routes.add_service(images.max_decoding_message_size(MESSAGE_MAX)), accept))
}
