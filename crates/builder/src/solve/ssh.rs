//! `RUN --mount=type=ssh`: a socket in the container that forwards to an SSH agent on the client.
//!
//! A process may only list the agent's keys and request signatures. Each message is forwarded individually
//! (draft-miller-ssh-agent).

use std::os::fd::AsRawFd;
use std::os::unix::fs::chown;
use std::path::PathBuf;
use std::sync::Arc;

use agent::Error;
use rustix::fs::{Mode, OFlags, chmod};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{UnixListener, UnixStream};
use tokio::task::JoinSet;

use super::builder::Builder;
use super::error::Result;

/// Maximum message size in bytes, the same as in OpenSSH.
const MESSAGE_MAX: u32 = 256 << 10;
/// Maximum number of concurrent connections to the socket.
const MAX_CONNECTIONS: usize = 32;
/// The `SSH_AGENT_FAILURE` message, including its length prefix.
const FAILURE: &[u8] = &[0, 0, 0, 1, 5];
/// The permitted message types: `SSH_AGENTC_REQUEST_IDENTITIES` and `SSH_AGENTC_SIGN_REQUEST`.
const ALLOWED: [u8; 2] = [11, 13];

/// A forwarded SSH agent socket, served until this value is dropped.
pub struct AgentSocket {
    pub path: PathBuf,
    _work: JoinSet<()>,
}

impl Builder {
    /// Opens a socket that forwards to the client's SSH agent `id`.
    pub(super) fn forward_agent(
        self: &Arc<Builder>,
        id: &str,
        (mode, uid, gid): (u32, u32, u32),
    ) -> Result<AgentSocket> {
        let dir = self.scratch.path().join(format!("ssh-{}", agent::random::bits128()?));
        std::fs::create_dir(&dir).map_err(Error::io("create", &dir))?;
        let path = dir.join("agent");
        let flags = OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC;
        let handle = rustix::fs::open(&dir, flags, Mode::empty()).map_err(Error::io("open", &dir))?;

        // Bind through `/proc/self/fd` to avoid the length limit on Unix socket paths.
        let short = format!("/proc/self/fd/{}/agent", handle.as_raw_fd());
        let listener = UnixListener::bind(short).map_err(Error::io("listen on", &path))?;
        image::check_owner(uid, gid).map_err(Error::io("set the owner of", &path))?;
        chown(&path, Some(uid), Some(gid)).map_err(Error::io("set the owner of", &path))?;
        chmod(&path, Mode::from_raw_mode(mode)).map_err(Error::io("set the mode of", &path))?;

        let builder = self.clone();
        let id = id.to_owned();
        let mut work = JoinSet::new();
        work.spawn(async move { builder.accept_agent_connections(listener, id).await });
        Ok(AgentSocket { path, _work: work })
    }

    async fn accept_agent_connections(self: Arc<Builder>, listener: UnixListener, id: String) {
        let mut clients = JoinSet::new();
        while let Ok((stream, _)) = listener.accept().await {
            while clients.len() >= MAX_CONNECTIONS {
                clients.join_next().await;
            }
            let builder = self.clone();
            let id = id.clone();
            clients.spawn(async move {
                // Ignore peers that disconnect or do not speak the agent protocol.
                let _ = builder.serve_agent_connection(stream, &id).await;
            });
        }
    }

    /// Forwards one message to the client's SSH agent and returns the response. The exchange runs in a separate task,
    /// so it completes even if the requesting process exits. Otherwise the next request would receive this response.
    async fn call_agent(self: &Arc<Builder>, id: &str, message: Vec<u8>) -> Option<Vec<u8>> {
        let builder = self.clone();
        let id = id.to_owned();
        tokio::spawn(async move { builder.client.call_agent(&id, message).await.ok() }).await.ok().flatten()
    }

    async fn serve_agent_connection(self: &Arc<Builder>, mut stream: UnixStream, id: &str) -> std::io::Result<()> {
        loop {
            let length = stream.read_u32().await?;
            if length == 0 || length > MESSAGE_MAX {
                return Ok(());
            }

            let mut message = vec![0; length as usize];
            stream.read_exact(&mut message).await?;
            let allowed = ALLOWED.contains(&message[0]);
            let response = if allowed { self.call_agent(id, message).await } else { None };
            match response.filter(|response| !response.is_empty()) {
                Some(response) => {
                    stream.write_u32(u32::try_from(response.len()).unwrap_or(MESSAGE_MAX)).await?;
                    stream.write_all(&response).await?;
                }
                None => stream.write_all(FAILURE).await?,
            }
        }
    }
}
