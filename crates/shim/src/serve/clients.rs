//! Client connections. Buffers are bounded in both directions, so a client that stops reading affects only itself.

use std::io::{IoSlice, Write};
use std::os::fd::{AsRawFd, BorrowedFd, OwnedFd, RawFd};
use std::os::unix::net::UnixStream;

use model::shim::Reply;
use model::shim::frame::{self, HEADER_LEN, Kind, MAX_PAYLOAD, SOCKET_BUFFER};
use rustix::buffer::spare_capacity;
use rustix::io::{Errno, read, retry_on_intr};
use rustix::net::sockopt::set_socket_send_buffer_size;
use sys::descriptors;

use super::Supervisor;
use super::backlog::{self, Backlog};

/// Maximum bytes of unsent container output per attached client. A client that exceeds this is disconnected, unless it
/// is lossless.
const OUTPUT_LIMIT: usize = 1 << 20;
/// Once a client has this many bytes of unsent output, the shim stops reading from the pipes that produce the output.
const BACKPRESSURE: usize = 256 * 1024;
/// Number of bytes read from a client per call. Matches the size of the daemon's largest stdin frame, which avoids
/// moving partial frames within the buffer.
const INPUT_CHUNK: usize = HEADER_LEN + 256 * 1024;
/// Maximum number of concurrent connections.
const MAX_CLIENTS: usize = 256;

/// The purpose of a client connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    /// The client has not sent `Hello` yet.
    New,
    /// The client sends requests and receives replies.
    Control,
    /// The client is attached to the container's streams.
    Attached {
        /// Whether the client writes to the container's standard input.
        stdin: bool,
        /// Whether the client receives standard output.
        stdout: bool,
        /// Whether the client receives standard error.
        stderr: bool,
        /// Whether a slow client blocks the container's output instead of being disconnected.
        lossless: bool,
    },
    /// The client started the exec process with this ID and handles its input and output.
    Exec(u64),
}

/// A connection to the shim's control socket.
pub struct Client {
    /// A unique ID that is never reused.
    pub id: u64,
    pub role: Role,
    /// Whether the client is waiting for the exit record.
    pub waits_for_exit: bool,
    /// The input and output pipes for the client's exec, if it passed them with `Hello`.
    pub pipes: Option<(OwnedFd, OwnedFd)>,
    stream: UnixStream,
    input: Vec<u8>,
    output: Backlog,
    closing: bool,
}

impl Client {
    /// Returns the file descriptor and the events to poll for. If `throttled` is set, does not poll for input.
    pub fn interest(&self, throttled: bool) -> (RawFd, i16) {
        let mut events = 0;
        if !throttled && !self.closing {
            events |= libc::POLLIN;
        }
        if self.has_output() {
            events |= libc::POLLOUT;
        }
        (self.stream.as_raw_fd(), events)
    }

    /// Returns whether output is queued for the client.
    pub fn has_output(&self) -> bool {
        !self.output.is_empty()
    }

    /// Returns the number of queued bytes.
    pub fn unsent(&self) -> usize {
        self.output.len()
    }

    /// Returns whether the client is so far behind that its output source should be paused.
    pub fn is_behind(&self) -> bool {
        self.output.len() > BACKPRESSURE
    }

    /// Queues a reply.
    pub fn reply(&mut self, reply: &Reply) {
        self.output.extend(&encode_reply(reply));
    }

    /// Sends a reply together with a file descriptor. Descriptors cannot be queued, so this closes the connection of a
    /// client that is not ready to receive.
    pub fn reply_with_descriptor(&mut self, reply: &Reply, descriptor: BorrowedFd<'_>) {
        if self.has_output() {
            return self.close();
        }

        let framed = encode_reply(reply);
        match descriptors::send(&self.stream, &framed, &[descriptor]) {
            Ok(sent) => self.output.extend(&framed[sent..]),
            Err(_) => self.close(),
        }
    }

    /// Sends process output to the client and queues whatever cannot be written immediately.
    pub fn send(&mut self, kind: Kind, bytes: &[u8]) {
        for chunk in bytes.chunks(MAX_PAYLOAD) {
            // This cannot fail, because the chunk is at most MAX_PAYLOAD bytes.
            let Ok(header) = frame::header(kind, chunk.len()) else { return };
            let sent = if self.has_output() { 0 } else { self.write_now(&header, chunk) };
            self.output.extend(header.get(sent..).unwrap_or_default());
            self.output.extend(&chunk[sent.saturating_sub(header.len())..]);
        }
    }

    /// Writes `header` and `payload` without blocking and returns the number of bytes written. Returns 0 on error; the
    /// next flush hits the same error and handles it.
    fn write_now(&mut self, header: &[u8], payload: &[u8]) -> usize {
        self.stream.write_vectored(&[IoSlice::new(header), IoSlice::new(payload)]).unwrap_or(0)
    }

    /// Returns whether the container's output must be paused, which is the case if this client is attached in lossless
    /// mode and has fallen behind.
    pub fn blocks_output(&self) -> bool {
        matches!(self.role, Role::Attached { lossless: true, .. }) && !self.closing && self.is_behind()
    }

    /// Returns whether the shim must wait for this client to read its remaining output before exiting.
    pub fn delays_exit(&self) -> bool {
        matches!(self.role, Role::Attached { lossless: true, .. } | Role::Exec(_)) && self.has_output()
    }

