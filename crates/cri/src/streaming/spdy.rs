//! Carries channels as the streams of SPDY/3.1, which the client opens. Kubernetes uses no flow control.
//!
//! Only the framing comes from `spdystream-rs`, because its streams drop data when their reader is slow.

use std::collections::HashMap;

use axum::http::HeaderMap;
use bytes::Bytes;
use spdystream_rs::frame::{DATA_FLAG_FIN, DataFrame, FLAG_FIN, Frame, SynReplyFrame};
use spdystream_rs::framer::Framer;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};
use tokio::sync::{mpsc, oneshot};

use super::channel::{Channel, Outgoing, QUEUE, drive};

/// A stream that the client has opened.
pub struct Stream {
    headers: HeaderMap,
    pub channel: Channel,
    /// Completes when the client has reset the stream, or is gone.
    pub reset: oneshot::Receiver<()>,
}

impl Stream {
    /// Returns the value of a header, or an empty string.
    pub fn header(&self, name: &str) -> &str {
        self.headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default()
    }
}

/// The server's side of a connection. It ends when this and all outputs have been dropped.
pub struct Connection {
    streams: mpsc::Receiver<Stream>,
    _open: mpsc::Sender<Outgoing>,
}

impl Connection {
    /// Serves a connection in the background.
    pub fn serve(io: impl AsyncRead + AsyncWrite + Send + 'static) -> Self {
        let (reader, writer) = tokio::io::split(io);
        let (opened, streams) = mpsc::channel(QUEUE);
        let (outgoing, outputs) = mpsc::channel(QUEUE);
        let (replies, controls) = mpsc::channel(QUEUE);

        tokio::spawn(drive(read(reader, opened, outgoing.downgrade(), replies), write(writer, controls, outputs)));
        Self { streams, _open: outgoing }
    }

    /// Returns the next stream, or `None` if the client has gone.
    pub async fn accept(&mut self) -> Option<Stream> {
        self.streams.recv().await
    }
}

/// The senders that belong to a stream.
struct Open {
    input: Option<mpsc::Sender<Bytes>>,
    reset: oneshot::Sender<()>,
}

async fn read(
    io: impl AsyncRead + Unpin,
    opened: mpsc::Sender<Stream>,
    outgoing: mpsc::WeakSender<Outgoing>,
    replies: mpsc::Sender<Frame>,
) {
    let mut framer = Framer::new(tokio::io::sink(), io);
    let mut open = HashMap::<u32, Open>::new();

    while let Ok(frame) = framer.read_frame().await {
        match frame {
            Frame::SynStream(syn) => {
                let Some(outgoing) = outgoing.upgrade() else { continue };
                let (channel, input) = Channel::new(syn.stream_id, outgoing);
                let (sender, reset) = oneshot::channel();
                open.retain(|_, it| !it.reset.is_closed() || it.input.as_ref().is_some_and(|input| !input.is_closed()));
                open.insert(syn.stream_id, Open { input: (syn.flags & FLAG_FIN == 0).then_some(input), reset: sender });

                let reply = SynReplyFrame { stream_id: syn.stream_id, headers: HeaderMap::new(), flags: 0 };
                let _ = replies.send(Frame::SynReply(reply)).await;
                let _ = opened.send(Stream { headers: syn.headers, channel, reset }).await;
            }
            Frame::Data(DataFrame { stream_id, flags, data }) => {
                let Some(stream) = open.get_mut(&stream_id) else { continue };
                if let Some(input) = stream.input.as_ref().filter(|_| !data.is_empty()) {
                    let _ = input.send(data).await;
                }
                stream.input.take_if(|_| flags & DATA_FLAG_FIN != 0);
            }
            Frame::RstStream(reset) => drop(open.remove(&reset.stream_id)),
            Frame::Ping(ping) => drop(replies.send(Frame::Ping(ping)).await),
            Frame::GoAway(_) => return,
            Frame::SynReply(_) | Frame::Settings(_) | Frame::Headers(_) | Frame::WindowUpdate(_) => {}
        }
    }
}

async fn write(
    mut io: impl AsyncWrite + Unpin,
    mut replies: mpsc::Receiver<Frame>,
    mut outputs: mpsc::Receiver<Outgoing>,
) {
    let mut framer = Framer::new(&mut io, tokio::io::empty());
    loop {
        let frame = tokio::select! {
            // The reply that opens a stream must precede its data.
            biased;
            Some(reply) = replies.recv() => reply,
            output = outputs.recv() => Frame::Data(match output {
                Some(Outgoing::Data(stream_id, data)) => DataFrame { stream_id, flags: 0, data },
                Some(Outgoing::End(stream_id)) => DataFrame { stream_id, flags: DATA_FLAG_FIN, data: Bytes::new() },
                None => break,
            }),
        };
        if framer.write_frame(&frame).await.is_err() {
            return;
        }
    }
    let _ = io.shutdown().await;
}

#[cfg(test)]
mod tests {
    use spdystream_rs::frame::SynStreamFrame;

    use super::*;

    #[tokio::test]
    async fn slow_reader_loses_no_input() {
        let (near, far) = tokio::io::duplex(64);
        let mut connection = Connection::serve(far);
        let client = tokio::spawn(async move {
            let (reader, writer) = tokio::io::split(near);
            let mut framer = Framer::new(writer, reader);
            let headers = HeaderMap::from_iter([("streamtype".parse().unwrap(), "stdin".parse().unwrap())]);
            let syn = SynStreamFrame { stream_id: 1, associated_stream_id: 0, priority: 0, headers, flags: 0 };
            framer.write_frame(&Frame::SynStream(syn)).await.unwrap();
            assert!(matches!(framer.read_frame().await.unwrap(), Frame::SynReply(_)));

            for number in 0..=255 {
                let flags = if number == 255 { DATA_FLAG_FIN } else { 0 };
                framer
                    .write_frame(&Frame::Data(DataFrame { stream_id: 1, flags, data: vec![number].into() }))
                    .await
                    .unwrap();
            }
            framer
        });

        let mut stream = connection.accept().await.unwrap();
        assert_eq!(stream.header("streamtype"), "stdin");
        while stream.channel.input.len() < QUEUE {
            tokio::task::yield_now().await;
        }

        let mut received = Vec::new();
        while let Some(bytes) = stream.channel.input.recv().await {
            received.extend(bytes);
        }
        assert_eq!(received, Vec::from_iter(0..=255));
        client.await.unwrap();
    }
}
