//! One of the byte streams on a client's connection.

use std::time::Duration;

use bytes::Bytes;
use tokio::sync::mpsc;

/// The number of chunks that wait in each direction. Beyond that, the sender waits.
pub const QUEUE: usize = 16;
/// How long a client may take to close its connection after the last output. If the server closed it with unread input,
/// the client could lose that output.
pub const LINGER: Duration = Duration::from_secs(30);

/// What the server sends on the channel with this ID.
#[derive(Debug)]
pub enum Outgoing {
    Data(u32, Bytes),
    End(u32),
}

/// A channel. Its connection ends when all [`Output`]s have been dropped.
pub struct Channel {
    /// What the client sends. It ends when the client closes its direction, or is gone.
    pub input: mpsc::Receiver<Bytes>,
    pub output: Output,
}

impl Channel {
    /// Returns a channel, and the sender of its input.
    pub fn new(id: u32, connection: mpsc::Sender<Outgoing>) -> (Self, mpsc::Sender<Bytes>) {
        let (sender, input) = mpsc::channel(QUEUE);
        (Self { input, output: Output { id, connection } }, sender)
    }
}

/// The direction of a channel that leads to the client. What is sent after the client has gone is discarded.
pub struct Output {
    id: u32,
    connection: mpsc::Sender<Outgoing>,
}

impl Output {
    pub async fn send(&self, bytes: impl Into<Bytes>) {
        let _ = self.connection.send(Outgoing::Data(self.id, bytes.into())).await;
    }

    pub async fn end(&self) {
        let _ = self.connection.send(Outgoing::End(self.id)).await;
    }

    /// Waits until the client has gone.
    pub async fn closed(&self) {
        self.connection.closed().await;
    }
}

/// Runs both directions of a connection, until the client has closed it or a while after the last output.
pub async fn drive(read: impl Future<Output = ()>, write: impl Future<Output = ()>) {
    let write = async {
        write.await;
        tokio::time::sleep(LINGER).await;
    };
    tokio::select! {
        () = read => {}
        () = write => {}
    }
}
