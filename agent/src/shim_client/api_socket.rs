//! Fetches a container's API socket from its shim.

use std::io;
use std::os::fd::OwnedFd;
use std::path::Path;

use model::shim::Request;
use sys::descriptors;
use tokio::io::Interest;
use tokio::net::{UnixListener, UnixStream};

use super::connection::connect;
use super::{REQUEST_TIMEOUT, Result, ShimClientError, with_timeout};

/// Returns the listening socket that is mounted in the container, or `None` if the shim has none.
///
/// # Errors
/// Returns [`ShimClientError::NotRunning`] if the shim has exited.
pub async fn api_socket(bundle: &Path) -> Result<Option<UnixListener>> {
    with_timeout(bundle, "api_socket", REQUEST_TIMEOUT, async {
        let (reader, mut writer) = connect(bundle).await?;
        writer.request(&Request::ApiSocket).await?;
        let stream = reader.into_stream(writer);
        let received = stream.async_io(Interest::READABLE, || receive_descriptor(&stream)).await;
        let listener = received.and_then(|fd| fd.map(|fd| UnixListener::from_std(fd.into())).transpose());
        listener.map_err(|source| ShimClientError::Io { action: "read from", bundle: bundle.into(), source })
    })
    .await
}

/// Reads the first byte of the reply, which carries the descriptor unless the reply is an error.
fn receive_descriptor(stream: &UnixStream) -> io::Result<Option<OwnedFd>> {
    let received = descriptors::receive(stream, &mut [0], 1)?;
    // The kernel drops the descriptor if this process has too many open files.
    if received.bytes == 0 || received.is_truncated {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    Ok(received.descriptors.into_iter().next())
}
