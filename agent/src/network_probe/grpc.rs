//! Probes with the gRPC health checking protocol.

use std::os::fd::AsFd;

use bytes::Bytes;
use http::Request;
use http::header::{CONTENT_TYPE, TE, USER_AGENT};
use http_body_util::{BodyExt, Full};
use hyper::client::conn::http2;
use hyper_util::rt::{TokioExecutor, TokioIo};
use prost::Message;
use tokio::net::TcpStream;
use tonic::Code;

use super::{Failure, READ_MAX_BYTES, bounded, failed, not_run};

/// The length of the compression flag and the size that precede a message.
const PREFIX_BYTES: usize = 5;
const SERVING: i32 = 1;

/// Ends a connection when dropped. hyper's own task would wait for a server that does not read.
struct Closer(std::net::TcpStream);

impl Drop for Closer {
    fn drop(&mut self) {
        // The server may have closed it already.
        let _ = self.0.shutdown(std::net::Shutdown::Both);
    }
}

/// Calls `Check`. Both of its messages have only field 1, which is how prost encodes a bare string or number.
pub(super) async fn check(stream: TcpStream, service: &str) -> Result<String, Failure> {
    let _closer = Closer(stream.as_fd().try_clone_to_owned().map_err(not_run)?.into());
    let request = request(&stream, service)?;
    let transport = TokioIo::new(bounded(stream, READ_MAX_BYTES));
    let (mut sender, connection) =
        http2::handshake::<_, _, Full<Bytes>>(TokioExecutor::new(), transport).await.map_err(failed)?;

    let mut tasks = tokio::task::JoinSet::new();
    tasks.spawn(connection);

    let (head, body) = sender.send_request(request).await.map_err(failed)?.into_parts();
    let body = body.collect().await.map_err(failed)?;
    match body.trailers().unwrap_or(&head.headers).get("grpc-status").map(|it| Code::from_bytes(it.as_bytes())) {
        Some(Code::Ok) => {}
        Some(code) => return Err(failed(format!("gRPC error {code:?}"))),
        None => return Err(failed(format!("HTTP status {} without a gRPC status", head.status.as_u16()))),
    }

    let framed = body.to_bytes();
    match framed.get(PREFIX_BYTES..).and_then(|message| i32::decode(message).ok()) {
        Some(SERVING) => Ok("the gRPC service is serving".into()),
        Some(_) => Err(failed("the gRPC service is not serving")),
        None => Err(failed("malformed gRPC response")),
    }
}

fn request(stream: &TcpStream, service: &str) -> Result<Request<Full<Bytes>>, Failure> {
    let message = String::from(service).encode_to_vec();
    let mut framed = vec![0_u8];
    framed.extend(u32::try_from(message.len()).map_err(failed)?.to_be_bytes());
    framed.extend(message);

    Request::post(format!("http://{}/grpc.health.v1.Health/Check", stream.peer_addr().map_err(failed)?))
        .header(CONTENT_TYPE, "application/grpc")
        .header(TE, "trailers")
        .header(USER_AGENT, "orca-probe")
        .body(Full::new(Bytes::from(framed)))
        .map_err(failed)
}
