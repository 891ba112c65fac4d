//! Passes file descriptors from one netd to the next (unix(7), `SCM_RIGHTS`).

use std::io;
use std::os::fd::{BorrowedFd, OwnedFd};

use tokio::io::Interest;
use tokio::net::UnixStream;

use super::protocol::{Handover, HandoverItem};
use crate::Error;

/// Number of descriptors per message. The kernel allows at most 253.
const FDS_PER_MESSAGE: usize = 200;

fn failed(step: &'static str) -> impl Fn(io::Error) -> Error {
    move |source| Error::Socket { step, source }
}

/// Sends descriptors in order.
pub(super) async fn send(stream: &UnixStream, descriptors: &[BorrowedFd<'_>]) -> Result<(), Error> {
    for chunk in descriptors.chunks(FDS_PER_MESSAGE) {
        let send = || sys::descriptors::send(stream, &[0], chunk).map_err(io::Error::from);
        stream.async_io(Interest::WRITABLE, send).await.map_err(failed("send file descriptors to the new netd"))?;
    }
    Ok(())
}

/// Receives the file descriptors that `handover` describes.
pub(super) async fn receive(stream: &UnixStream, handover: &Handover) -> Result<Vec<OwnedFd>, Error> {
    let count = handover.handover_items.iter().map(|held| match held {
        HandoverItem::Container { .. } => 2,
        HandoverItem::Port { descriptors, .. } => *descriptors,
        HandoverItem::Mesh { queues, sockets, ingress, .. } => queues.saturating_add(*sockets).saturating_add(*ingress),
    });

    let count = count.fold(0, usize::saturating_add);
    let mut received: Vec<OwnedFd> = Vec::new();
    while received.len() < count {
        let more = stream.async_io(Interest::READABLE, || receive_some(stream)).await;
        let more = more.map_err(failed("receive file descriptors from the previous netd"))?;
        if more.is_empty() {
            return Err(Error::Malformed { what: "the file descriptors of the previous netd" });
        }
        received.extend(more);
    }
    Ok(received)
}

fn receive_some(stream: &UnixStream) -> io::Result<Vec<OwnedFd>> {
    let received = sys::descriptors::receive(stream, &mut [0], FDS_PER_MESSAGE)?;
    if received.is_truncated {
        return Err(rustix::io::Errno::NOBUFS.into());
    }
    Ok(received.descriptors)
}
