//! Clients for registries, and for a node's registry API through the daemon connection.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use api::client::Connection;
use api::tunnel::{self, QUEUED_CHUNKS};
use futures::FutureExt;
use registry::{InsecureRegistry, Proxies, Registries, Settings, TunnelDialer};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

/// How long to wait for a registry that sends no data.
const TIMEOUT: Duration = Duration::from_secs(30);

/// The default directories for registry certificates.
pub const CERT_DIRS: [&str; 2] = ["/etc/orca/certs.d", "/etc/docker/certs.d"];

/// Returns a client that contacts registries directly, without the daemon. `insecure` lists the registries that do not
/// need verified TLS.
pub fn direct_client(insecure: Vec<InsecureRegistry>) -> Registries {
    Registries::new(Settings {
        mirrors: Vec::new(),
        insecure,
        certificates: CERT_DIRS.iter().map(PathBuf::from).collect(),
        timeout: TIMEOUT,
        proxies: Proxies::from_environment(),
    })
}

/// Returns a dialer that opens tunnels to the node's registry API, for both pulling and pushing.
pub fn registry_dialer(client: &Connection) -> TunnelDialer {
    let images = client.images.clone();
    Arc::new(move || {
        let mut images = images.clone();
        async move {
            let (outgoing, chunks) = mpsc::channel(QUEUED_CHUNKS);
            let incoming = images.registry_tunnel(ReceiverStream::new(chunks)).await;
            let incoming = incoming.map_err(|status| io::Error::other(status.message().to_owned()))?.into_inner();
            let (stream, pump) = tunnel::tunnel(incoming, outgoing, |chunk| chunk);
            tokio::spawn(pump);
            Ok(stream)
        }
        .boxed()
    })
}
