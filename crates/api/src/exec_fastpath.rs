//! The exec fast path: pipes that connect a local client directly to a shim, so that exec I/O skips the daemon.
//!
//! A client that connects to the [`PipeBroker`] receives [`ClientPipes`]: one end each of two new pipes, and a ticket
//! for the other ends. The client then passes the ticket in its exec request.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use model::shim::frame::{HEADER_LEN, Kind};
use parking_lot::Mutex;
use ring::rand::{SecureRandom, SystemRandom};
use rustix::io::Errno;
use rustix::pipe::{PIPE_BUF, SpliceFlags, fcntl_getpipe_size, splice};
use sys::descriptors;
use tokio::io::{AsyncReadExt, AsyncWriteExt, Interest};
use tokio::net::unix::pipe::Receiver;
use tokio::net::{UnixListener, UnixStream};

/// How long a client waits to receive its pipes. It is also how long the broker pauses after `accept` fails, to wait
/// for free file descriptors.
const TIMEOUT: Duration = Duration::from_secs(1);
/// The size of the output read buffer, in bytes.
const CHUNK: usize = 256 * 1024;
/// The minimum frame size for splice(2). Smaller frames are copied, because spliced buffers are not merged and a few
/// short lines would fill a pipe.
const MIN_SPLICE_BYTES: usize = 16 * 1024;

/// The ends of the input pipe and the output pipe, in that order, that belong to one side (the client or the shim).
pub type PipeEnds = [OwnedFd; 2];
type Ticket = [u8; 32];

/// Returns the path of the pipe broker's socket, given the daemon's API `socket`.
pub fn broker_socket_path(socket: &Path) -> PathBuf {
    socket.with_extension("exec")
}

/// Hands out exec pipes to local clients, and holds the shim's ends while the client stays connected.
#[derive(Debug, Default)]
pub struct PipeBroker(Mutex<BTreeMap<Ticket, PipeEnds>>);

impl PipeBroker {
    /// Accepts connections and sends each client a pair of pipes.
    pub async fn serve(self: Arc<Self>, listener: UnixListener) {
        loop {
            match listener.accept().await {
                // Ignore failures: a client without pipes streams through the daemon instead.
                Ok((client, _)) => drop(tokio::spawn(self.clone().offer(client))),
                Err(_) => tokio::time::sleep(TIMEOUT).await,
            }
        }
    }

    async fn offer(self: Arc<Self>, mut client: UnixStream) -> Option<()> {
        let mut ticket = Ticket::default();
        SystemRandom::new().fill(&mut ticket).ok()?;
        let (stdin, input_writer) = io::pipe().ok()?;
        let (output_reader, output) = io::pipe().ok()?;
        self.0.lock().insert(ticket, [stdin.into(), output.into()]);
        if send(&mut client, &ticket, [input_writer.into(), output_reader.into()]).await.is_ok() {
            // The client sends nothing, so this read waits until it disconnects.
            let _ = client.read_u8().await;
        }
        self.redeem(&ticket).map(drop)
    }

    /// Removes and returns the shim's pipe ends for `ticket`. Each ticket can be redeemed once.
    pub fn redeem(&self, ticket: &[u8]) -> Option<PipeEnds> {
        self.0.lock().remove(ticket)
    }
}

/// Sends `bytes` on `stream`, passing `ends` along with `SCM_RIGHTS`.
///
/// # Errors
/// Returns the errors of sendmsg(2) and write(2).
pub async fn send(stream: &mut UnixStream, bytes: &[u8], ends: PipeEnds) -> io::Result<()> {
    let attempt = || Ok(descriptors::send(&*stream, bytes, &ends.each_ref().map(AsFd::as_fd))?);
    let sent = stream.async_io(Interest::WRITABLE, attempt).await?;
    stream.write_all(&bytes[sent..]).await
}

/// The client's ends of the exec pipes, while it is still unknown whether a shim has accepted the other ends.
#[derive(Debug)]
pub struct ClientPipes {
    /// The ticket to include in the exec start request.
    pub ticket: Ticket,
    broker: UnixStream,
    input: OwnedFd,
    output: Receiver,
}

