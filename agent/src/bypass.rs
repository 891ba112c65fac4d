//! Pipes between a client on this machine and a shim, by which the bytes of an exec go past the daemon (ADR 39).
//!
//! Who connects to the [`Desk`] gets an [`Offer`]: one end of two new pipes, and a ticket for the other ends, which an exec may name.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, IoSlice, IoSliceMut};
use std::mem::MaybeUninit;
use std::os::fd::{AsFd, OwnedFd};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use model::shim::frame::{HEADER, Kind};
use rustix::io::Errno;
use rustix::net::{
    RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer, SendAncillaryMessage, SendFlags,
    recvmsg, sendmsg,
};
use rustix::pipe::{PIPE_BUF, SpliceFlags, fcntl_getpipe_size, splice};
use tokio::io::{AsyncReadExt, AsyncWriteExt, Interest};
use tokio::net::unix::pipe::Receiver;
use tokio::net::{UnixListener, UnixStream};

/// How long a client waits for an offer, and the desk for descriptors to become free.
const PATIENCE: Duration = Duration::from_secs(1);
/// Output that is read at once.
const CHUNK: usize = 256 * 1024;
/// Smaller frames are copied: pieces that are moved are not joined, and a few short lines would fill a pipe.
const WORTH_MOVING: usize = 16 * 1024;

/// One side's ends: of the pipe for input, and of that for output.
pub type Ends = [OwnedFd; 2];
type Ticket = [u8; 32];

/// Where the desk is of the daemon that takes commands at `socket`.
pub fn beside(socket: &Path) -> PathBuf {
    socket.with_extension("exec")
}

/// Keeps the shim's ends for as long as the client stays connected.
#[derive(Debug, Default)]
pub struct Desk(Mutex<BTreeMap<Ticket, Ends>>);

impl Desk {
    fn kept(&self) -> MutexGuard<'_, BTreeMap<Ticket, Ends>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Makes an offer to everybody who comes.
    pub async fn serve(self: Arc<Self>, listener: UnixListener) {
        loop {
            match listener.accept().await {
                // A client that gets none does without.
                Ok((client, _)) => drop(tokio::spawn(self.clone().offer(client))),
                Err(_) => tokio::time::sleep(PATIENCE).await,
            }
        }
    }

    async fn offer(self: Arc<Self>, mut client: UnixStream) -> Option<()> {
        let ticket = crate::random::bits256().ok()?;
        let ((stdin, feed), (follow, output)) = (io::pipe().ok()?, io::pipe().ok()?);
        self.kept().insert(ticket, [stdin.into(), output.into()]);
        if send(&mut client, &ticket, [feed.into(), follow.into()]).await.is_ok() {
            // It says nothing; it goes.
            let _ = client.read_u8().await;
        }
        self.redeem(&ticket).map(drop)
    }

    /// The shim's ends, once.
    pub fn redeem(&self, ticket: &[u8]) -> Option<Ends> {
        self.kept().remove(ticket)
    }
}

/// Sends `bytes`, and gives `ends` away with them.
pub(crate) async fn send(stream: &mut UnixStream, bytes: &[u8], ends: Ends) -> io::Result<()> {
    let attempt = || {
        let ends = ends.each_ref().map(AsFd::as_fd);
        let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(2))];
        let mut ancillary = SendAncillaryBuffer::new(&mut space);
        ancillary.push(SendAncillaryMessage::ScmRights(&ends));
        Ok(sendmsg(&*stream, &[IoSlice::new(bytes)], &mut ancillary, SendFlags::NOSIGNAL)?)
    };
    let sent = stream.async_io(Interest::WRITABLE, attempt).await?;
    stream.write_all(&bytes[sent..]).await
}

/// The client's ends, before it is known whether a shim has the others.
#[derive(Debug)]
pub struct Offer {
    /// For the start of the exec.
    pub ticket: Ticket,
    desk: UnixStream,
    input: OwnedFd,
    output: Receiver,
}

