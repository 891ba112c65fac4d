//! Reverse tunnels: a byte stream inside a gRPC stream. A node that accepts no inbound connections opens the stream and
//! serves its API over it.

use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};
use tokio::sync::mpsc;
use tonic::Streaming;

use crate::dispatcher::TunnelData;

/// The metadata key that selects the node to serve a proxied call. It holds the node id in a request and the node's
/// hostname in a response.
pub const NODE_HEADER: &str = "orca-node";
/// Maximum number of concurrent tunnels from a manager to all nodes. Each tunnel buffers at most a few MiB.
pub const MAX_TUNNELS: usize = 256;

/// The length of a tunnel ticket in bytes.
pub const TICKET_LEN: usize = 16;

/// The maximum size of a chunk in bytes, which is also the buffer size of each direction.
const CHUNK_SIZE: usize = 64 << 10;

/// The number of chunks that may be queued for sending.
pub const QUEUED_CHUNKS: usize = 4;

/// The HTTP/2 flow-control window in bytes for a tunnel and each of its streams. It limits how much data a node buffers
/// for a client that stops reading.
pub const WINDOW: u32 = 1 << 20;

/// The RPCs that managers may proxy to a node: inspection, I/O with existing containers, builds, image copies and
/// volume backups. Other containers are created, stopped and removed only through desired state or by local clients.
/// Managers may also upgrade the daemon.
const PROXIED_METHODS: &[&str] = &[
    "/orca.node.v1.Node/TopContainer",
    "/orca.node.v1.Node/AccessLogs",
    "/orca.node.v1.Node/Stats",
    "/orca.node.v1.Node/ReadMetrics",
    "/orca.node.v1.Node/Events",
    "/orca.node.v1.Node/ListContainers",
    "/orca.node.v1.Node/ListVolumes",
    "/orca.node.v1.Node/RemoveVolume",
    "/orca.node.v1.Node/CheckVolumeMove",
    "/orca.node.v1.Node/CreateVolumeSnapshot",
    "/orca.node.v1.Node/ListVolumeSnapshots",
    "/orca.node.v1.Node/RestoreVolumeSnapshot",
    "/orca.node.v1.Node/RemoveVolumeSnapshot",
    "/orca.node.v1.Node/ExportVolume",
    "/orca.node.v1.Node/ImportVolume",
    "/orca.node.v1.Node/InspectContainer",
    "/orca.node.v1.Node/WaitContainer",
    "/orca.node.v1.Node/SubscribeWait",
    "/orca.node.v1.Node/ResizeContainer",
    "/orca.node.v1.Node/LogsBatched",
    "/orca.node.v1.Node/Attach",
    "/orca.node.v1.Node/AttachOneOff",
    "/orca.node.v1.Node/CreateExec",
    "/orca.node.v1.Node/Exec",
    "/orca.node.v1.Node/PortForward",
    "/orca.node.v1.Node/ListImages",
    "/orca.node.v1.Node/InspectImage",
    "/orca.image.v1.Images/RegistryTunnel",
    "/orca.image.v1.Images/DescribeImage",
    "/orca.image.v1.Images/ReadBlob",
    "/orca.image.v1.Images/ListPulls",
    "/orca.image.v1.Images/GetRegistries",
    "/orca.image.v1.Builder/Build",
    "/orca.daemon.v1.Daemon/GetState",
    "/orca.daemon.v1.Daemon/GetMetrics",
    "/orca.daemon.v1.Daemon/GetProjectAlerts",
    "/orca.daemon.v1.Daemon/GetUpgradeStatus",
    "/orca.daemon.v1.Daemon/Upgrade",
    "/orca.daemon.v1.Daemon/ListAuditEvents",
    "/orca.node.v1.Node/MissingImages",
    "/orca.network.v1.Networks/ListNetworks",
    "/orca.network.v1.Networks/Diagnose",
    "/orca.files.v1.Files/StatPath",
    "/orca.files.v1.Files/CopyFrom",
    "/orca.files.v1.Files/CopyTo",
    "/orca.files.v1.Files/ListChanges",
    "/orca.files.v1.Files/Export",
];

/// Returns whether managers may proxy the RPC at `path` to a node.
pub fn is_proxied(path: &str) -> bool {
    PROXIED_METHODS.contains(&path)
}

/// Returns whether a node serves the RPC at `path` in a tunnel. Only the leader itself orders backups and copies for
/// previews, so those RPCs are not proxied.
pub fn is_served(path: &str) -> bool {
    is_proxied(path)
        || path.starts_with("/orca.backup.v1.NodeBackups/")
        || path.starts_with("/orca.orders.v1.NodeOrders/")
}

/// Bridges a pair of gRPC streams to a byte stream. Returns the byte stream and a future that pumps the data. The
/// tunnel closes when that future ends. A slow reader applies backpressure to the other side.
pub fn tunnel<M: Send + 'static>(
    mut incoming: Streaming<TunnelData>,
    outgoing: mpsc::Sender<M>,
    wrap: fn(TunnelData) -> M,
) -> (DuplexStream, impl Future<Output = ()> + Send + 'static) {
    let (near, far) = tokio::io::duplex(CHUNK_SIZE);
    let (mut read, mut write) = tokio::io::split(far);
    let up = async move {
        let mut buffer = vec![0; CHUNK_SIZE];
        while let Ok(length @ 1..) = read.read(&mut buffer).await {
            let data = buffer.get(..length).unwrap_or_default().to_vec();
            if outgoing.send(wrap(TunnelData { data })).await.is_err() {
                return;
            }
        }
    };

    let down = async move {
        while let Ok(Some(chunk)) = incoming.message().await {
            if write.write_all(&chunk.data).await.is_err() {
                return;
            }
        }
    };

    let pump = async move {
        tokio::select! {
            () = up => {}
            () = down => {}
        }
    };
    (near, pump)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_listed_rpcs_are_proxied() {
        for call in ["Reset", "CreateContainer", "StartContainer", "RemoveContainer", "LoadImage"] {
            assert!(!is_proxied(&format!("/orca.node.v1.Node/{call}")), "{call}");
        }
        assert!(!is_proxied("/orca.files.v1.Files/Commit"));
        assert!(!is_proxied("/orca.swarm.v1.Swarm/Leave"));
        assert!(!is_proxied("/orca.image.v1.Images/Distribute"));
        assert!(!is_proxied("/orca.image.v1.Builder/PruneBuildCache"));
        assert!(!is_proxied("/orca.orders.v1.NodeOrders/CopyVolumes"));
        assert!(is_proxied("/orca.node.v1.Node/Exec"));
        assert!(is_proxied("/orca.node.v1.Node/RemoveVolume"));
    }
}