impl ClientPipes {
    /// Requests pipes from the daemon whose API socket is `socket`. Returns `None` if the daemon does not provide them.
    pub async fn fetch(socket: &Path) -> Option<Self> {
        let broker = UnixStream::connect(broker_socket_path(socket)).await.ok()?;
        // If the socket is forwarded into `/tmp`, any user could listen next to it. Trust only root and the current
        // user.
        broker.peer_cred().ok().filter(|peer| [0, rustix::process::geteuid().as_raw()].contains(&peer.uid()))?;
        let mut ticket = Ticket::default();
        let receive = broker.async_io(Interest::READABLE, || {
            let mut ends = descriptors::receive(&broker, &mut ticket, 2)?.descriptors.into_iter();
            Ok(ends.next().zip(ends.next()))
        });

        let (input, output) = tokio::time::timeout(TIMEOUT, receive).await.ok()?.ok()??;
        Some(Self { ticket, broker, input, output: Receiver::from_owned_fd(output).ok()? })
    }

    /// Returns the exec's input and output, or `None` if the shim did not accept the pipes. Call this after the exec
    /// has started.
    pub async fn into_streams(mut self) -> Option<(OwnedFd, Output)> {
        // Disconnecting makes the broker close unredeemed ends.
        drop(self.broker);
        self.output.read_exact(&mut [0; HEADER_LEN]).await.ok()?;
        Some((self.input, Output(self.output)))
    }
}

/// The part of a process's output that arrives on the fast path. Any remaining output arrives through the daemon.
#[derive(Debug)]
pub struct Output(Receiver);

impl Output {
    /// Copies the output to `stdout` and `stderr` until the pipe closes, which may happen mid-frame. Blocks the thread
    /// while a destination is full.
    ///
    /// # Errors
    /// Returns any read or write error.
    pub async fn copy_to(mut self, stdout: Option<&File>, stderr: Option<&File>) -> io::Result<()> {
        let mut header = [0; HEADER_LEN];
        let mut buffer = vec![0; CHUNK];
        // Headers are written atomically, so a single read returns a complete header.
        while self.0.read(&mut header).await? == HEADER_LEN {
            let [length @ .., kind] = header;
            let mut remaining = (u32::from_be_bytes(length) as usize).saturating_sub(1);
            let file = if kind == Kind::Stderr as u8 { stderr } else { stdout };
            let pipe = file.filter(|file| remaining >= MIN_SPLICE_BYTES && fcntl_getpipe_size(file).is_ok());
            while remaining > 0 {
                let count = match pipe.map(|pipe| splice(&self.0, None, pipe, None, remaining, SpliceFlags::NONBLOCK)) {
                    Some(Ok(count)) => count,
                    // Either the source or the destination is not ready. Fall back to a small copy, which waits until
                    // both are.
                    Some(Err(Errno::AGAIN)) => self.copy(&mut buffer[..remaining.min(PIPE_BUF)], file).await?,
                    _ => self.copy(&mut buffer[..remaining.min(CHUNK)], file).await?,
                };
                if count == 0 {
                    return Ok(());
                }
                remaining -= count;
            }
        }
        Ok(())
    }

    async fn copy(&mut self, buffer: &mut [u8], to: Option<&File>) -> io::Result<usize> {
        let count = self.0.read(buffer).await?;
        to.map_or(Ok(()), |file| crate::blocking_io::write_all(file, &buffer[..count]))?;
        Ok(count)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn offered() -> (Arc<PipeBroker>, ClientPipes) {
        let dir = tempfile::tempdir().unwrap();
        let broker = Arc::<PipeBroker>::default();
        let socket = dir.path().join("orca.sock");
        assert!(ClientPipes::fetch(&socket).await.is_none());
        tokio::spawn(broker.clone().serve(UnixListener::bind(broker_socket_path(&socket)).unwrap()));
        (broker, ClientPipes::fetch(&socket).await.unwrap())
    }

    #[tokio::test]
    async fn unredeemed_pipes_are_closed() {
        let (broker, offer) = offered().await;
        assert!(broker.redeem(&[]).is_none());
        assert!(broker.redeem(&[0; 32]).is_none());
        assert!(offer.into_streams().await.is_none());
        assert!(broker.0.lock().is_empty());
    }

    #[tokio::test]
    async fn truncated_last_frame_is_copied_without_error() {
        let (broker, offer) = offered().await;
        let [_, output] = broker.redeem(&offer.ticket).unwrap();
        rustix::io::write(output, b"\0\0\0\x01\x02\0\0\0\x03\x03no\0\x01\0\0\x02cut").unwrap();
        let [(out, stdout), (err, stderr)] = [(); 2].map(|()| io::pipe().unwrap());
        let files = [stdout, stderr].map(|end| File::from(OwnedFd::from(end)));
        offer.into_streams().await.unwrap().1.copy_to(files.first(), files.last()).await.unwrap();
        drop(files);
        assert_eq!([out, err].map(|end| io::read_to_string(end).unwrap()), ["cut", "no"]);
    }
}
