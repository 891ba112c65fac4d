//! Runs shell scripts on a server through one connection of the system's `ssh`.
//!
//! The only remote command is `sh`, which every login shell can start. Scripts, passwords and data go to its input.

use std::fs::Permissions;
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Stdio;

use api::client::{CONNECTION_WINDOW, Connection, STREAM_WINDOW};
use model::shell::quote;
use tempfile::TempDir;
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::process::{Child, ChildStdin, ChildStdout, Command};
use tokio::task::JoinHandle;

/// The line that separates a script's streams from what the login shell and `sudo` have printed or left unread.
const MARK: &str = "orca-script-begins";

const ENVIRONMENT: &str = "umask 022; export LC_ALL=C ORCA_HOST=unix:///run/orca/orca.sock \
                           PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

/// `-k` makes sudo read the password even if it has cached credentials.
const SUDO_WITH_PASSWORD: &str = "sudo -k -S -p ''";

const PASSWORD_ATTEMPTS: usize = 3;

/// The most bytes that are kept of a line or stream from a server.
const OUTPUT_MAX: u64 = 1 << 20;

enum Sudo {
    Unused,
    WithoutPassword,
    Password(String),
}

/// A connection to a server. Dropping it ends the input of its scripts.
pub struct Ssh {
    destination: Vec<String>,
    sudo: Sudo,
    _master: Script,
    /// Holds the socket through which scripts share the connection.
    directory: TempDir,
    _cleaner: Option<Child>,
}

impl Ssh {
    /// Connects to `[USER@]HOST[:PORT]`. The prompts and messages of `ssh` go to the terminal.
    pub async fn connect(target: &str) -> io::Result<Self> {
        let destination = api::client::ssh_destination(target);
        let destination = destination.ok_or_else(|| io::Error::other("expected [USER@]HOST[:PORT]"))?;
        // `$TMPDIR` can be too long for the path of a socket.
        let private = Permissions::from_mode(0o700);
        let directory = tempfile::Builder::new().prefix("orca-ssh-").permissions(private).tempdir_in("/tmp")?;
        let cleaner = remove_after_exit(directory.path()).ok();

        let mut master = Script::spawn(shell(&directory, "ControlMaster=yes", &destination).kill_on_drop(true))?;
        master
            .begin("", "cat >/dev/null", "")
            .await
            .map_err(|error| io::Error::other(format!("{error}; check that `ssh ssh://{target}` gives you a shell")))?;
        Ok(Self { destination, sudo: Sudo::Unused, _master: master, directory, _cleaner: cleaner })
    }

    /// Runs all later scripts through `sudo`. Calls `ask` if that needs a password, and `reject` if it is wrong.
    pub async fn use_sudo(&mut self, ask: impl Fn() -> Option<String>, reject: impl Fn()) -> io::Result<()> {
        let Err(mut error) = self.run("sudo -k -n sh -c :").await else {
            self.sudo = Sudo::WithoutPassword;
            return Ok(());
        };

        let attempts = if self.run("command -v sudo").await.is_ok() { PASSWORD_ATTEMPTS } else { 0 };
        let mut rejected = None;
        for password in std::iter::from_fn(ask).take(attempts) {
            // Repeating a wrong password could lock the account.
            if rejected.replace(password.clone()).is_some_and(|before| before == password) {
                break;
            }

            let mut script = self.start(&format!("{SUDO_WITH_PASSWORD} sh -c :")).await?;
            script.write(format!("{password}\n").as_bytes()).await?;
            match script.finish().await {
                Ok(_) => {
                    self.sudo = Sudo::Password(password);
                    return Ok(());
                }
                Err(failure) => error = failure,
            }

            // Another password does not help a user who may not use sudo.
            if !is_wrong_password(&error) {
                break;
            }
            reject();
        }

        if is_wrong_password(&error) {
            return Err(io::Error::other("the password is wrong"));
        }
        Err(io::Error::other(format!("{error}; connect as root, or as a user who may run any command with sudo")))
    }

