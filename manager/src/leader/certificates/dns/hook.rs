//! Runs an admin's program as `HOOK present|cleanup NAME. VALUE`, like lego's `exec` provider.

use std::cmp::Reverse;
use std::io;
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use model::SecretData;
use sys::watchdog::Watchdog;
use tokio::io::AsyncReadExt;
use tokio::process::{ChildStderr, Command};

use super::Action;
use crate::nodes::worker_input::sanitize_line;
use crate::state::certificates::DnsRecord;

pub const TIMEOUT: Duration = Duration::from_secs(120);
const PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";
const OUTPUT_MAX: u64 = 64 << 10;
const LINE_MAX: usize = 500;

/// Parses `NAME=VALUE` lines. Values are literal, as in Docker's `--env-file`.
pub fn environment(credentials: &SecretData) -> Result<Vec<(&str, &str)>, String> {
    let text = str::from_utf8(credentials.reveal()).map_err(|_| "the credentials are not UTF-8 text")?;
    let is_name = |name: &str| !name.is_empty() && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_');

    let mut variables = Vec::new();
    for (index, line) in text.lines().map(str::trim_start).enumerate() {
        match line.split_once('=') {
            Some((name, value)) if is_name(name) && !value.contains('\0') => variables.push((name, value)),
            _ if line.is_empty() || line.starts_with('#') => {}
            _ => return Err(format!("line {} of the credentials is not NAME=VALUE", index + 1)),
        }
    }
    Ok(variables)
}

/// Runs the hook. The error leaves out its output, because viewers and deployers can read the error.
pub(super) async fn run(
    path: &str,
    credentials: &SecretData,
    action: Action,
    record: &DnsRecord,
    limit: Duration,
) -> Result<(), String> {
    let variables = environment(credentials)?;
    let verb = match action {
        Action::Add => "present",
        Action::Remove => "cleanup",
    };
    let mut command = Command::new(path);
    command.arg(verb).arg(format!("{}.", record.name)).arg(&record.value);
    command.current_dir("/").env_clear().env("PATH", PATH).envs(variables.iter().copied());

    let problem = match tokio::time::timeout(limit, execute(command)).await {
        Ok(Ok((status, _))) if status.success() => return Ok(()),
        Ok(Ok((status, output))) => {
            let output = last_line(&output, variables);
            tracing::warn!(path, verb, output, "the DNS hook failed");
            format!("failed ({status}); see the daemon's log there")
        }
        Ok(Err(error)) => format!("cannot be run: {error}; install it on every manager"),
        Err(_) => format!("did not finish within {limit:?}"),
    };
    Err(format!("the hook {path} on {} {problem}", rustix::system::uname().nodename().to_string_lossy()))
}

/// Returns the exit status and the error output. The process group ends with this future, or with the daemon.
async fn execute(mut command: Command) -> io::Result<(ExitStatus, String)> {
    let watchdog = Watchdog::new("read -r end; kill -KILL 0", "")?;
    command.process_group(watchdog.group()).kill_on_drop(true);
    let mut child = command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::piped()).spawn()?;

    let output = read_output(child.stderr.take());
    let exit = async move {
        let status = child.wait().await;
        // A background process would keep the pipe open.
        drop(watchdog);
        status
    };
    tokio::try_join!(exit, output)
}

async fn read_output(pipe: Option<ChildStderr>) -> io::Result<String> {
    let Some(mut pipe) = pipe else { return Ok(String::new()) };
    let mut output = Vec::new();
    (&mut pipe).take(OUTPUT_MAX).read_to_end(&mut output).await?;

    // Truncated output could end with a part of a credential, which would not be recognized.
    let skipped = tokio::io::copy(&mut pipe, &mut tokio::io::sink()).await?;
    Ok(if skipped == 0 { String::from_utf8_lossy(&output).into_owned() } else { "(too long)".to_owned() })
}

/// Returns the last line of `output` without the values of `variables`.
fn last_line(output: &str, mut variables: Vec<(&str, &str)>) -> String {
    variables.retain(|(_, value)| !value.is_empty());
    variables.sort_by_key(|(_, value)| Reverse(value.len()));

    let redacted = variables.into_iter().fold(output.to_owned(), |text, (_, value)| text.replace(value, "*"));
    sanitize_line(redacted.trim_end().lines().next_back().unwrap_or_default(), LINE_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn failures_say_what_happened() {
        for (path, limit, expected) in [
            ("/no/such/hook", TIMEOUT, "install it on every manager"),
            ("/bin/false", TIMEOUT, "exit status: 1"),
            ("/usr/bin/yes", Duration::ZERO, "did not finish"),
        ] {
            let error = run(path, &SecretData::default(), Action::Add, &DnsRecord::default(), limit).await.unwrap_err();
            assert!(error.contains(expected), "{error}");
        }
    }

    #[tokio::test]
    async fn background_processes_end_and_credentials_are_not_logged() {
        let mut command = Command::new("sh");
        command.args(["-c", "sleep 3600 & echo first >&2; echo bad token ab=cd >&2"]);
        let (_, output) = execute(command).await.unwrap();

        let credentials = SecretData::new(b"# comment\nUSER=ab\n\nTOKEN=ab=cd\nEMPTY=\n".to_vec());
        assert_eq!(last_line(&output, environment(&credentials).unwrap()), "bad token *");
    }
}
