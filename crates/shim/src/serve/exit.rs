//! Shutdown: everything between the exit of the container's init process and the exit of the shim.

use std::io::ErrorKind;
use std::time::{Duration, Instant};

use model::shim::{EXIT_FILE, ExitRecord, Reply, SPEC_VERSION};

use super::{Client, DRAIN_GRACE, Phase, Supervisor};
use crate::error::{Result, ShimError};

/// Maximum time to keep reading output after the container exits, even if other processes keep writing.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(2);
/// How long clients have to read their remaining output.
const CLIENT_FLUSH_TIMEOUT: Duration = Duration::from_millis(500);
/// How long to keep sending queued messages to the log server.
const LOG_FLUSH_TIMEOUT: Duration = Duration::from_secs(2);
/// How long to wait for a client attached in lossless mode that has stopped reading its output.
const LOSSLESS_FLUSH_TIMEOUT: Duration = Duration::from_secs(10);
/// Delay between attempts to write the exit record.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// The exit status and exit time of the init process.
pub struct InitExit {
    status: i32,
    at: u64,
    /// The time after which the shim stops waiting for more output.
    pub deadline: Instant,
}

/// Returns the exit code and the terminating signal for a wait(2) status.
pub fn decode_status(status: i32) -> (u8, Option<i32>) {
    if libc::WIFSIGNALED(status) {
        let signal = libc::WTERMSIG(status);
        (u8::try_from(128 + signal).unwrap_or(u8::MAX), Some(signal))
    } else {
        (u8::try_from(libc::WEXITSTATUS(status)).unwrap_or(u8::MAX), None)
    }
}

impl Supervisor {
    /// Reaps every exited child: the init process, execs and adopted orphans. A single unreaped process would keep the
    /// PID namespace alive.
    pub(super) fn reap(&mut self) {
        loop {
            let mut status = 0;
            // SAFETY: waitpid(2) writes to one valid integer.
            let pid = unsafe { libc::waitpid(-1, &raw mut status, libc::WNOHANG | libc::__WALL) };
            if pid <= 0 {
                return;
            }
            if pid == self.pid && self.exited.is_none() {
                self.on_init_exit(status);
            } else {
                self.on_exec_exit(pid, decode_status(status).0);
            }
        }
    }

    fn on_init_exit(&mut self, status: i32) {
        // Any start error is in the error pipe by now.
        self.poll_start();
        self.exited = Some(InitExit { status, at: crate::time::now(), deadline: Instant::now() + DRAIN_GRACE });
        self.phase = Phase::Exited;
        self.error_pipe = None;
        self.input = None;

        // Other processes can outlive init if they are execs or the container has no private PID namespace. Kill them.
        if let Err(error) = self.members.kill(|| {}) {
            // Unreaped execs still count as cgroup members. They are reaped in the next iteration.
            if !self.execs.is_empty() {
                return;
            }
            self.log_warning(&error.to_string());
        }
    }

    /// Returns whether the event loop can stop: the container has exited, and its output and execs have either ended or
    /// timed out.
    pub(super) fn is_finished(&mut self) -> bool {
        let Some(ended) = &self.exited else { return false };
        let closed = self.output.stdout.is_none() && self.output.stderr.is_none();
        if closed && self.execs.is_empty() {
            return true;
        }

        let now = Instant::now();
        if now < ended.deadline {
            return false;
        }

        let blocked = self.clients.iter().any(Client::blocks_output);
        let limit = ended.deadline + if blocked { LOSSLESS_FLUSH_TIMEOUT } else { DRAIN_TIMEOUT };
        // Keep reading output that is already available, but only until the time limit.
        now >= limit || !self.has_unread_output() && self.execs.is_empty()
    }

    fn has_unread_output(&self) -> bool {
        let mut polled: Vec<libc::pollfd> = self
            .output_fds()
            .into_iter()
            .flatten()
            .map(|fd| libc::pollfd { fd, events: libc::POLLIN, revents: 0 })
            .collect();
        // SAFETY: the vector is valid for its length. A timeout of 0 does not block.
        unsafe { libc::poll(polled.as_mut_ptr(), polled.len() as libc::nfds_t, 0) };
        polled.iter().any(|poll| poll.revents & libc::POLLIN != 0)
    }