    /// Starts a script, which ends at the first command that fails.
    pub async fn start(&self, text: &str) -> io::Result<Script> {
        let (sudo, password) = match &self.sudo {
            Sudo::Unused => ("", ""),
            Sudo::WithoutPassword => ("sudo -n", ""),
            Sudo::Password(password) => (SUDO_WITH_PASSWORD, password.as_str()),
        };

        let mut command = shell(&self.directory, "ControlMaster=no", &self.destination);
        let mut script = Script::spawn(command.stderr(Stdio::piped()))?;
        script.begin(sudo, text, password).await?;
        Ok(script)
    }

    /// Runs a script, and returns its output.
    pub async fn run(&self, text: &str) -> io::Result<String> {
        self.start(text).await?.finish().await
    }

    /// Connects to the server's daemon through the Orca binary at `program`.
    pub async fn daemon(&self, program: &str) -> io::Result<Connection> {
        let Script { input, output, .. } = self.start(&format!("exec {} system dial-stdio", quote(program))).await?;
        let stream = tokio::io::join(output, input.ok_or(io::ErrorKind::BrokenPipe)?);
        let channel = api::client::connect_over(stream, (STREAM_WINDOW, CONNECTION_WINDOW)).await;
        Ok(Connection::new(channel.map_err(io::Error::other)?, false))
    }

    /// Returns the name or address that the user's configuration gives the server.
    pub async fn hostname(&self) -> Option<String> {
        configured_hostname(&self.destination).await
    }

    /// Makes the user's next `ssh` log in again, even with `ControlPersist`. Open sessions continue.
    pub async fn stop_sharing_old_login(&self) {
        run_locally(&["-O", "stop"], &self.destination).await;
    }
}

/// Returns whether `sudo` has failed to authenticate the user. Scripts run in the C locale.
fn is_wrong_password(error: &io::Error) -> bool {
    let text = error.to_string();
    ["incorrect password", "Sorry, try again", "Authentication failed"].iter().any(|words| text.contains(words))
}

/// Returns the host that `ssh` connects to for `[USER@]HOST[:PORT]`, according to its configuration.
pub async fn hostname_of(target: &str) -> Option<String> {
    configured_hostname(&api::client::ssh_destination(target)?).await
}

async fn configured_hostname(destination: &[String]) -> Option<String> {
    let settings = run_locally(&["-G"], destination).await?;
    settings.lines().find_map(|line| line.strip_prefix("hostname ")).map(str::to_owned)
}

async fn run_locally(options: &[&str], destination: &[String]) -> Option<String> {
    let output = Command::new("ssh").args(options).args(destination).stdin(Stdio::null()).output().await;
    String::from_utf8(output.ok()?.stdout).ok()
}

