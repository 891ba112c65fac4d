//! Checks whether another `orca` binary supports the data formats that this node uses, both on disk and in processes
//! that outlive the daemon. Each release must read the format versions that it writes and all earlier versions; golden
//! files enforce this.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use manager::raft::store::Published;
use tokio::process::Command;

use crate::node::formats::current as current_formats;

/// The time allowed for a binary to list the formats that it supports.
const QUERY_TIMEOUT: Duration = Duration::from_secs(10);
/// The delay before retrying an exec that failed with `ETXTBSY`. That happens while a newly forked child still has the
/// new binary open for writing.
const BUSY_RETRY_DELAY: Duration = Duration::from_millis(20);

/// Returns the output of `orca formats`: the release, and then one line per format.
pub fn report() -> String {
    let lines: String = current_formats().map(|(name, version)| format!("{version} {name}\n")).collect();
    format!("orca {}\n{lines}", env!("CARGO_PKG_VERSION"))
}

/// The reason why a binary cannot replace the running daemon.
#[derive(Debug, thiserror::Error)]
pub(super) enum Incompatible {
    #[error("the binary did not respond within {} s: is it orca?", QUERY_TIMEOUT.as_secs())]
    Timeout,
    #[error("cannot execute the binary on this machine ({0})")]
    Exec(#[source] io::Error),
    #[error("the binary does not report its supported formats: it is not orca, or it predates in-place upgrades")]
    NotOrca,
    #[error(
        "orca {release} reads {name} up to version {supported}, but this node has version {needed}: use a newer release"
    )]
    OldFormat { release: String, name: &'static str, supported: u32, needed: u32 },
}

/// Checks that `program` supports every data format that this node uses, and returns the binary's release. `logs` holds
/// the states of the node's managers, which may use earlier formats than this release could write.
pub(super) async fn check(program: &Path, logs: &[Published]) -> Result<String, Incompatible> {
    let output = tokio::time::timeout(QUERY_TIMEOUT, query_formats(program)).await;
    let output = output.map_err(|_| Incompatible::Timeout)?.map_err(Incompatible::Exec)?;
    let text = output.status.success().then(|| String::from_utf8(output.stdout).ok()).flatten();
    compare(&text.ok_or(Incompatible::NotOrca)?, formats_in_use(logs))
}

fn formats_in_use(logs: &[Published]) -> impl Iterator<Item = (&'static str, u32)> {
    let level = |log: &Published| log.state.cluster.as_ref().map_or(0, |cluster| cluster.level);
    current_formats().map(move |(name, version)| match name {
        manager::LOG_FORMAT_NAME => (name, logs.iter().map(level).max().unwrap_or(0)),
        // The log of a locked manager is unknown.
        manager::STATE_FORMAT_NAME => (name, logs.iter().map(Published::format).max().unwrap_or(version)),
        // Its version follows that of the logs.
        agent::identity::FORMAT_NAME => (name, 1),
        _ => (name, version),
    })
}

async fn query_formats(program: &Path) -> io::Result<std::process::Output> {
    loop {
        let mut command = Command::new(program);
        command.arg("formats").stdin(Stdio::null()).stderr(Stdio::null()).kill_on_drop(true);
        match command.output().await {
            // Between fork and exec, a child holds the files that this process had open (execve(2), ETXTBSY).
            Err(error) if error.kind() == io::ErrorKind::ExecutableFileBusy => {
                tokio::time::sleep(BUSY_RETRY_DELAY).await
            }
            other => return other,
        }
    }
}

/// Parses the output of `orca formats` and returns the release if it supports all `needed` formats.
fn compare(text: &str, needed: impl Iterator<Item = (&'static str, u32)>) -> Result<String, Incompatible> {
    let mut lines = text.lines();
    let release = lines.next().and_then(|line| line.strip_prefix("orca ")).ok_or(Incompatible::NotOrca)?;
    let read =
        lines.filter_map(|line| line.split_once(' ')).filter_map(|(version, name)| Some((name, version.parse().ok()?)));
    let read: BTreeMap<&str, u32> = read.collect();

    for (name, version) in needed {
        // Data from before a format had a name counts as its version 1.
        let supported = read.get(name).copied().unwrap_or(1);
        if supported < version {
            return Err(Incompatible::OldFormat { release: release.to_owned(), name, supported, needed: version });
        }
    }
    Ok(release.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn new_binary_must_support_all_formats_in_use() {
        let compare = |text: &str| compare(text, [("agent-database", 2), ("raft-log", 1)].into_iter());
        assert_eq!(compare("orca 1.2.3\n2 agent-database\n9 raft-log\n1 more\n").unwrap(), "1.2.3");
        let error = compare("orca 0.9.0\n1 agent-database\n1 raft-log\n").unwrap_err().to_string();
        assert!(error.contains("orca 0.9.0 reads agent-database up to version 1"), "{error}");
        assert!(compare("orca 0.9.0\n2 agent-database\n").is_ok());
        assert!(compare("orca 0.9.0\n1 raft-log\n").unwrap_err().to_string().contains("agent-database"));
        assert!(matches!(compare("hello\n"), Err(Incompatible::NotOrca)));
    }

    #[test]
    fn earlier_release_can_return_until_a_log_of_the_node_has_switched() {
        let earlier = "orca 0.1.0\n1 cluster-state\n1 feature-level\n";
        let unswitched = Published { format1: Some(Default::default()), ..Published::default() };
        assert!(compare(earlier, formats_in_use(std::slice::from_ref(&unswitched))).is_ok());

        for logs in [&[unswitched, Published::default()][..], &[]] {
            let error = compare(earlier, formats_in_use(logs)).unwrap_err().to_string();
            assert!(error.contains("reads cluster-state up to version 1"), "{error}");
        }
    }

    #[test]
    fn format_names_are_unique() {
        let names: std::collections::BTreeSet<_> = current_formats().map(|(name, _)| name).collect();
        assert_eq!(names.len(), current_formats().count());
        assert!(names.contains(manager::LOG_FORMAT_NAME));
    }

    #[tokio::test]
    async fn non_orca_binary_is_rejected() {
        assert!(check(Path::new("/bin/true"), &[]).await.unwrap_err().to_string().contains("not orca"));
        assert!(check(Path::new("/etc/passwd"), &[]).await.unwrap_err().to_string().contains("cannot execute"));
    }
}
