//! Carries channels in binary WebSocket messages, whose first byte is the number of the channel.

use bytes::Bytes;
use futures::{SinkExt, StreamExt};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::mpsc;
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::Message;
use tokio_tungstenite::tungstenite::protocol::frame::coding::CloseCode;
use tokio_tungstenite::tungstenite::protocol::{CloseFrame, Role};

use super::channel::{Channel, Outgoing, QUEUE, drive};

/// In place of a channel, this marks the client's message that closes the input of one (`v5.channel.k8s.io`).
const CLOSE: u8 = 255;

/// Serves a connection in the background, and returns its channels from number 0 on.
pub async fn serve(io: impl AsyncRead + AsyncWrite + Unpin + Send + 'static, count: usize) -> Vec<Channel> {
    let (mut sink, mut messages) = WebSocketStream::from_raw_socket(io, Role::Server, None).await.split();
    let (outgoing, mut outputs) = mpsc::channel(QUEUE);
    let new_channel = |number: u8| Channel::new(number.into(), outgoing.clone());
    let (channels, mut inputs): (Vec<_>, Vec<_>) =
        (0..CLOSE).take(count).map(new_channel).map(|(it, input)| (it, Some(input))).unzip();

    let read = async move {
        while let Some(Ok(message)) = messages.next().await {
            // Browsers send text too.
            let data = if message.is_binary() || message.is_text() { message.into_data() } else { Bytes::new() };
            match *data {
                [CLOSE, number] => drop(inputs.get_mut(usize::from(number)).map(Option::take)),
                [number, _, ..] if let Some(Some(input)) = inputs.get(usize::from(number)) => {
                    let _ = input.send(data.slice(1..)).await;
                }
                _ => {}
            }
        }
    };

    let write = async move {
        while let Some(output) = outputs.recv().await {
            // This protocol cannot end one channel of the server.
            let Outgoing::Data(number, data) = output else { continue };
            if sink.send(Message::binary([&number.to_le_bytes()[..1], &data].concat())).await.is_err() {
                return;
            }
        }
        let _ = sink.send(Message::Close(Some(CloseFrame { code: CloseCode::Normal, reason: "".into() }))).await;
    };

    tokio::spawn(drive(read, write));
    channels
}