impl Offer {
    /// That of the daemon that takes commands at `socket`, if it makes one.
    pub async fn fetch(socket: &Path) -> Option<Self> {
        let desk = UnixStream::connect(beside(socket)).await.ok()?;
        // Beside a socket that is forwarded to /tmp anybody may listen.
        desk.peer_cred().ok().filter(|peer| [0, rustix::process::geteuid().as_raw()].contains(&peer.uid()))?;
        let mut ticket = Ticket::default();
        let receive = desk.async_io(Interest::READABLE, || {
            let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(2))];
            let mut ancillary = RecvAncillaryBuffer::new(&mut space);
            recvmsg(&desk, &mut [IoSliceMut::new(&mut ticket)], &mut ancillary, RecvFlags::CMSG_CLOEXEC)?;
            Ok(ancillary.drain().find_map(|message| match message {
                RecvAncillaryMessage::ScmRights(mut ends) => ends.next().zip(ends.next()),
                _ => None,
            }))
        });
        let (input, output) = tokio::time::timeout(PATIENCE, receive).await.ok()?.ok()??;
        Some(Self { ticket, desk, input, output: Receiver::from_owned_fd(output).ok()? })
    }

    /// Once the exec has started: its input and output, if its shim has taken the pipes.
    pub async fn taken(mut self) -> Option<(OwnedFd, Output)> {
        // Ends that nobody has asked for are closed by this, as are those that a shim does not know of.
        drop(self.desk);
        self.output.read_exact(&mut [0; HEADER]).await.ok()?;
        Some((self.input, Output(self.output)))
    }
}

/// The first part of a process's output; the rest comes through the daemon.
#[derive(Debug)]
pub struct Output(Receiver);

impl Output {
    /// Writes it to these files until the pipe ends, which it may within a frame. The thread waits for who reads them.
    ///
    /// # Errors
    /// Those of reading and writing.
    pub async fn follow(mut self, stdout: Option<&File>, stderr: Option<&File>) -> io::Result<()> {
        let (mut header, mut buffer) = ([0; HEADER], vec![0; CHUNK]);
        // A header is written at once, so it comes whole.
        while self.0.read(&mut header).await? == HEADER {
            let [length @ .., kind] = header;
            let mut owed = (u32::from_be_bytes(length) as usize).saturating_sub(1);
            let file = if kind == Kind::Stderr as u8 { stderr } else { stdout };
            let pipe = file.filter(|file| owed >= WORTH_MOVING && fcntl_getpipe_size(file).is_ok());
            while owed > 0 {
                let count = match pipe.map(|pipe| splice(&self.0, None, pipe, None, owed, SpliceFlags::NONBLOCK)) {
                    Some(Ok(count)) => count,
                    // Copying a little waits for whichever side is not ready.
                    Some(Err(Errno::AGAIN)) => self.copy(&mut buffer[..owed.min(PIPE_BUF)], file).await?,
                    _ => self.copy(&mut buffer[..owed.min(CHUNK)], file).await?,
                };
                if count == 0 {
                    return Ok(());
                }
                owed -= count;
            }
        }
        Ok(())
    }

    async fn copy(&mut self, buffer: &mut [u8], to: Option<&File>) -> io::Result<usize> {
        let count = self.0.read(buffer).await?;
        to.map_or(Ok(()), |file| crate::blocking::write_all(file, &buffer[..count]))?;
        Ok(count)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn offered() -> (Arc<Desk>, Offer) {
        let (dir, desk) = (tempfile::tempdir().unwrap(), Arc::<Desk>::default());
        let socket = dir.path().join("orca.sock");
        assert!(Offer::fetch(&socket).await.is_none());
        tokio::spawn(desk.clone().serve(UnixListener::bind(beside(&socket)).unwrap()));
        (desk, Offer::fetch(&socket).await.unwrap())
    }

    #[tokio::test]
    async fn pipes_that_nobody_asks_for_are_closed() {
        let (desk, offer) = offered().await;
        assert!(desk.redeem(&[]).is_none() && desk.redeem(&[0; 32]).is_none());
        assert!(offer.taken().await.is_none());
        assert!(desk.kept().is_empty());
    }

    #[tokio::test]
    async fn a_shim_of_an_earlier_release_declines_by_reading() {
        let (desk, offer) = offered().await;
        let (mut daemon, mut shim) = UnixStream::pair().unwrap();
        send(&mut daemon, b"h", desk.redeem(&offer.ticket).unwrap()).await.unwrap();
        assert_eq!(shim.read_u8().await.unwrap(), b'h');
        assert!(offer.taken().await.is_none());
    }

    #[tokio::test]
    async fn output_may_end_within_a_frame() {
        let (desk, offer) = offered().await;
        let [_, output] = desk.redeem(&offer.ticket).unwrap();
        rustix::io::write(output, b"\0\0\0\x01\x02\0\0\0\x03\x03no\0\x01\0\0\x02cut").unwrap();
        let [(out, stdout), (err, stderr)] = [(); 2].map(|()| io::pipe().unwrap());
        let files = [stdout, stderr].map(|end| File::from(OwnedFd::from(end)));
        offer.taken().await.unwrap().1.follow(files.first(), files.last()).await.unwrap();
        drop(files);
        assert_eq!([out, err].map(|end| io::read_to_string(end).unwrap()), ["cut", "no"]);
    }
}
