//! Passes file descriptors over Unix sockets (unix(7), `SCM_RIGHTS`), and keeps them from other programs.

use std::io::{IoSlice, IoSliceMut};
use std::mem::MaybeUninit;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};

use rustix::io::Errno;
use rustix::net::{
    RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, ReturnFlags, SendAncillaryBuffer, SendAncillaryMessage,
    SendFlags, recvmsg, sendmsg,
};

/// The result of [`receive`].
#[derive(Debug)]
pub struct Received {
    /// The number of bytes read.
    pub bytes: usize,
    /// The descriptors that came with the bytes. They are closed on exec.
    pub descriptors: Vec<OwnedFd>,
    /// Whether the kernel dropped descriptors, because they did not fit or this process has too many open files.
    pub is_truncated: bool,
}

/// Marks every descriptor above standard error as close-on-exec. This is async-signal-safe, and has no effect before
/// Linux 5.11.
pub fn close_others_on_exec() {
    // SAFETY: with this flag, close_range(2) takes no pointers and closes nothing.
    unsafe { libc::syscall(libc::SYS_close_range, 3u32, u32::MAX, libc::CLOSE_RANGE_CLOEXEC) };
}

/// Sends `bytes` with `descriptors` attached, and returns the number of bytes sent.
///
/// # Errors
/// Returns the errors of sendmsg(2).
pub fn send(socket: impl AsFd, bytes: &[u8], descriptors: &[BorrowedFd<'_>]) -> Result<usize, Errno> {
    let mut space = vec![MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(descriptors.len()))];
    let mut ancillary = SendAncillaryBuffer::new(&mut space);
    ancillary.push(SendAncillaryMessage::ScmRights(descriptors));
    sendmsg(socket, &[IoSlice::new(bytes)], &mut ancillary, SendFlags::NOSIGNAL)
}

/// Reads into `buffer`, with room for at least `capacity` descriptors.
///
/// # Errors
/// Returns the errors of recvmsg(2).
pub fn receive(socket: impl AsFd, buffer: &mut [u8], capacity: usize) -> Result<Received, Errno> {
    let mut space = vec![MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(capacity))];
    let mut ancillary = RecvAncillaryBuffer::new(&mut space);
    let message = recvmsg(socket, &mut [IoSliceMut::new(buffer)], &mut ancillary, RecvFlags::CMSG_CLOEXEC)?;

    let descriptors = match ancillary.drain().next() {
        Some(RecvAncillaryMessage::ScmRights(descriptors)) => descriptors.collect(),
        _ => Vec::new(),
    };
    Ok(Received { bytes: message.bytes, descriptors, is_truncated: message.flags.contains(ReturnFlags::CTRUNC) })
}

#[cfg(test)]
mod tests {
    use std::os::unix::net::UnixStream;

    use super::*;

    #[test]
    fn descriptors_arrive_with_their_bytes() {
        let (sender, peer) = UnixStream::pair().unwrap();
        let file = tempfile::tempfile().unwrap();

        for count in 0..=2 {
            assert_eq!(send(&sender, b"ab", &vec![file.as_fd(); count]), Ok(2));
            let received = receive(&peer, &mut [0; 8], 2).unwrap();
            assert_eq!(received.bytes, 2);
            assert_eq!(received.descriptors.len(), count);
            assert!(!received.is_truncated);
        }

        send(&sender, b"a", &[file.as_fd(); 16]).unwrap();
        assert!(receive(&peer, &mut [0], 1).unwrap().is_truncated);
    }
}
