//! Applies a [`Limit`] and a [`Filter`] to the messages in a gRPC body.
//!
//! Framing: a compression flag, a 32-bit big-endian length and the message (gRPC over HTTP/2).

use bytes::{BufMut, Bytes, BytesMut};
use futures::{StreamExt, TryStreamExt};
use http_body_util::{BodyExt, BodyStream, Full, Limited, StreamBody};
use hyper::body::Frame;
use model::access::Principal;
use tonic::Status;
use tonic::body::Body;

use super::rule::Filter;
use super::size::Limit;

const HEADER_LEN: usize = 5;
/// The maximum total size of a streamed request.
const STREAM_BYTES: u64 = 8 << 30;

/// Reads a whole request, and filters its messages.
pub async fn filter_request(
    body: Body,
    limit: Limit,
    filter: Option<impl Fn(Bytes, &Principal) -> Result<Vec<u8>, Status>>,
    principal: &Principal,
) -> Result<Body, Status> {
    let body = Limited::new(body, limit.bytes).collect().await;
    let body = body.map_err(|error| match error.downcast::<Status>() {
        Ok(status) => *status,
        Err(error) => Status::invalid_argument(format!("cannot read the request: {error}")),
    })?;
    Ok(Body::new(Full::new(drain(&mut body.to_bytes().into(), limit, filter, principal)?)))
}

/// Filters the messages of a streamed request as they arrive, and limits their total size.
pub fn filter_upload(body: Body, filter: Option<Filter>, principal: Principal) -> Body {
    let mut total = 0;
    let frames = BodyStream::new(body).map(move |frame| {
        let frame = frame?;
        total += frame.data_ref().map_or(0, |data| data.len() as u64);
        if total > STREAM_BYTES {
            let limit = STREAM_BYTES >> 30;
            return Err(Status::out_of_range(format!("a deployer can send at most {limit} GiB in one stream")));
        }
        Ok(frame)
    });
    filter_stream(Body::new(StreamBody::new(frames)), Limit::STREAMED, filter, principal)
}

/// Filters each message of a body as soon as it is complete. No byte is passed on unfiltered.
pub fn filter_stream(body: Body, limit: Limit, filter: Option<Filter>, principal: Principal) -> Body {
    let mut buffer = BytesMut::new();
    let frames = BodyStream::new(body).map(move |frame| match frame?.into_data() {
        Ok(data) => {
            buffer.extend_from_slice(&data);
            drain(&mut buffer, limit, filter, &principal).map(Frame::data)
        }
        Err(trailers) => Ok(trailers),
    });
    let frames = frames.try_filter(|frame| std::future::ready(!frame.data_ref().is_some_and(Bytes::is_empty)));
    Body::new(StreamBody::new(frames))
}

/// Removes the complete messages from `buffer`, and returns them filtered.
fn drain(
    buffer: &mut BytesMut,
    limit: Limit,
    filter: Option<impl Fn(Bytes, &Principal) -> Result<Vec<u8>, Status>>,
    principal: &Principal,
) -> Result<Bytes, Status> {
    let mut output = BytesMut::new();
    while let Some(&[compression, length @ ..]) = buffer.first_chunk::<HEADER_LEN>() {
        let length = u32::from_be_bytes(length) as usize;
        if compression != 0 || length > limit.bytes {
            return Err(Status::out_of_range("cannot check a compressed or oversized gRPC message"));
        }
        if buffer.len() < HEADER_LEN + length {
            break;
        }

        let mut message = buffer.split_to(HEADER_LEN + length).freeze().slice(HEADER_LEN..);
        limit.check_fields(&message)?;
        if let Some(filter) = &filter {
            message = filter(message, principal)?.into();
        }

        output.put_u8(0);
        output.put_u32(u32::try_from(message.len()).map_err(|_| Status::out_of_range("the message is too large"))?);
        output.put_slice(&message);
    }
    Ok(output.freeze())
}
