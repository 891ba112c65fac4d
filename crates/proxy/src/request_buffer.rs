//! Receives a request body before a task is contacted, so that a slow upload occupies none of the task's workers.

use std::future::poll_fn;
use std::pin::Pin;

use http::header;
use hyper::body::{Body, Bytes};

use crate::memory::Allowance;
use crate::outbound::Outbound;
use crate::rejection::Rejection;
use crate::state::Client;

/// Reads the body until it ends or exceeds `limit` bytes. The rest of a longer body streams.
pub async fn fill(request: &mut Outbound, limit: u64, client: &Client) -> Result<(), Rejection> {
    // A gRPC client may wait for a response before it ends its stream.
    if request.upload.is_none() || request.is_grpc {
        return Ok(());
    }

    let limit = usize::try_from(limit).unwrap_or(usize::MAX);
    let mut buffer = Buffer { data: Vec::new(), allowance: Allowance::for_input(client) };
    let mut is_complete = false;
    while !is_complete && buffer.data.len() <= limit {
        let frame = poll_fn(|context| Pin::new(&mut request.body).poll_frame(context)).await.transpose()?;
        match frame.and_then(|frame| frame.into_data().ok()) {
            Some(data) => buffer.push(&data, limit)?,
            None => is_complete = true,
        }
    }

    if is_complete {
        // Many WSGI applications ignore a body without a length.
        request.headers.remove(header::TRANSFER_ENCODING);
        request.headers.remove(header::TRAILER);
        request.headers.insert(header::CONTENT_LENGTH, buffer.data.len().into());
    }
    request.body.put_back(Bytes::from_owner(buffer), is_complete);
    Ok(())
}

/// A copy of the frames, because even a tiny frame keeps a whole read buffer alive. It counts until it has been sent.
struct Buffer {
    data: Vec<u8>,
    allowance: Allowance,
}

impl Buffer {
    /// Grows with the bytes that arrive. Announcing a large body would cost a client nothing.
    fn push(&mut self, data: &[u8], limit: usize) -> Result<(), Rejection> {
        let needed = self.data.len() + data.len();
        if needed > self.data.capacity() {
            let capacity = needed.max(limit.min(2 * self.data.capacity()));
            if !self.allowance.grow(capacity - self.data.capacity()) {
                return Err(Rejection::Overloaded);
            }
            self.data.reserve_exact(capacity - self.data.len());
        }

        self.data.extend_from_slice(data);
        Ok(())
    }
}

impl AsRef<[u8]> for Buffer {
    fn as_ref(&self) -> &[u8] {
        &self.data
    }
}
