//! The client of the proxy's control protocol.

use std::io;
use std::os::fd::{BorrowedFd, OwnedFd};
use std::path::Path;
use std::time::Duration;

use model::proxy::control::{DESCRIPTORS_MAX, Reply, Request, VERSION};
use sys::descriptors;
use tokio::io::{AsyncReadExt, AsyncWriteExt, Interest};
use tokio::net::UnixStream;

/// The time after which a proxy that has not replied is considered hung.
pub const REPLY_TIMEOUT: Duration = Duration::from_secs(15);
const REPLY_MAX_BYTES: u64 = 8 << 20;
const TEXT_MAX_CHARS: usize = 400;

/// Sends a request with `sockets` attached, and returns the reply and its descriptors.
pub async fn call(path: &Path, request: &Request, sockets: &[BorrowedFd<'_>]) -> io::Result<(Reply, Vec<OwnedFd>)> {
    let json = serde_json::to_vec(request)?;
    let (json, sockets) = tokio::time::timeout(REPLY_TIMEOUT, exchange(path, &json, sockets)).await??;
    match serde_json::from_slice(&json).map_err(|_| io::Error::other("invalid reply"))? {
        Reply::Failed(reason) => Err(io::Error::other(sanitize(&reason))),
        reply => Ok((reply, sockets)),
    }
}

/// Shortens text from the proxy and removes its control characters.
pub fn sanitize(text: &str) -> String {
    text.chars().filter(|c| !c.is_control()).take(TEXT_MAX_CHARS).collect()
}

async fn exchange(path: &Path, json: &[u8], sockets: &[BorrowedFd<'_>]) -> io::Result<(Vec<u8>, Vec<OwnedFd>)> {
    let mut stream = UnixStream::connect(path).await?;
    stream.async_io(Interest::WRITABLE, || Ok(descriptors::send(&stream, &[VERSION], sockets)?)).await?;
    stream.write_all(json).await?;
    stream.shutdown().await?;
    let sockets = stream.async_io(Interest::READABLE, || receive_header(&stream)).await?;
    let mut reply = Vec::new();
    stream.take(REPLY_MAX_BYTES).read_to_end(&mut reply).await?;
    Ok((reply, sockets))
}

fn receive_header(stream: &UnixStream) -> io::Result<Vec<OwnedFd>> {
    let mut version = [0];
    let header = descriptors::receive(stream, &mut version, DESCRIPTORS_MAX)?;
    if header.bytes == 0 {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    if version != [VERSION] {
        return Err(io::Error::other(format!("unsupported protocol version {}", version[0])));
    }

    Ok(header.descriptors)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Sends `Listen` to a server that replies with `reply` and then, if `floods`, with endless data.
    async fn reply_from(reply: &'static [u8], floods: bool) -> Result<Reply, String> {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("socket");
        let listener = tokio::net::UnixListener::bind(&path).unwrap();
        let server = async {
            let mut stream = listener.accept().await.unwrap().0;
            let mut request = Vec::new();
            stream.read_to_end(&mut request).await.unwrap();
            assert_eq!(request, b"\x01{\"listen\":{\"https_port\":443}}");
            stream.write_all(reply).await.unwrap();
            while floods && stream.write_all(&[b'x'; 1 << 16]).await.is_ok() {}
        };

        let ((), result) = tokio::join!(server, call(&path, &Request::Listen { https_port: 443 }, &[]));
        result.map(|(reply, _)| reply).map_err(|error| error.to_string())
    }

    #[tokio::test]
    async fn replies_are_versioned_bounded_and_sanitized() {
        assert_eq!(reply_from(b"\x01\"done\"", false).await, Ok(Reply::Done));
        assert_eq!(reply_from(b"\x02\"done\"", false).await.unwrap_err(), "unsupported protocol version 2");
        assert_eq!(reply_from(b"\x01{\"failed\":\"a\\n\\u001bb\"}", false).await.unwrap_err(), "ab");
        assert_eq!(reply_from(b"\x01", true).await.unwrap_err(), "invalid reply");
    }
}
