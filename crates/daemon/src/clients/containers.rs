//! Serves the API sockets that are mounted in containers.

use agent::ContainerSocket;
use futures::StreamExt;
use model::access::{Principal, Role};
use model::api_socket::SocketAccess;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

use super::ApiServer;

impl ApiServer {
    /// Serves each socket that the agent sends, until its container exits.
    pub async fn serve_containers(self, sockets: mpsc::Receiver<ContainerSocket>) {
        ReceiverStream::new(sockets).for_each_concurrent(None, |socket| self.clone().serve_container(socket)).await;
    }

    async fn serve_container(self, socket: ContainerSocket) {
        let role = match socket.access {
            SocketAccess::Viewer => Role::Viewer,
            SocketAccess::Admin => Role::Admin,
        };
        let principal = Principal::new(format!("container:{}", socket.container), role);
        tokio::select! {
            () = self.serve_unix(socket.listener, move |_| principal.clone()) => {}
            _ = socket.exited => {}
        }
    }
}
