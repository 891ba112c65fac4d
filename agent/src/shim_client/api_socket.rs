//! Fetches a container's API socket from its shim.

use std::io::{self, IoSliceMut};
use std::mem::MaybeUninit;
use std::os::fd::OwnedFd;
use std::path::Path;

use model::shim::Request;
use rustix::net::{RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, recvmsg};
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
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
    let mut ancillary = RecvAncillaryBuffer::new(&mut space);
    let received = recvmsg(stream, &mut [IoSliceMut::new(&mut [0])], &mut ancillary, RecvFlags::CMSG_CLOEXEC)?;
    // The kernel drops the descriptor if this process has too many open files.
    if received.bytes == 0 || received.flags.contains(rustix::net::ReturnFlags::CTRUNC) {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    Ok(ancillary.drain().find_map(|message| match message {
        RecvAncillaryMessage::ScmRights(mut descriptors) => descriptors.next(),
        _ => None,
    }))
}
