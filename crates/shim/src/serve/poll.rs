//! One iteration of the event loop: builds the poll set and dispatches the ready events.

use std::os::fd::RawFd;
use std::time::Duration;

use cgroup::access::is_service_manager;
use model::shim::frame::Kind;

use super::splice::Splicer;
use super::{Supervisor, raw_fd};
use crate::log::Stream;

/// Identifies the owner of a polled file descriptor.
#[derive(Debug, Clone, Copy)]
enum EventSource {
    Start,
    ExecStart(u64),
    Output(Stream),
    ExecOutput(u64, Stream),
    ExecWritable(u64, Stream),
    Discarded(RawFd),
    Signals,
    Input,
    ExecInput(u64),
    Listener,
    Log,
    Lease,
    Client(u64),
}

impl Supervisor {
    /// Waits up to `timeout` for events and handles all that are ready.
    pub(super) fn poll_once(&mut self, timeout: Option<Duration>) {
        let (mut polled, sources) = self.poll_set();
        let millis = timeout.map_or(-1, |timeout| i32::try_from(timeout.as_millis()).unwrap_or(i32::MAX));
        // SAFETY: the vector is valid for its length, and poll(2) only writes the `revents` fields.
        let ready = unsafe { libc::poll(polled.as_mut_ptr(), polled.len() as libc::nfds_t, millis) };
        if ready == 0 && self.exited.is_none() && self.execs.iter().all(super::Exec::is_alive) {
            self.release_buffers();
        }

        if ready > 0 {
            for (poll, source) in polled.iter().zip(sources).filter(|(poll, _)| poll.revents != 0) {
                self.dispatch(source, poll.revents);
            }
        }

        if let Some(warning) = self.log.as_mut().and_then(crate::log::Log::advance) {
            self.log_warning(&warning);
        }

        self.enforce_grace_period();
        self.finish_execs();
        self.flush_clients();
        // This comes last, because a client that is removed above may have had a hold.
        self.advance_holds();
    }

    fn poll_set(&self) -> (Vec<libc::pollfd>, Vec<EventSource>) {
        let mut polled = Vec::with_capacity(8 + self.clients.len());
        let mut sources = Vec::with_capacity(8 + self.clients.len());
        let mut add = |fd: RawFd, events: i16, source| {
            polled.push(libc::pollfd { fd, events, revents: 0 });
            sources.push(source);
        };

        // Register the start notifications first, then output, then exits, so that clients receive events in that
        // order.
        if let Some(reader) = &self.error_pipe {
            add(raw_fd(reader), libc::POLLIN, EventSource::Start);
        }

        // Pause the output while the log queue is full (unless the container has exited) or a lossless client is
        // behind.
        let output_paused = self.exited.is_none() && self.log.as_ref().is_some_and(crate::log::Log::is_full)
            || self.clients.iter().any(super::Client::blocks_output);
        for (fd, stream) in self.output_fds().into_iter().zip([Stream::Stdout, Stream::Stderr]) {
            if let Some(fd) = fd.filter(|_| !output_paused) {
                add(fd, libc::POLLIN, EventSource::Output(stream));
            }
        }

        for exec in &self.execs {
            if let Some(fd) = exec.error_pipe.as_ref().map(raw_fd) {
                add(fd, libc::POLLIN, EventSource::ExecStart(exec.id));
            }

            let waiting = exec.splicer.as_ref().and_then(Splicer::blocked);
            if let Some((fd, kind)) = waiting {
                let stream = if kind == Kind::Stderr { Stream::Stderr } else { Stream::Stdout };
                add(fd, libc::POLLOUT, EventSource::ExecWritable(exec.id, stream));
            }

            let behind = waiting.is_some()
                || exec
                    .client
                    .is_some_and(|id| self.clients.iter().any(|client| client.id == id && client.is_behind()));
            for (fd, stream) in [(&exec.stdout, Stream::Stdout), (&exec.stderr, Stream::Stderr)] {
                if let Some(fd) = fd.as_ref().filter(|_| !behind) {
                    add(raw_fd(fd), libc::POLLIN, EventSource::ExecOutput(exec.id, stream));
                }
            }

            if let Some(sink) = exec.stdin.as_ref().filter(|sink| sink.has_pending()) {
                add(sink.raw_fd(), libc::POLLOUT, EventSource::ExecInput(exec.id));
            }
        }

        for fd in self.discarded.fds() {
            add(fd, libc::POLLIN, EventSource::Discarded(fd));
        }

        add(raw_fd(&self.signals), libc::POLLIN, EventSource::Signals);
        if let Some(sink) = self.input.as_ref().filter(|sink| sink.has_pending()) {
            add(sink.raw_fd(), libc::POLLOUT, EventSource::Input);
        }

        add(raw_fd(&self.listener), libc::POLLIN, EventSource::Listener);
        if let Some((fd, events)) = self.log.as_ref().and_then(crate::log::Log::interest) {
            add(fd, events, EventSource::Log);
        }
        if let Some(lease) = self.lease.as_ref().filter(|_| self.exited.is_none()) {
            add(lease.raw_fd(), libc::POLLIN, EventSource::Lease);
        }

        for client in &self.clients {
            let (fd, events) = client.interest(self.is_throttled(client));
            add(fd, events, EventSource::Client(client.id));
        }
        (polled, sources)
    }

