//! Starts, finds and kills proxy processes. Their identity comes from the kernel, never from their replies.

use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use futures::FutureExt;
use model::proxy::PROXY_UID;
use model::proxy::control::{READY, Reply, Request, socket_path};
use rustix::process::{Pid, PidfdFlags, Signal, pidfd_open, pidfd_send_signal};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, BufReader};
use tokio::net::UnixStream;
use tokio::net::unix::pipe;
use tokio::time::timeout;

use super::client::{self, REPLY_TIMEOUT};

const START_MESSAGE_MAX_BYTES: u64 = 1024;

/// A proxy process. It keeps running when this handle is dropped.
pub struct Process {
    pub pid: u32,
    pub socket: PathBuf,
    /// Becomes readable when the process exits. The pipe type only registers it with the runtime.
    pidfd: pipe::Receiver,
}

impl Process {
    /// Starts a proxy without routes or listeners, and waits until it accepts requests.
    pub async fn start(command: Command, socket_dir: &Path, log_dir: &Path) -> io::Result<Self> {
        if !sys::userns::maps_uid(PROXY_UID) || !sys::userns::maps_gid(PROXY_UID) {
            return Err(io::Error::other(format!(
                "the proxy runs as user and group {PROXY_UID}; {}",
                sys::userns::more_ids_remedy(PROXY_UID.into(), "/etc/subuid and /etc/subgid")
            )));
        }

        image::permissions::ensure_dir(socket_dir, 0o700)?;
        let mut command = tokio::process::Command::from(command);
        let mut child = command.args([socket_dir, log_dir]).env_clear().stdout(Stdio::piped()).spawn()?;
        let (pid, output) = child.id().zip(child.stdout.take()).ok_or(io::ErrorKind::BrokenPipe)?;
        let process = Self::open(pid, socket_path(socket_dir, pid))?;
        tokio::spawn(async move { child.wait().await });

        let mut lines = BufReader::new(output.take(START_MESSAGE_MAX_BYTES)).lines();
        let reason = match timeout(REPLY_TIMEOUT, lines.next_line()).await {
            Ok(Ok(Some(line))) if line == READY => return Ok(process.in_scope()),
            Ok(Ok(Some(line))) => line,
            Ok(_) => "the process exited during startup".into(),
            Err(_) => format!("the process did not start within {REPLY_TIMEOUT:?}"),
        };

        process.kill().await;
        Err(io::Error::other(reason))
    }

    /// Returns the proxies that earlier daemons started, and removes the sockets of those that have exited.
    pub async fn find_all(socket_dir: &Path) -> Vec<Self> {
        let paths = std::fs::read_dir(socket_dir).into_iter().flatten().flatten().map(|entry| entry.path());
        let paths: Vec<PathBuf> = paths.collect();
        let mut found = Vec::new();
        for path in paths {
            match Self::find(&path).await {
                Some(process) => found.push(process.in_scope()),
                None => drop(std::fs::remove_file(path)),
            }
        }
        found
    }

    async fn find(socket: &Path) -> Option<Self> {
        let pid = UnixStream::connect(socket).await.ok()?.peer_cred().ok()?.pid()?;
        let process = Self::open(pid.cast_unsigned(), socket.to_owned()).ok()?;
        // A compromised proxy could pass its socket to a child and exit, so that another process gets its PID.
        let status = std::fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
        status.contains(&format!("\nUid:\t{PROXY_UID}\t")).then_some(process)
    }

    fn open(pid: u32, socket: PathBuf) -> io::Result<Self> {
        let pidfd = pidfd_open(Pid::from_raw(pid.cast_signed()).ok_or(io::ErrorKind::NotFound)?, PidfdFlags::empty())?;
        Ok(Self { pid, socket, pidfd: pipe::Receiver::from_owned_fd_unchecked(pidfd)? })
    }

    fn in_scope(self) -> Self {
        crate::reexec::move_to_scope("proxy", self.pid);
        self
    }

    /// Returns whether the process is known to run the same file as the daemon.
    pub fn runs_current_binary(&self) -> bool {
        let file = |path: &str| std::fs::metadata(path).map(|file| (file.dev(), file.ino())).ok();
        file(&format!("/proc/{}/exe", self.pid)) == file("/proc/self/exe")
    }

    pub async fn call(&self, request: &Request) -> io::Result<Reply> {
        Ok(client::call(&self.socket, request, &[]).await?.0)
    }

    pub async fn exited(&self) {
        let _ = self.pidfd.readable().await;
    }

    pub fn has_exited(&self) -> bool {
        self.exited().now_or_never().is_some()
    }

    /// Kills the process if it is still running, waits for its exit, and removes its socket.
    pub async fn kill(&self) {
        let _ = pidfd_send_signal(&self.pidfd, Signal::KILL);
        let _ = timeout(REPLY_TIMEOUT, self.exited()).await;
        let _ = std::fs::remove_file(&self.socket);
    }
}
