//! Finds the Git commit that a stack's files come from.

use std::path::Path;
use std::process::{Child, Command, Stdio};

use model::ReleaseSource;

/// The variable that holds the commit while a stack's files are read.
pub const COMMIT_VARIABLE: &str = "ORCA_COMMIT";

/// Returns the commit of the checkout that contains the absolute path `directory`. Returns `None` outside one, or if
/// `git` is missing or refuses the repository.
pub fn detect(directory: &Path) -> Option<ReleaseSource> {
    directory.ancestors().find(|parent| parent.join(".git").exists())?;

    // An untracked file counts as a change, because a build would include it.
    let status = git(directory, &["status", "--porcelain", "--untracked-files=normal"]);
    let head = output(git(directory, &["log", "-1", "--no-show-signature", "--format=%H %s"]));
    let is_dirty = !output(status)?.is_empty();

    let (commit, subject) = head.as_deref()?.split_once(' ')?;
    Some(ReleaseSource::new(commit, subject, is_dirty)).filter(ReleaseSource::is_valid)
}

fn git(directory: &Path, args: &[&str]) -> Option<Child> {
    let mut command = Command::new("git");
    command.args(["--no-optional-locks", "-c", "core.fsmonitor=false"]).args(args).current_dir(directory);

    // In a hook, these name the repository that has received the push.
    for name in ["GIT_DIR", "GIT_WORK_TREE", "GIT_INDEX_FILE"] {
        command.env_remove(name);
    }
    command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::null()).spawn().ok()
}

fn output(child: Option<Child>) -> Option<String> {
    let output = child?.wait_with_output().ok().filter(|output| output.status.success())?;
    Some(String::from_utf8_lossy(&output.stdout).into_owned())
}
