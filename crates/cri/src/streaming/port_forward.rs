//! Connects a client to TCP ports of a pod (`portforward.k8s.io`). Each connection has a channel for data and one for
//! its error.

use std::collections::HashMap;
use std::sync::Arc;

use agent::pods::Sandbox;
use bytes::BytesMut;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::task::JoinSet;

use super::channel::{Channel, Output};
use super::spdy;

const CHUNK_BYTES: usize = 32 << 10;

/// The port forwarding of one client.
pub struct PortForward {
    pub sandbox: Arc<Sandbox>,
    /// The ports of a WebSocket client. An SPDY client names one for each connection.
    pub ports: Vec<u16>,
}

impl PortForward {
    /// Serves each pair of streams that the client opens, until the client has gone.
    pub async fn serve_spdy(self, mut connection: spdy::Connection) {
        let mut unpaired = HashMap::<String, spdy::Stream>::new();
        let mut connections = JoinSet::new();

        while let Some(stream) = connection.accept().await {
            while connections.try_join_next().is_some() {}
            let request = stream.header("requestid").to_owned();
            let Some(first) = unpaired.remove(&request) else {
                unpaired.insert(request, stream);
                continue;
            };

            let (data, error) = if stream.header("streamtype") == "data" { (stream, first) } else { (first, stream) };
            let port = data.header("port").parse().unwrap_or(0);
            let sandbox = self.sandbox.clone();
            connections.spawn(async move {
                tokio::select! {
                    () = forward(&sandbox, port, data.channel, &error.channel.output) => {}
                    _ = data.reset => {}
                }
                error.channel.output.end().await;
            });
        }
    }

    /// Serves one connection to each port, on two `channels` each.
    pub async fn serve_websocket(self, channels: Vec<Channel>) {
        let mut channels = channels.into_iter();
        let mut connections = JoinSet::new();

        for port in self.ports {
            let Some((data, error)) = channels.next().zip(channels.next()) else { break };
            data.output.send(port.to_le_bytes().to_vec()).await;
            error.output.send(port.to_le_bytes().to_vec()).await;

            let sandbox = self.sandbox.clone();
            connections.spawn(async move {
                tokio::select! {
                    () = forward(&sandbox, port, data, &error.output) => {}
                    () = error.output.closed() => {}
                }
            });
        }
        connections.join_all().await;
    }
}

async fn forward(sandbox: &Sandbox, port: u16, data: Channel, error: &Output) {
    let Channel { mut input, output } = data;
    match dial(sandbox, port).await {
        Ok(socket) => relay(socket, &mut input, &output).await,
        Err(message) => error.send(message).await,
    }
    output.end().await;
}

async fn dial(sandbox: &Sandbox, port: u16) -> Result<TcpStream, String> {
    let pod = &sandbox.record.spec.pod.name;
    let connected = sandbox.dial(port).await.map_err(|error| error.to_string())?;
    connected
        .map_err(|error| format!("cannot connect to port {port} of pod {pod}: {error}; check that it listens there"))
}

/// Copies both directions until the pod has closed the connection. A client closes its own at that point.
async fn relay(socket: TcpStream, input: &mut tokio::sync::mpsc::Receiver<bytes::Bytes>, output: &Output) {
    let _ = socket.set_nodelay(true);
    let (mut reader, mut writer) = socket.into_split();

    let upstream = async {
        // After an error, the input is discarded, so that it does not hold up the client's other connections.
        while let Some(bytes) = input.recv().await {
            let _ = writer.write_all(&bytes).await;
        }
        let _ = writer.shutdown().await;
        std::future::pending().await
    };
    let downstream = async {
        let mut buffer = BytesMut::with_capacity(CHUNK_BYTES);
        while let Ok(1..) = reader.read_buf(&mut buffer).await {
            output.send(buffer.split()).await;
            buffer.reserve(CHUNK_BYTES);
        }
    };

    tokio::select! {
        () = upstream => {}
        () = downstream => {}
    }
}
