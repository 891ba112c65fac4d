//! Asks for confirmation before a project with remote Compose files (`oci://`, git) gets access to the user's
//! variables, files or host privileges.
//!
//! Based on `checksForRemoteStack` in Docker Compose's `cmd/compose/options.go`. Orca also lists privileges, also asks
//! when a local file uses a remote one through `include` or `extends`, and never prints the value of a variable. Unlike
//! Compose, Orca asks even if it finds nothing to list, in case its detection has missed something.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};

use clap::Args;
use compose::{Error, Frontend, RemoteAccess, Result};
use compose_spec::Project;
use parking_lot::Mutex;

use crate::output::reporter::StderrReporter;
use crate::output::table::Table;
use crate::output::{prompt, terminal};
use crate::{compat, docker_config, registry};

/// The environment variable that disables the confirmation prompt for all commands. It is read only from the process
/// environment, so that a remote `.env` cannot set it.
const TRUST_ENV_VAR: &str = "ORCA_TRUST_REMOTE_COMPOSE";

/// Whether `--yes` was given. This is global because a command loads its project several times, from several places.
static ASSUME_YES: AtomicBool = AtomicBool::new(false);

/// Whether the current command accepts `--yes`. If so, the error for a missing confirmation suggests that flag.
static HAS_YES_FLAG: AtomicBool = AtomicBool::new(false);

/// Adds `--yes` to the arguments of a command.
#[derive(Debug, Args)]
pub struct WithYes<A: Args> {
    #[command(flatten)]
    args: A,
    /// Use remote Compose files without asking for confirmation
    #[arg(short, long)]
    yes: bool,
}

impl<A: Args> WithYes<A> {
    /// Applies `--yes` to this process, and returns the other arguments.
    pub fn apply(self) -> A {
        assume_yes(self.yes);
        self.args
    }
}

/// Sets whether this process skips the confirmation prompt. Only commands that have a `--yes` flag call this.
pub fn assume_yes(yes: bool) {
    HAS_YES_FLAG.store(true, Ordering::Relaxed);
    ASSUME_YES.store(yes, Ordering::Relaxed);
}

impl Frontend for StderrReporter {
    fn config_dir(&self) -> Option<PathBuf> {
        docker_config::directory()
    }

    fn credentials(&self, reference: &oci::Reference) -> Result<Option<::registry::Credentials>> {
        registry::lookup_credentials(reference).map_err(|error| Error::Registry(error.to_string()))
    }

    /// Prints the variables, files and privileges that a project with remote files needs, and asks to continue.
    ///
    /// # Errors
    /// Returns [`Error::Declined`] if the user declines, or if there is no terminal and no `--yes`.
    fn confirm_project(&self, project: &Project, access: &RemoteAccess) -> Result<()> {
        let requested = describe_variables(&access.variables) + &describe_privileges(&access.privileges);
        let sources: String = access.sources.iter().map(|source| format!("  {}\n", sanitize(source))).collect();
        let summary = format!("Project {:?} uses remote Compose files:\n{sources}{requested}", project.name);
        prompt_once(&summary).map_err(Error::Declined)
    }

    /// Asks for confirmation before a remote file includes or extends a path that contains `variables`. A remote path
    /// would send their values to a server, and a local path can select which address is fetched next.
    ///
    /// # Errors
    /// Returns the reason if the file must not be loaded.
    fn confirm_reference(&self, from: &Path, variables: &BTreeSet<String>) -> Result<()> {
        let names = sanitize(&Vec::from_iter(variables.iter().map(String::as_str)).join(", "));
        let from = sanitize(&from.to_string_lossy());
        let summary = format!("The remote Compose file {from} loads a path that contains these variables: {names}\n");
        prompt_once(&summary).map_err(Error::Declined)
    }

    fn confirm_decryption(&self, file: &Path) -> Result<()> {
        let file = sanitize(&file.to_string_lossy());
        let summary = format!("A project with remote Compose files needs your SOPS keys to decrypt {file}\n");
        prompt_once(&summary).map_err(Error::Declined)
    }
}

/// Prints `summary` and asks for confirmation. The answer is remembered, so the user is asked only once about the same
/// summary.
fn prompt_once(summary: &str) -> Result<(), String> {
    static ANSWERS: Mutex<BTreeMap<String, Result<(), String>>> = Mutex::new(BTreeMap::new());
    if ASSUME_YES.load(Ordering::Relaxed)
        || std::env::var(TRUST_ENV_VAR).is_ok_and(|text| compat::go_bool(&text) == Ok(true))
    {
        return Ok(());
    }

    let mut answers = ANSWERS.lock();
    let answer = answers.entry(summary.to_owned()).or_insert_with(|| {
        eprintln!("{summary}");
        if !terminal::stdin_is_terminal() {
            let flag = if HAS_YES_FLAG.load(Ordering::Relaxed) { "pass --yes or " } else { "" };
            return Err(format!(
                "a remote Compose file needs confirmation, but standard input is not a terminal. No changes were made. If you trust its source, {flag}set {TRUST_ENV_VAR}=1"
            ));
        }

        match prompt::confirm_on_stderr("Continue only if you trust the source. Continue?") {
            Ok(true) => Ok(()),
            Ok(false) => Err("cancelled: the remote Compose file was not confirmed".into()),
            Err(error) => Err(error.to_string()),
        }
    });
    answer.clone()
}

fn describe_variables(variables: &[(String, &str)]) -> String {
    if variables.is_empty() {
        return String::new();
    }

    let mut table = Table::new(&["  VARIABLE", "SOURCE"]);
    for (name, source) in variables {
        table.row([format!("  {}", sanitize(name)), (*source).to_owned()]);
    }
    format!("\nThe project reads these variables:\n{}", table.render())
}

fn describe_privileges(lines: &[String]) -> String {
    if lines.is_empty() {
        return String::new();
    }

    let lines: String = lines.iter().map(|line| format!("  {}\n", sanitize(line))).collect();
    format!("\nThe project requests these privileges and local files:\n{lines}")
}

/// Escapes text from a remote file for the terminal, and redacts any URL credentials in it.
fn sanitize(text: &str) -> String {
    let redacted = text.split_once("://").and_then(|(scheme, rest)| {
        let authority = rest.split(['/', '?', '#']).next()?;
        Some(format!("{scheme}://***{}", &rest[authority.rfind('@')?..]))
    });
    redacted.as_deref().unwrap_or(text).escape_debug().to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sanitize_removes_credentials_and_escape_sequences() {
        assert_eq!(sanitize("https://ann:hunter2@host/app.git#main"), "https://***@host/app.git#main");
        assert_eq!(sanitize("oci://host/app@sha256:00"), "oci://host/app@sha256:00");
        assert_eq!(sanitize("a\u{1b}[2J\nb"), "a\\u{1b}[2J\\nb");
    }
}