    /// Sends container output if the client is attached to that stream. Disconnects a client that is too far behind,
    /// unless it is lossless.
    pub fn send_if_attached(&mut self, kind: Kind, bytes: &[u8]) {
        let Role::Attached { stdout, stderr, lossless, .. } = self.role else { return };
        if self.closing || !(stdout && kind == Kind::Stdout || stderr && kind == Kind::Stderr) {
            return;
        }

        if !lossless && self.output.len() + bytes.len() > OUTPUT_LIMIT {
            let reason = format!(
                "output dropped: this client is more than {OUTPUT_LIMIT} bytes behind; read the remaining output from the container's log"
            );
            self.reply(&Reply::Dropped { reason });
            self.closing = true;
        } else {
            self.send(kind, bytes);
        }
    }

    /// Stops accepting requests. The connection closes once all queued output is sent.
    pub fn close(&mut self) {
        self.closing = true;
    }

    /// Sends as much queued output as possible. Returns `false` if the connection should be dropped.
    pub fn flush(&mut self) -> bool {
        backlog::flush(&mut self.output, &mut self.stream).is_ok() && (self.has_output() || !self.closing)
    }

    /// Frees unused buffer capacity.
    pub fn trim(&mut self) {
        self.input.shrink_to_fit();
        self.output.shrink_to_fit();
    }

    /// Reads available input into the buffer. Returns `false` if the client has disconnected.
    pub fn fill(&mut self) -> bool {
        match retry_on_intr(|| if self.role == Role::New { self.read_hello() } else { self.read_more() }) {
            Ok(count) => count > 0,
            Err(error) => error == Errno::AGAIN,
        }
    }

    fn read_hello(&mut self) -> Result<usize, Errno> {
        let mut bytes = [0; 4096];
        let received = descriptors::receive(&self.stream, &mut bytes, 2)?;
        if !received.descriptors.is_empty() {
            let mut pipes = received.descriptors.into_iter();
            self.pipes = pipes.next().zip(pipes.next());
        }
        self.input.extend_from_slice(&bytes[..received.bytes]);
        Ok(received.bytes)
    }

    fn read_more(&mut self) -> Result<usize, Errno> {
        // Read into spare capacity, because zeroing the buffer would cost as much as the read.
        self.input.reserve(INPUT_CHUNK - self.input.len() % INPUT_CHUNK);
        read(&self.stream, spare_capacity(&mut self.input))
    }

    /// Takes the input buffer for parsing. Return it with [`Self::restore_input`].
    pub fn take_input(&mut self) -> Vec<u8> {
        if self.closing { Vec::new() } else { std::mem::take(&mut self.input) }
    }

    /// Restores the input buffer without its first `taken` bytes, which have been consumed.
    pub fn restore_input(&mut self, mut input: Vec<u8>, taken: usize) {
        input.drain(..taken);
        self.input = input;
    }

    /// Returns whether the connection has stopped accepting requests.
    pub fn is_closing(&self) -> bool {
        self.closing
    }
}

fn encode_reply(reply: &Reply) -> Vec<u8> {
    let bytes = serde_json::to_vec(reply).unwrap_or_default();
    let mut framed = Vec::new();
    // Replies are far smaller than the maximum frame size.
    let _ = frame::encode(Kind::Control, &bytes, &mut framed);
    framed
}

impl Supervisor {
    /// Accepts all pending connections.
    pub(super) fn accept(&mut self) {
        while let Ok((stream, _)) = self.listener.accept() {
            // Connections over the limit are dropped, which closes them.
            if self.clients.len() < MAX_CLIENTS && stream.set_nonblocking(true).is_ok() {
                let _ = set_socket_send_buffer_size(&stream, SOCKET_BUFFER);
                self.next_id += 1;
                self.clients.push(Client {
                    id: self.next_id,
                    role: Role::New,
                    waits_for_exit: false,
                    pipes: None,
                    stream,
                    input: Vec::new(),
                    output: Backlog::new(),
                    closing: false,
                });
            }
        }
    }

    pub(super) fn client(&mut self, id: u64) -> Option<&mut Client> {
        self.clients.iter_mut().find(|client| client.id == id)
    }

    /// Queues a reply for the client `id`, if it is still connected.
    pub(super) fn reply_to(&mut self, id: u64, reply: &Reply) {
        if let Some(client) = self.client(id) {
            client.reply(reply);
        }
    }

    /// Flushes the output of every client and removes the clients that have disconnected.
    pub(super) fn flush_clients(&mut self) {
        let disconnected: Vec<u64> =
            self.clients.iter_mut().filter_map(|client| (!client.flush()).then_some(client.id)).collect();
        for id in disconnected {
            self.remove_client(id);
        }
    }

    /// Removes a disconnected client. Closes the container's standard input if the client was attached to it with
    /// `StdinMode::Once`, and detaches the client's exec if it had one.
    pub(super) fn remove_client(&mut self, id: u64) {
        let Some(index) = self.clients.iter().position(|client| client.id == id) else { return };
        let client = self.clients.swap_remove(index);
        self.forget_holder(id);
        match client.role {
            Role::Attached { stdin: true, .. } if self.spec.stdin == model::shim::StdinMode::Once => {
                self.close_container_input();
            }
            Role::Exec(exec) => self.detach_exec(exec),
            _ => {}
        }

        if self.start_client == Some(id) {
            self.start_client = None;
        }
    }

    /// Returns whether the shim must stop reading from `client` because the process that receives the client's input is
    /// not consuming it, or has not started yet.
    pub(super) fn is_throttled(&self, client: &Client) -> bool {
        match client.role {
            Role::Attached { stdin: true, .. } => self.input.as_ref().is_some_and(super::StdinSink::is_full),
            Role::Exec(exec) => self.execs.iter().any(|e| e.id == exec && e.is_input_full()),
            _ => self.holds.delays(client.id),
        }
    }
}