/// Starts a process that removes `directory` if this one ends without running destructors, as it does on a signal.
fn remove_after_exit(directory: &Path) -> io::Result<Child> {
    Command::new("/bin/sh")
        .args(["-c", r#"read -r line; command -p rm -rf -- "$1""#, "sh"])
        .arg(directory)
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        // Ctrl-C signals the whole foreground process group.
        .process_group(0)
        .kill_on_drop(true)
        .spawn()
}

fn shell(directory: &TempDir, role: &str, destination: &[String]) -> Command {
    let mut command = Command::new("ssh");
    for option in [role, "ControlPersist=no", "ClearAllForwardings=yes", "ServerAliveInterval=15"] {
        command.args(["-o", option]);
    }
    command.arg("-S").arg(directory.path().join("socket")).args(destination).arg("sh");
    command
}

/// A running script. Its errors carry what it has printed to standard error.
pub struct Script {
    child: Child,
    input: Option<ChildStdin>,
    output: BufReader<ChildStdout>,
    errors: Option<JoinHandle<String>>,
}

impl Script {
    fn spawn(command: &mut Command) -> io::Result<Self> {
        let child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn();
        let mut child = child.map_err(|error| io::Error::other(format!("cannot run ssh: {error}; install OpenSSH")))?;
        let output = BufReader::new(child.stdout.take().ok_or(io::ErrorKind::BrokenPipe)?);
        let errors = child.stderr.take().map(|stream| tokio::spawn(read_text(stream)));
        Ok(Self { input: child.stdin.take(), child, output, errors })
    }

    /// Replaces the remote `sh` with the script. A shell and some versions of sudo read ahead, so each step waits for
    /// the previous one.
    async fn begin(&mut self, sudo: &str, text: &str, password: &str) -> io::Result<()> {
        let mark = format!("echo; echo {MARK}");
        let skip = format!(r#"while read -r line || exit; [ "$line" != {MARK} ]; do :; done"#);
        let script = quote(&format!("{mark}; {skip}; {ENVIRONMENT}; {mark}\n{text}"));
        let mark_errors = if self.errors.is_some() { format!("echo {MARK} >&2;") } else { String::new() };

        let command = format!("{mark_errors} {mark}; exec {sudo} sh -ec {script}\n");
        for input in [command, format!("{password}\n"), format!("{MARK}\n")] {
            self.write(input.as_bytes()).await?;
            while self.line().await? != MARK {}
        }
        Ok(())
    }

    /// Writes to the script's input.
    pub async fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        match self.input.as_mut().ok_or(io::ErrorKind::BrokenPipe)?.write_all(bytes).await {
            Ok(()) => Ok(()),
            Err(error) => self.finish().await.and(Err(error)),
        }
    }

    /// Reads a line of the script's output.
    pub async fn line(&mut self) -> io::Result<String> {
        let mut line = Vec::new();
        if (&mut self.output).take(OUTPUT_MAX).read_until(b'\n', &mut line).await? == 0 {
            self.finish().await?;
            return Err(io::Error::other("the server ended the session"));
        }
        Ok(String::from_utf8_lossy(&line).trim_end().to_owned())
    }

    /// Ends the script's input, waits for its exit, and returns the rest of its output.
    pub async fn finish(&mut self) -> io::Result<String> {
        self.input = None;
        let output = read_text(&mut self.output).await;
        let status = self.child.wait().await?;
        if status.success() {
            return Ok(output);
        }

        let errors = match self.errors.take() {
            Some(task) => task.await.unwrap_or_default(),
            None => String::new(),
        };
        match errors.split_once(MARK).map_or(errors.as_str(), |(_, own)| own).trim() {
            "" => Err(io::Error::other(format!("ssh failed ({status})"))),
            own => Err(io::Error::other(own.lines().collect::<Vec<_>>().join("; "))),
        }
    }
}

/// Reads a stream to its end, and returns its beginning. The exit status reports a broken connection.
async fn read_text(mut stream: impl AsyncRead + Unpin) -> String {
    let mut bytes = Vec::new();
    let _ = (&mut stream).take(OUTPUT_MAX).read_to_end(&mut bytes).await;
    let _ = tokio::io::copy(&mut stream, &mut tokio::io::sink()).await;
    String::from_utf8_lossy(&bytes).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn behind_noisy_shell(text: &str) -> Script {
        let mut command = Command::new("sh");
        command.args(["-c", "printf welcome; echo warning >&2; exec sh"]).stderr(Stdio::piped());
        let mut script = Script::spawn(&mut command).unwrap();
        script.begin("", text, "a password that sudo did not read").await.unwrap();
        script
    }

    #[tokio::test]
    async fn directory_is_removed_without_its_destructor() {
        let directory = tempfile::tempdir().unwrap();
        let mut cleaner = remove_after_exit(directory.path()).unwrap();
        std::fs::write(directory.path().join("socket"), "").unwrap();

        // The kernel does the same when this process is killed.
        drop(cleaner.stdin.take());
        cleaner.wait().await.unwrap();
        assert!(!directory.path().exists());
    }

    #[tokio::test]
    async fn sudo_may_read_more_than_the_password() {
        let sudo = r#"sh -c 'dd bs=4096 count=1 >/dev/null 2>&1; exec "$@"' sudo"#;
        let mut script = Script::spawn(Command::new("sh").kill_on_drop(true)).unwrap();

        let begin = tokio::time::timeout(std::time::Duration::from_secs(60), script.begin(sudo, "cat", "password"));
        begin.await.unwrap().unwrap();

        script.write(b"data").await.unwrap();
        assert_eq!(script.finish().await.unwrap(), "data");
    }

    #[tokio::test]
    async fn script_has_its_streams_to_itself() {
        let mut script = behind_noisy_shell("echo 'other' >&2; cat").await;
        script.write(b"data\0\n").await.unwrap();
        assert_eq!(script.finish().await.unwrap(), "data\0\n");

        let mut script = behind_noisy_shell("echo reason >&2; false; echo unreachable").await;
        assert_eq!(script.line().await.unwrap_err().to_string(), "reason");
    }
}