    fn dispatch(&mut self, source: EventSource, events: i16) {
        match source {
            EventSource::Start => self.poll_start(),
            EventSource::ExecStart(id) => self.poll_exec_start(id),
            EventSource::Output(stream) => self.pump(stream),
            EventSource::ExecOutput(id, stream) => self.forward_exec_output(id, stream, events & libc::POLLHUP != 0),
            EventSource::ExecWritable(id, stream) => {
                self.forward_exec_output(id, stream, false);
                // Standard output is polled first and would starve standard error when the reader is slow.
                if matches!(stream, Stream::Stdout) {
                    self.forward_exec_output(id, Stream::Stderr, false);
                }
            }
            EventSource::Discarded(fd) => self.discarded.drain(fd, &mut self.buffer),
            EventSource::Signals => self.read_signals(),
            EventSource::Input => {
                if self.input.as_mut().is_some_and(|sink| !sink.flush()) {
                    self.input = None;
                }
                self.handle_buffered_frames();
            }
            EventSource::ExecInput(id) => {
                self.flush_exec_input(id);
                self.handle_buffered_frames();
            }
            EventSource::Listener => self.accept(),
            // The log is advanced in every iteration anyway.
            EventSource::Log => {}
            EventSource::Lease => self.enforce_lease(),
            EventSource::Client(id) => self.on_client_ready(id, events),
        }
    }

    /// Handles frames that were buffered while a client was throttled, because poll does not report them.
    fn handle_buffered_frames(&mut self) {
        let ids: Vec<u64> = self.clients.iter().map(|client| client.id).collect();
        for id in ids {
            self.handle_frames(id);
        }
    }

    fn on_client_ready(&mut self, id: u64, events: i16) {
        if events & (libc::POLLIN | libc::POLLHUP | libc::POLLERR) != 0 {
            let alive = self.client(id).is_some_and(super::Client::fill);
            self.handle_frames(id);
            if !alive {
                self.remove_client(id);
            }
        }
    }

    fn read_signals(&mut self) {
        let mut children = false;
        while let Ok(Some(info)) = self.signals.read_signal() {
            match (i32::try_from(info.ssi_signo), info.ssi_pid) {
                (Ok(libc::SIGCHLD), _) => children = true,
                // At the end of a shutdown, init signals all processes, including the container's.
                (Ok(libc::SIGTERM), sender) if is_service_manager(sender) => self.record_shutdown(),
                (Ok(libc::SIGURG), sender) if is_service_manager(sender) => self.stop_with_scope(),
                _ => {}
            }
        }
        // No signal ends a shim. It exits only when its container does.
        if children {
            self.reap();
        }
    }
}