    /// Writes the exit record, removes the container's resources and notifies all clients.
    ///
    /// # Errors
    /// Returns the start error if the container never ran.
    pub(super) fn finish(mut self) -> Result<ExitRecord> {
        self.close_output();
        if let Some(log) = &mut self.log {
            log.drain(LOG_FLUSH_TIMEOUT);
        }

        let record = self.exit_record();
        if let Some(error) = self.failure.take() {
            self.remove_container();
            self.bundle.release_reserve();
            let failure = self.to_failure(&error);
            // Clients that connect from now on find error.json instead.
            let _ = self.bundle.write(model::shim::ERROR_FILE, &serde_json::to_vec(&failure).unwrap_or_default());
            self.send_final_reply(&Reply::Error(failure));
            self.bundle.remove_socket();
            return Err(error);
        }

        // A container that is removed on exit does not need a record that survives a host crash.
        let durable = self.spec.snapshot.as_ref().is_none_or(|snapshot| !snapshot.volatile);
        while let Err(error) = self.bundle.write_exit_record(&record, durable) {
            // A bundle that has been deleted never accepts a file again.
            if matches!(&error, ShimError::Io { source, .. } if source.kind() == ErrorKind::NotFound) {
                break;
            }

            // The record is not lost while the shim runs. Send it to clients and retry until the write succeeds.
            self.log_warning(&format!("{error}; retrying ({EXIT_FILE})"));
            self.accept();
            self.send_final_reply(&Reply::Exit(record.clone()));
            std::thread::sleep(RETRY_DELAY);
        }

        self.remove_container();
        self.accept();
        self.send_final_reply(&Reply::Exit(record.clone()));
        self.bundle.remove_socket();
        Ok(record)
    }

    fn exit_record(&self) -> ExitRecord {
        let (exit_code, signal) = self.exited.as_ref().map_or((u8::MAX, None), |ended| decode_status(ended.status));
        ExitRecord {
            version: SPEC_VERSION,
            run_generation: self.spec.run_generation,
            exit_code,
            signal,
            oom_killed: self.cgroup.oom_kills().is_some_and(|kills| kills > 0),
            started_at: self.started_at.unwrap_or(0),
            finished_at: self.exited.as_ref().map_or(0, |ended| ended.at),
            log_lines_lost: self.log.as_ref().map_or(0, crate::log::Log::dropped_lines),
            reason: None,
        }
    }

    fn remove_container(&mut self) {
        let emptied = self.members.kill(reap_all).map_err(Into::into);
        let results = [emptied, crate::cgroup::remove(&self.spec), self.runtime.delete()];
        for error in results.into_iter().filter_map(Result::err) {
            self.log_warning(&error.to_string());
        }
    }

    /// Sends `reply` to every waiting client and gives all clients a short time to read their remaining output.
    fn send_final_reply(&mut self, reply: &Reply) {
        let start = Instant::now();
        let mut left = usize::MAX;
        let mut last_progress = start;
        let starter = self.start_client.take();
        loop {
            let ids: Vec<u64> = self.clients.iter().map(|client| client.id).collect();
            for id in ids {
                // Respond to requests that arrived just before the exit.
                let _ = self.client(id).is_some_and(Client::fill);
                self.handle_frames(id);
            }

            for client in &mut self.clients {
                if client.waits_for_exit || Some(client.id) == starter {
                    client.reply(reply);
                    client.waits_for_exit = false;
                    client.close();
                }
            }

            self.flush_clients();
            let now = Instant::now();
            let waiting: usize = self.clients.iter().filter(|client| client.delays_exit()).map(Client::unsent).sum();
            if waiting < left {
                (left, last_progress) = (waiting, now);
            }

            let keep_waiting = waiting > 0 && now < last_progress + LOSSLESS_FLUSH_TIMEOUT;
            if !self.clients.iter().any(Client::has_output) || now >= start + CLIENT_FLUSH_TIMEOUT && !keep_waiting {
                return;
            }
            std::thread::sleep(Duration::from_millis(1));
        }
    }
}

/// Reaps all exited children without blocking.
pub fn reap_all() {
    // SAFETY: waitpid(2) accepts a null status.
    while unsafe { libc::waitpid(-1, std::ptr::null_mut(), libc::WNOHANG | libc::__WALL) } > 0 {}
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wait_statuses_map_to_docker_exit_codes() {
        assert_eq!(decode_status(0), (0, None));
        assert_eq!(decode_status(37 << 8), (37, None));
        assert_eq!(decode_status(libc::SIGKILL), (137, Some(libc::SIGKILL)));
        assert_eq!(decode_status(libc::SIGSEGV | 0x80), (139, Some(libc::SIGSEGV)));
    }
}
