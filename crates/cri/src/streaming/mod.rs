//! The HTTP server for exec, attach and port forwarding. A gRPC call returns a URL, to which the kubelet then passes
//! its client's connection.
//!
//! - `server`: the URLs and the handshake
//! - `spdy`, `websocket`: two ways to carry several `channel`s on one connection
//! - `operation`: what a URL stands for, which is a `command` or a `port_forward`
//!
//! Source: the protocols of `k8s.io/kubelet/pkg/cri/streaming`.

mod channel;
mod command;
mod operation;
mod port_forward;
mod server;
mod spdy;
mod websocket;

pub use operation::Operation;
pub use server::Server;
