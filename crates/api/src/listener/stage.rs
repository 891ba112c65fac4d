//! The stages of a connection and the limits of each. `docs/reference/limits.md` lists them for users.

use std::time::Duration;

use model::NodeId;

/// The authentication progress of a connection. Connections only compete with others in the same stage.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Stage {
    /// The peer has not yet sent a complete TLS ClientHello or, without TLS, its first byte.
    Connected,
    /// The peer has sent a complete ClientHello or request, and is waiting for the server to process it.
    Queued,
    /// The server has responded to the ClientHello and is waiting for the rest of the handshake.
    Handshake,
    /// The peer may send requests, but has presented no credentials.
    Anonymous,
    /// The peer is using a registry that allows anonymous access.
    Public,
    /// The peer has presented the password or token of a registry user, or the certificate of a viewer or deployer.
    User,
    /// The peer has presented this worker's certificate.
    Worker(NodeId),
    /// The peer has presented a certificate that grants root on the node: that of a manager or of an admin.
    Trusted,
}

/// The limits of one stage of one listener.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Limits {
    /// Maximum number of connections.
    pub total: usize,
    /// Maximum number of connections of one source address or worker.
    pub per_owner: usize,
    /// How long a connection may stay in the stage.
    pub deadline: Option<Duration>,
    /// How many bytes a connection may send in the stage, including TLS overhead.
    pub bytes: Option<usize>,
}

impl Stage {
    /// Returns the stage's name, which is used in logs and as the key of its pool.
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Connected => "connected",
            Self::Queued => "queued",
            Self::Handshake => "handshake",
            Self::Anonymous => "anonymous",
            Self::Public => "public",
            Self::User => "user",
            Self::Worker(_) => "worker",
            Self::Trusted => "trusted",
        }
    }

    /// Returns the stage's limits for a process that may open `descriptors` files.
    pub(super) fn limits(self, descriptors: usize) -> Limits {
        // Each unauthenticated pool gets 1/20 of the file descriptors. A daemon has at most ten such pools on its three
        // listeners, so together they use at most half.
        let unauthenticated = |seconds, bytes| {
            let total = (descriptors / 20).clamp(8, 1024);
            Limits { total, per_owner: total * 5 / 8, deadline: Some(Duration::from_secs(seconds)), bytes }
        };
        let long_lived = |total, per_owner| Limits { total, per_owner, deadline: None, bytes: None };

        match self {
            // A ClientHello with post-quantum key shares has about 2 KiB.
            Self::Connected => unauthenticated(10, Some(16 << 10)),
            // No byte limit is needed: in this stage the server reads at most one buffer of a request body.
            Self::Queued => unauthenticated(30, None),
            Self::Handshake => unauthenticated(10, Some(64 << 10)),
            // A join request has about 1 KiB and may wait 15 s for an election. The byte limit also bounds HTTP/2
            // floods of RST_STREAM (CVE-2023-44487), CONTINUATION (CERT VU#421644), PING and SETTINGS frames.
            Self::Anonymous => unauthenticated(30, Some(32 << 10)),
            Self::Public | Self::User => {
                // Each image transfer needs a descriptor for its file in addition to the socket.
                let total = (descriptors / 8).clamp(8, 2048);
                long_lived(total, total * 3 / 4)
            }
            // A worker needs one session, up to 256 streams for `exec` and `logs`, and image transfers.
            Self::Worker(_) => long_lived(descriptors / 2, (descriptors / 8).clamp(8, 320)),
            Self::Trusted => long_lived(usize::MAX, usize::MAX),
        }
    }
}
