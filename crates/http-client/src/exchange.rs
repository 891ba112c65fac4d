//! Sends one request over a stream that the caller has opened, such as a Unix socket or one of another namespace.

use http::{Request, Response};
use http_body_util::BodyExt;
use http_body_util::combinators::UnsyncBoxBody;
use hyper::body::{Body, Bytes};
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::task::JoinSet;

/// The body of a response. Dropping it closes the connection.
pub type ResponseBody = UnsyncBoxBody<Bytes, hyper::Error>;

/// Sends `request` with HTTP/1.1, and returns once the head of the response has arrived. The caller sets `Host`.
///
/// There is no time limit. Dropping the future closes the connection.
///
/// # Errors
/// Fails if the connection breaks, or if the response is malformed.
#[expect(clippy::disallowed_methods, reason = "this is the wrapper that other code must use")]
pub async fn exchange<S, B>(stream: S, request: Request<B>) -> hyper::Result<Response<ResponseBody>>
where
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    B: Body<Data = Bytes> + Send + 'static,
    B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
{
    let (mut sender, connection) = hyper::client::conn::http1::handshake::<_, B>(TokioIo::new(stream)).await?;
    let mut task = JoinSet::new();
    task.spawn(connection);

    let (head, body) = sender.send_request(request).await?.into_parts();
    let body = body.map_frame(move |frame| {
        // The body owns the connection's task, which ends when the set is dropped.
        let _task = &task;
        frame
    });
    Ok(Response::from_parts(head, body.boxed_unsync()))
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    #[tokio::test]
    async fn connection_lasts_as_long_as_the_body() {
        let (client, mut server) = tokio::io::duplex(1024);
        let request = Request::get("/").body(crate::body::empty()).unwrap();
        let answer = async {
            server.read_u8().await.unwrap();
            server.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 100\r\n\r\n").await.unwrap();
        };
        let (response, ()) = tokio::join!(exchange(client, request), answer);
        let mut body = response.unwrap().into_body();

        server.write_all(b"late").await.unwrap();
        assert_eq!(body.frame().await.unwrap().unwrap().into_data().unwrap(), "late");

        drop(body);
        server.read_to_end(&mut Vec::new()).await.unwrap();
    }
}
