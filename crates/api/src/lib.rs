//! The protocols between Orca's processes: protobuf messages, their conversion to and from the model, and transports.
//!
//! - [`wire`]: code generated from `proto/`, used only on the wire, in the Raft log and in the agent's database
//! - [`convert`]: exhaustive conversions between model and wire types, so that a forgotten field does not compile
//! - [`client`]: connections to a daemon, and retries while the managers are unavailable
//! - [`pages`]: splits lists into responses of bounded size
//! - [`chunks`]: blocking readers and writers for streaming RPCs
//! - [`exec_fastpath`]: pipes that let exec I/O skip the daemon, written with [`blocking_io`]
//! - [`remote`], [`tls`]: connections to a remote daemon over mutual TLS
//! - [`tables`]: the parts of the assignments that many nodes share, and their transfer as deltas
//! - [`diff_parts`]: the transfer of a large diff of assignments in several messages
//! - [`held_task`]: the tasks that a node reports when it connects
//! - [`metrics`]: the values in the history of a node
//! - [`read_scope`]: the stacks to which the handler of a request must limit its response
//! - [`tunnel`]: reverse tunnels to nodes that accept no inbound connections
//! - [`port_forward`]: a TCP connection inside a gRPC stream
//! - [`scope`]: the header with the stacks of a forwarded request
//! - [`feature_level`]: feature levels, which record the log fields that each release supports
//! - [`prerelease`]: converts the stored messages of a build from before the first release
//! - [`version`]: protocol version negotiation
//! - [`identity`]: node identities and certificates
//! - [`listener`]: TCP listeners with admission control and client authentication
//! - [`aead`]: encryption of the records that managers and agents store on disk
#![forbid(unsafe_code)]
#![cfg_attr(test, allow(clippy::unwrap_used))]

pub mod aead;
pub mod blocking_io;
pub mod chunks;
pub mod client;
pub mod cloned;
pub mod convert;
pub mod diff_parts;
mod error;
#[cfg(target_os = "linux")]
pub mod exec_fastpath;
pub mod failed_pull;
pub mod feature_level;
pub mod held_task;
pub mod identity;
pub mod listener;
pub mod metrics;
pub mod missing;
mod network_requests;
pub mod overload;
pub mod pages;
pub mod port_forward;
pub mod prerelease;
pub mod read_scope;
pub mod reconnect;
pub mod rejected_setting;
pub mod remote;
pub mod removal;
pub mod route_status;
pub mod scope;
pub mod tables;
pub mod task_credentials;
pub mod tls;
pub mod tunnel;
pub mod version;

pub use error::{Error, root_cause};
pub use wire::backup::v1 as backup;

/// Generated code, with one module per protobuf package.
#[allow(clippy::all)]
pub mod wire {
    pub mod agent {
        pub mod v1 {
            tonic::include_proto!("orca.agent.v1");
        }
    }
    pub mod types {
        pub mod v1 {
            tonic::include_proto!("orca.types.v1");
        }
    }
    pub mod control {
        pub mod v1 {
            tonic::include_proto!("orca.control.v1");
        }
    }
    pub mod dispatcher {
        pub mod v1 {
            tonic::include_proto!("orca.dispatcher.v1");
        }
    }
    pub mod node {
        pub mod v1 {
            tonic::include_proto!("orca.node.v1");
        }
    }
    pub mod files {
        pub mod v1 {
            tonic::include_proto!("orca.files.v1");
        }
    }
    pub mod store {
        pub mod v1 {
            tonic::include_proto!("orca.store.v1");
        }
    }
    pub mod network {
        pub mod v1 {
            tonic::include_proto!("orca.network.v1");
        }
    }
    pub mod orders {
        pub mod v1 {
            tonic::include_proto!("orca.orders.v1");
        }
    }
    pub mod backup {
        pub mod v1 {
            tonic::include_proto!("orca.backup.v1");
        }
    }
    pub mod image {
        pub mod v1 {
            tonic::include_proto!("orca.image.v1");
        }
    }
    pub mod swarm {
        pub mod v1 {
            tonic::include_proto!("orca.swarm.v1");
        }
    }
    pub mod log {
        pub mod v1 {
            tonic::include_proto!("orca.log.v1");
        }
    }
    pub mod daemon {
        pub mod v1 {
            tonic::include_proto!("orca.daemon.v1");
        }
    }
}

pub use wire::orders::v1 as orders;
pub use wire::store::v1 as store;
pub use wire::{
    agent::v1 as agent, control::v1 as control, daemon::v1 as daemon, dispatcher::v1 as dispatcher, files::v1 as files,
    image::v1 as image, log::v1 as log, network::v1 as network, node::v1 as node, swarm::v1 as swarm,
    types::v1 as types,
};
