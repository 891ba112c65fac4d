//! What a client does once it has connected to a URL.

use agent::Node;
use k8s_cri::v1 as wire;
use model::shim::ExecRequest;
use tokio::io::{AsyncRead, AsyncWrite};
use tonic::Status;

use super::command::{CHANNELS, Command, Process, Streams};
use super::port_forward::PortForward;
use super::{spdy, websocket};
use crate::convert::container::description;
use crate::exec;
use crate::status::{Result, from_pods, invalid};

/// The most ports that the channels of a WebSocket can carry.
const PORTS_MAX: usize = 127;

/// How a connection carries its channels.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Transport {
    Spdy,
    WebSocket,
}

/// A checked request for a stream.
pub enum Operation {
    Command(Box<Command>),
    PortForward(PortForward),
}

impl Operation {
    /// Checks a request to run a command.
    pub fn exec(node: &Node, request: wire::ExecRequest) -> Result<Self> {
        let wire::ExecRequest { container_id, cmd, tty, stdin, stdout, stderr } = request;
        let streams = check(Streams { stdin, stdout, stderr, tty })?;
        let bundle = node.containers.bundle(exec::running(node, &container_id)?.id);

        let request = ExecRequest { terminal: tty, stdin, kill_on_disconnect: tty, ..exec::request(cmd)? };
        Ok(Self::Command(Box::new(Command { bundle, process: Process::Exec(request), streams })))
    }

    /// Checks a request to attach to a container.
    pub fn attach(node: &Node, request: wire::AttachRequest) -> Result<Self> {
        let wire::AttachRequest { container_id, tty, stdin, stdout, stderr } = request;
        let streams = check(Streams { stdin, stdout, stderr, tty })?;
        let view = exec::running(node, &container_id)?;

        let process = Process::Attach { stdin_once: description(&view).stdin_once };
        Ok(Self::Command(Box::new(Command { bundle: node.containers.bundle(view.id), process, streams })))
    }

    /// Checks a request to forward ports.
    pub fn port_forward(node: &Node, request: wire::PortForwardRequest) -> Result<Self> {
        let sandbox = node.pods.sandbox(&request.pod_sandbox_id).map_err(from_pods)?;
        sandbox.check_ready().map_err(from_pods)?;
        if request.port.len() > PORTS_MAX {
            return Err(invalid("number of ports", request.port.len(), "one connection carries at most 127"));
        }

        let port = |number: &i32| u16::try_from(*number).map_err(|_| invalid("port", number, "expected 1 to 65535"));
        Ok(Self::PortForward(PortForward { sandbox, ports: request.port.iter().map(port).collect::<Result<_>>()? }))
    }

    /// Returns the names of the protocols that this operation speaks on `transport`.
    pub(super) fn protocols(&self, transport: Transport) -> &'static [&'static str] {
        match (self, transport) {
            (Self::Command(_), Transport::WebSocket) => &["v5.channel.k8s.io", "v4.channel.k8s.io"],
            (Self::Command(_), Transport::Spdy) | (Self::PortForward(_), Transport::WebSocket) => {
                &["v4.channel.k8s.io"]
            }
            (Self::PortForward(_), Transport::Spdy) => &["portforward.k8s.io"],
        }
    }

    /// Serves a connection that has switched protocols.
    pub(super) async fn serve(self, transport: Transport, io: impl AsyncRead + AsyncWrite + Unpin + Send + 'static) {
        match (self, transport) {
            (Self::Command(command), Transport::Spdy) => command.serve_spdy(spdy::Connection::serve(io)).await,
            (Self::PortForward(forward), Transport::Spdy) => forward.serve_spdy(spdy::Connection::serve(io)).await,
            (Self::Command(command), Transport::WebSocket) => {
                command.serve_websocket(websocket::serve(io, CHANNELS.len()).await).await;
            }
            (Self::PortForward(forward), Transport::WebSocket) => {
                let channels = websocket::serve(io, 2 * forward.ports.len()).await;
                forward.serve_websocket(channels).await;
            }
        }
    }
}

fn check(streams: Streams) -> Result<Streams> {
    if !(streams.stdin || streams.stdout || streams.stderr) {
        return Err(Status::invalid_argument("the request selects none of stdin, stdout and stderr"));
    }
    if streams.tty && streams.stderr {
        return Err(Status::invalid_argument("a terminal has no separate stderr; select only one of the two"));
    }
    Ok(streams)
}
