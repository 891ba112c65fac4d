//! SSH agent forwarding for `RUN`: either an existing agent (`--ssh default`, `--ssh ID=SOCKET`) or a temporary agent
//! loaded with key files (`--ssh ID=KEY`).

use std::io::{BufRead, BufReader, Read, Write};
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use sys::watchdog::Watchdog;

use crate::environment;
use crate::error::{Error, Result};

/// The maximum size of an agent response in bytes, the same as in OpenSSH.
const MAX_RESPONSE_BYTES: u32 = 256 << 10;

/// How long to wait for an agent response. The agent may prompt its user before signing.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(120);

/// The script that `ssh-agent` runs. The script prints the agent's socket path, waits until its own standard input is
/// closed, and then kills the agent.
const WATCHDOG_SCRIPT: &str = "trap '' INT; echo \"$SSH_AUTH_SOCK\"; cat > /dev/null; kill \"$SSH_AGENT_PID\"";

/// An SSH agent that is forwarded to a build.
#[derive(Debug)]
pub struct SshAgent {
    /// The ID that Dockerfiles use to refer to the agent.
    pub id: String,
    socket: PathBuf,
    /// Stops the agent on drop. Set only if the agent was started for this build.
    _watchdog: Option<Watchdog>,
}

impl SshAgent {
    /// Parses `ID[=SOCKET|=KEY[,KEY]]`, and starts an agent if key files are given. The socket defaults to
    /// `SSH_AUTH_SOCK`.
    pub fn parse(text: &str) -> Result<SshAgent> {
        let invalid = |reason: String| Error::Flag { flag: "--ssh", value: text.to_owned(), reason };
        let (id, given) = text.split_once('=').unwrap_or((text, ""));
        let id = if id.is_empty() { "default" } else { id }.to_owned();
        let from_env = || environment::path("SSH_AUTH_SOCK");
        let socket = if given.is_empty() { from_env() } else { Some(PathBuf::from(given)) };
        let socket = socket.ok_or_else(|| invalid("no SSH agent found: SSH_AUTH_SOCK is not set".into()))?;
        if std::fs::metadata(&socket).is_ok_and(|found| found.file_type().is_socket()) {
            return Ok(SshAgent { id, socket, _watchdog: None });
        }
        if given.is_empty() {
            return Err(invalid(format!("SSH_AUTH_SOCK is set to {}, which is not a socket", socket.display())));
        }

        let (socket, watchdog) = start_with_keys(given).map_err(invalid)?;
        Ok(SshAgent { id, socket, _watchdog: Some(watchdog) })
    }

    /// Sends one message to the agent and returns its response.
    pub fn request(&self, message: &[u8]) -> Result<Vec<u8>> {
        round_trip(&self.socket, message).map_err(|source| Error::File {
            action: "query the SSH agent at",
            path: self.socket.clone(),
            source,
        })
    }
}

/// Starts an agent and adds the comma-separated key files to it. `ssh-add` prompts on the terminal for any passphrase.
fn start_with_keys(files: &str) -> Result<(PathBuf, Watchdog), String> {
    let files: Vec<&str> = files.split(',').collect();
    for file in &files {
        std::fs::metadata(file).map_err(|error| format!("{file}: {error}"))?;
    }

    let spawn_error = |program: &str, error: std::io::Error| {
        format!("cannot run OpenSSH's {program}, which is required to use key files: {error}")
    };
    let mut agent = Command::new("ssh-agent");
    agent.args(["sh", "-c", WATCHDOG_SCRIPT]).stdin(Stdio::piped()).stdout(Stdio::piped());

    let mut watchdog = Watchdog(agent.spawn().map_err(|error| spawn_error("ssh-agent", error))?);
    let mut socket = String::new();
    let bytes_read = watchdog.0.stdout.take().map(|output| BufReader::new(output).read_line(&mut socket));
    if !matches!(bytes_read, Some(Ok(1..))) {
        return Err("ssh-agent did not start".to_owned());
    }

    let socket = PathBuf::from(socket.trim_end());
    for file in files {
        let mut add = Command::new("ssh-add");
        add.args(["-q", "--"]).env("SSH_AUTH_SOCK", &socket);
        // Docker accepts a key that others can read, as in a git checkout. ssh-add does so only on standard input,
        // where it cannot prompt for a passphrase.
        match std::fs::metadata(file).is_ok_and(|found| found.mode() & 0o077 != 0) {
            true => add.arg("-").stdin(std::fs::File::open(file).map_err(|error| format!("{file}: {error}"))?),
            false => add.arg(file),
        };
        if !add.status().map_err(|error| spawn_error("ssh-add", error))?.success() {
            return Err(format!("ssh-add failed to load the key {file}"));
        }
    }
    Ok((socket, watchdog))
}

fn round_trip(socket: &Path, message: &[u8]) -> std::io::Result<Vec<u8>> {
    let too_long = || std::io::Error::other("the SSH agent message is too long");
    let mut stream = UnixStream::connect(socket)?;
    stream.set_read_timeout(Some(RESPONSE_TIMEOUT))?;
    let length = u32::try_from(message.len()).map_err(|_| too_long())?;
    stream.write_all(&[&length.to_be_bytes(), message].concat())?;

    let mut length = [0; 4];
    stream.read_exact(&mut length)?;
    let length = u32::from_be_bytes(length);
    if length > MAX_RESPONSE_BYTES {
        return Err(too_long());
    }

    let mut response = vec![0; length as usize];
    stream.read_exact(&mut response)?;
    Ok(response)
}
