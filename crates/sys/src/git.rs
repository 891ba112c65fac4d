//! Fetches Compose files and build contexts from Git repositories: `https://HOST/REPOSITORY.git[#REF[:DIRECTORY]]`.
//!
//! Runs the `git` executable non-interactively. Git uses the user's configuration and keys unless [`Access`] restricts
//! them.

use std::io::Read;
use std::os::unix::process::CommandExt;
use std::path::{Component, Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use crate::redact::redact_url;
use crate::watchdog::{KILL_GROUP, Watchdog};

/// A failure to fetch a repository.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A program could not be run.
    #[error("cannot {action} {}: {source}", path.display())]
    File { action: &'static str, path: PathBuf, source: std::io::Error },
    /// The reference is invalid or unavailable. The message names it.
    #[error("{0}")]
    Input(String),
    /// Git is not installed.
    #[error("{what} is not supported: {instead}")]
    Unsupported { what: String, instead: String },
}

type Result<T, E = Error> = std::result::Result<T, E>;

/// The timeout for one git command.
const GIT_TIMEOUT: Duration = Duration::from_secs(300);

/// The maximum number of bytes of git's output that are captured.
const OUTPUT_MAX: u64 = 64 << 10;

/// Specifies which of the user's credentials git may use.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Access {
    /// SSH keys and the SSH agent.
    pub ssh: bool,
    /// Credential helpers, `.netrc`, and the user's git configuration, which can contain tokens.
    pub http: bool,
}

impl Access {
    /// Full access, for a repository that the user specified directly.
    pub const USER: Self = Self { ssh: true, http: true };
    /// No credentials.
    pub const NONE: Self = Self { ssh: false, http: false };
}

/// A revision and a path in a remote Git repository.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GitRef {
    /// The URL of the remote.
    remote: String,
    scheme: &'static str,
    /// The branch, tag or commit. Defaults to `HEAD`.
    reference: String,
    /// A directory or file within the repository.
    subpath: PathBuf,
    access: Access,
    authorization: Option<Authorization>,
}

/// The value of an `Authorization` header.
#[derive(Clone, PartialEq, Eq)]
struct Authorization(String);

impl std::fmt::Debug for Authorization {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Authorization")
    }
}

impl GitRef {
    /// Parses a Git URL. Returns `None` if `text` is not a Git URL, and `Some(Err(_))` if it is an invalid one.
    pub fn parse(text: &str) -> Option<Result<Self>> {
        let (url, fragment) = text.split_once('#').unwrap_or((text, ""));
        let (url, query) = url.split_once('?').unwrap_or((url, ""));
        let (remote, scheme) = if let Some(rest) = url.strip_prefix("github.com/") {
            (format!("https://github.com/{rest}"), "https")
        } else if url.starts_with("git@") && url.contains(':') {
            (url.to_owned(), "ssh")
        } else {
            let scheme = ["https", "http", "ssh", "git"]
                .into_iter()
                .find(|scheme| url.strip_prefix(scheme).is_some_and(|rest| rest.starts_with("://")))?;
            // An HTTP URL is a repository only if it ends in `.git`.
            if scheme.starts_with("http") && !url.ends_with(".git") {
                return None;
            }
            (url.to_owned(), scheme)
        };
        Some(Self::from_parts(remote, scheme, fragment, query))
    }

    fn from_parts(remote: String, scheme: &'static str, fragment: &str, query: &str) -> Result<Self> {
        let redacted = without_password(&remote);
        let invalid =
            |what: &str, value: &str| Error::Input(format!("{redacted}: {what} {:?} cannot be fetched", value));
        let (mut reference, mut directory) = match fragment.split_once(':') {
            Some((reference, directory)) => (reference.to_owned(), directory.to_owned()),
            None => (fragment.to_owned(), String::new()),
        };

        for (key, value) in
            query.split('&').filter(|pair| !pair.is_empty()).map(|pair| pair.split_once('=').unwrap_or((pair, "")))
        {
            match key {
                "ref" => reference = value.to_owned(),
                "branch" => reference = format!("refs/heads/{value}"),
                "tag" => reference = format!("refs/tags/{value}"),
                "subdir" => directory = value.to_owned(),
                _ => return Err(invalid("the option", key)),
            }
        }

        if reference.is_empty() {
            reference = "HEAD".into();
        }

        let plain = |c: char| !c.is_control() && !" ~^:?*[\\".contains(c);
        if reference.starts_with('-') || reference.len() > 255 || !reference.chars().all(plain) {
            return Err(invalid("the ref", &reference));
        }

        let subpath = PathBuf::from(&directory);
        if !subpath.components().all(|part| matches!(part, Component::Normal(_) | Component::CurDir)) {
            return Err(invalid("the directory", &directory));
        }
        Ok(Self { remote, scheme, reference, subpath, access: Access::USER, authorization: None })
    }

    /// Limits the credentials that are used for this repository and its submodules.
    ///
    /// # Errors
    /// Fails for an SSH URL if `access` does not include SSH.
    pub fn with_access(self, access: Access) -> Result<Self> {
        if self.scheme == "ssh" && !access.ssh {
            return Err(
                self.fetch_error("a Dockerfile may use your SSH keys only in `build` with --ssh: add --ssh default")
            );
        }
        Ok(Self { access, ..self })
    }

    /// Returns `HOST[:PORT]` if the repository is fetched over HTTP or HTTPS.
    pub fn http_host(&self) -> Option<&str> {
        let authority = self.remote.split('/').nth(2).filter(|_| self.scheme.starts_with("http"))?;
        authority.rsplit('@').next()
    }

    /// Sends `value` as the `Authorization` header of the requests for this repository.
    ///
    /// # Errors
    /// Fails if `value` is not valid in a header.
    pub fn with_authorization(self, value: String) -> Result<Self> {
        if value.contains(char::is_control) {
            return Err(self.fetch_error("the Authorization header must be one line without control characters"));
        }
        Ok(Self { authorization: Some(Authorization(value)), ..self })
    }

    /// Passes the header in the environment, because every user can read a command line.
    fn authorize(&self, command: &mut Command) {
        const GITHUB: &str = "https://github.com/";
        let Some(Authorization(value)) = &self.authorization else { return };

        // As in BuildKit, a token for GitHub also applies to submodules on GitHub.
        let scope = if self.remote.starts_with(GITHUB) { GITHUB } else { self.remote.as_str() };
        // The empty value discards the headers in the user's configuration.
        for (variable, header) in
            [("ORCA_GIT_EMPTY", String::new()), ("ORCA_GIT_HEADER", format!("Authorization: {value}"))]
        {
            command.arg(format!("--config-env=http.{scope}.extraHeader={variable}")).env(variable, header);
        }
    }

    /// Returns the repository's base name, which is the default project name.
    pub fn base_name(&self) -> &str {
        let end = self.remote.trim_end_matches('/').rsplit(['/', ':']).next().unwrap_or_default();
        let name = end.strip_suffix(".git").unwrap_or(end);
        if name.is_empty() || name.starts_with('.') { "repository" } else { name }
    }

    /// Returns the selected directory or file within the repository. Empty means the whole repository.
    pub fn subpath(&self) -> &Path {
        &self.subpath
    }

    /// Returns the remote URL with the password redacted, for use in messages.
    pub fn redacted_url(&self) -> String {
        without_password(&self.remote)
    }

    /// Creates an error that reports a failure to fetch this repository.
    pub fn fetch_error(&self, reason: impl std::fmt::Display) -> Error {
        Error::Input(format!("cannot fetch {}: {reason}", self.redacted_url()))
    }

    /// Resolves the reference to the commit that it currently points to. Calls `warn` if the answer could be forged.
    pub fn commit(&self, warn: impl FnOnce(&str)) -> Result<String> {
        if is_commit(&self.reference) {
            return Ok(self.reference.clone());
        }

        if matches!(self.scheme, "http" | "git") {
            warn(&format!("{} is fetched without encryption and could be modified in transit", self.redacted_url()));
        }

        // The `^{}` suffix also lists the commit that an annotated tag points to.
        let peeled = format!("{}^{{}}", self.reference);
        let args = ["ls-remote", "--exit-code", "--", &self.remote, &self.reference, &peeled];
        let result = self.git(Path::new("/"), &args)?;
        let missing = || self.fetch_error(format!("no such ref {:?}", self.reference));

        match result.code {
            Some(0) => find_commit(&result.output, &self.reference).ok_or_else(missing),
            Some(2) => Err(missing()),
            _ => Err(self.fetch_error(result.error)),
        }
    }

    /// Resolves the reference to a commit, and pins it to that commit for later operations.
    pub fn pin(&mut self, warn: impl FnOnce(&str)) -> Result<String> {
        self.reference = self.commit(warn)?;
        Ok(self.reference.clone())
    }

    /// Checks out a commit into an empty directory.
    pub fn check_out(&self, directory: &Path, commit: &str) -> Result<()> {
        let steps: [&[&str]; 3] = [
            &["init", "--quiet", "--template=", "."],
            &["fetch", "--quiet", "--depth=1", "--no-tags", "--", &self.remote, commit],
            &["checkout", "--quiet", "--detach", commit],
        ];

        for step in steps {
            let result = self.git(directory, step)?;
            if result.code != Some(0) {
                return Err(self.fetch_error(result.error));
            }
        }
        Ok(())
    }

    /// Checks out the repository's submodules recursively.
    pub fn check_out_submodules(&self, directory: &Path) -> Result<()> {
        if !directory.join(".gitmodules").is_file() {
            return Ok(());
        }

        // Submodules may be on other servers, but must not refer to local paths.
        let result = self.git(
            directory,
            &[
                "-c",
                "protocol.https.allow=always",
                "-c",
                if self.access.ssh { "protocol.ssh.allow=always" } else { "protocol.ssh.allow=never" },
                "submodule",
                "--quiet",
                "update",
                "--init",
                "--recursive",
                "--depth=1",
            ],
        )?;
        if result.code == Some(0) { Ok(()) } else { Err(self.fetch_error(result.error)) }
    }

    /// Verifies that `path` stays inside the checkout after symlinks are resolved.
    pub fn check_contained(&self, checkout: &Path, path: &Path) -> Result<()> {
        match (path.canonicalize(), checkout.canonicalize()) {
            (Ok(real), Ok(root)) if real.starts_with(&root) => Ok(()),
            _ => Err(self.fetch_error(format!("{} is outside the repository", path.display()))),
        }
    }

    fn git(&self, directory: &Path, args: &[&str]) -> Result<GitOutput> {
        let mut command = Command::new("git");
        // Allow only the URL's protocol, and do not run hooks from the repository or a template.
        command.args(["-c", "protocol.allow=never", "-c", &format!("protocol.{}.allow=always", self.scheme)]);
        command.args([
            "-c",
            "core.hooksPath=/dev/null",
            "-c",
            "core.fsmonitor=false",
            "-c",
            "advice.detachedHead=false",
        ]);

        command.args(["-c", "gc.auto=0", "-c", "maintenance.auto=false", "-c", "submodule.recurse=false"]);
        if !self.access.http {
            withhold_http_credentials(&mut command);
        }

        self.authorize(&mut command);
        command.args(args).current_dir(directory);
        for name in ["GIT_DIR", "GIT_WORK_TREE", "GIT_INDEX_FILE", "GIT_OBJECT_DIRECTORY", "GIT_ALLOW_PROTOCOL"] {
            command.env_remove(name);
        }

        let is_set = |name: &str| std::env::var_os(name).is_some_and(|value| !value.is_empty());
        if !is_set("GIT_TERMINAL_PROMPT") {
            command.env("GIT_TERMINAL_PROMPT", "0");
        }
        if !is_set("GIT_SSH") && !is_set("GIT_SSH_COMMAND") {
            command.env("GIT_SSH_COMMAND", "ssh -o ControlMaster=no -o BatchMode=yes");
        }

        // Git's helpers join the watchdog's process group, which is terminated if this process exits.
        let watchdog =
            Watchdog::new(KILL_GROUP, "").map_err(|source| Error::File { action: "run", path: "sh".into(), source })?;
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()).process_group(watchdog.group());
        let child = command.spawn().map_err(|source| match source.kind() {
            std::io::ErrorKind::NotFound => Error::Unsupported {
                what: format!("fetching the repository {}", self.redacted_url()),
                instead: "git is not installed: install it, or clone the repository yourself".into(),
            },
            _ => Error::File { action: "run", path: "git".into(), source },
        })?;

        let result = self.wait(child, &watchdog);
        watchdog.disarm();
        result
    }

    fn wait(&self, mut child: Child, watchdog: &Watchdog) -> Result<GitOutput> {
        let capture = |stream: Option<Box<dyn Read + Send>>| {
            std::thread::spawn(move || {
                let (mut captured, Some(mut stream)) = (Vec::new(), stream) else { return Vec::new() };
                let _ = (&mut stream).take(OUTPUT_MAX).read_to_end(&mut captured);
                let _ = std::io::copy(&mut stream, &mut std::io::sink());
                captured
            })
        };

        let output = capture(child.stdout.take().map(|stream| Box::new(stream) as Box<dyn Read + Send>));
        let error = capture(child.stderr.take().map(|stream| Box::new(stream) as Box<dyn Read + Send>));
        let deadline = Instant::now() + GIT_TIMEOUT;
        let failed = |source| Error::File { action: "wait for", path: "git".into(), source };
        let status = loop {
            match child.try_wait().map_err(failed)? {
                Some(status) => break status,
                None if Instant::now() > deadline => {
                    let group = rustix::process::Pid::from_child(&watchdog.0);
                    let _ = rustix::process::kill_process_group(group, rustix::process::Signal::KILL);
                    let _ = child.wait();
                    return Err(self.fetch_error(format!("git did not finish within {} s", GIT_TIMEOUT.as_secs())));
                }
                None => std::thread::sleep(Duration::from_millis(10)),
            }
        };

        let text = |captured: std::thread::JoinHandle<Vec<u8>>| {
            String::from_utf8_lossy(&captured.join().unwrap_or_default()).into_owned()
        };
        let error = text(error);
        let lines = error.lines().map(printable).filter(|line| !line.trim().is_empty());
        let mut error = lines.collect::<Vec<_>>().join("; ");
        if !self.access.http && error.contains("terminal prompts disabled") {
            error.push_str("; pass a token that can read the repository with --secret id=GIT_AUTH_TOKEN");
        }
        Ok(GitOutput { code: status.code(), output: text(output), error })
    }
}

/// Hides every source of HTTP credentials from git (gitcredentials(7)). Overriding `HOME` does not break SSH, because
/// ssh(1) does not read that variable.
fn withhold_http_credentials(command: &mut Command) {
    command.args(["-c", "credential.helper=", "-c", "core.askPass=", "-c", "http.extraHeader="]);
    command.env("HOME", "/nonexistent").env("GIT_TERMINAL_PROMPT", "0");
    let configuration = ["XDG_CONFIG_HOME", "GIT_CONFIG_GLOBAL", "GIT_CONFIG_COUNT", "GIT_CONFIG_PARAMETERS"];
    for name in configuration.into_iter().chain(["GIT_ASKPASS", "SSH_ASKPASS", "NETRC"]) {
        command.env_remove(name);
    }
}

/// The exit code and output of a finished git command.
struct GitOutput {
    code: Option<i32>,
    output: String,
    error: String,
}

/// Returns the commit that the ref `name` points to, given the output of `git ls-remote`. Refs that merely end in
/// `name` are ignored. As in git, tags take precedence over branches.
fn find_commit(lines: &str, name: &str) -> Option<String> {
    let refs: Vec<(&str, &str)> = lines.lines().filter_map(|line| line.split_once('\t')).collect();
    let names = [format!("{name}^{{}}"), name.to_owned()];
    let wanted = ["", "refs/", "refs/tags/", "refs/heads/"].into_iter();
    let mut wanted = wanted.flat_map(|before| names.iter().map(move |name| format!("{before}{name}")));
    let found = wanted.find_map(|wanted| refs.iter().find(|(_, own)| *own == wanted));
    found.map(|(commit, _)| (*commit).to_owned()).filter(|commit| is_commit(commit))
}

fn is_commit(text: &str) -> bool {
    text.len() == 40 && text.bytes().all(|byte| byte.is_ascii_digit() || (b'a'..=b'f').contains(&byte))
}

/// Replaces control characters in text from a server or a Dockerfile.
fn printable(text: &str) -> String {
    text.replace(char::is_control, "?")
}

/// Returns the URL with its password redacted.
fn without_password(remote: &str) -> String {
    printable(&redact_url(remote))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_git_urls() {
        let parsed = |text: &str| {
            let found = GitRef::parse(text)?.ok()?;
            Some(format!("{} {} {} {}", found.remote, found.reference, found.subpath.display(), found.base_name()))
        };
        for (text, expected) in [
            ("https://host/o/app.git", "https://host/o/app.git HEAD  app"),
            ("https://host/app.git#v1:deploy/prod", "https://host/app.git v1 deploy/prod app"),
            ("https://host/app.git?branch=main&subdir=x", "https://host/app.git refs/heads/main x app"),
            ("github.com/o/app#:x", "https://github.com/o/app HEAD x app"),
            ("git@host:o/app.git#main", "git@host:o/app.git main  app"),
            ("ssh://git@host:22/o/app", "ssh://git@host:22/o/app HEAD  app"),
            ("git://host/.git", "git://host/.git HEAD  repository"),
        ] {
            assert_eq!(parsed(text).as_deref(), Some(expected), "{text}");
        }

        for none in ["compose.yaml", "./x.git", "https://host/compose.yaml", "file:///x.git", "ext::sh -c x", "oci://x"]
        {
            assert!(GitRef::parse(none).is_none(), "{none}");
        }

        for bad in ["#--upload-pack=x", "#a b", "#main:../x", "#main:/etc", "?checksum=1", "#a..b:x/../../y"] {
            assert!(GitRef::parse(&format!("git://h/a{bad}")).is_some_and(|found| found.is_err()), "{bad}");
        }
    }

    #[test]
    fn ref_names_resolve_as_in_git() {
        let branch = "a".repeat(40);
        let longer = "b".repeat(40);
        let tag = "c".repeat(40);
        let peeled = "d".repeat(40);
        let lines = format!(
            "{longer}\trefs/heads/x/main\n{branch}\trefs/heads/main\n{tag}\trefs/tags/v1\n{peeled}\trefs/tags/v1^{{}}\n"
        );
        assert_eq!(
            (find_commit(&lines, "main"), find_commit(&lines, "heads/main")),
            (Some(branch.clone()), Some(branch))
        );
        assert_eq!((find_commit(&lines, "x/main"), find_commit(&lines, "v1")), (Some(longer), Some(peeled)));
        assert_eq!((find_commit(&lines, "in"), find_commit("x\tHEAD\n", "HEAD")), (None, None));
    }

    #[test]
    fn authorization_is_only_in_the_environment() {
        let repository = GitRef::parse("https://other@host:8/a.git").unwrap().unwrap();
        assert_eq!(repository.http_host(), Some("host:8"));
        assert!(repository.clone().with_authorization("a\r\nHost: b".into()).is_err());

        let repository = repository.with_authorization("Bearer hunter2".into()).unwrap();
        let mut command = Command::new("git");
        repository.authorize(&mut command);
        assert!(format!("{:?}", command.get_envs()).contains("hunter2"));
        assert!(!format!("{:?} {repository:?}", command.get_args()).contains("hunter2"));
    }

    #[test]
    fn passwords_are_redacted() {
        assert_eq!(without_password("https://u:secret@h/x.git"), "https://u:***@h/x.git");
        assert_eq!(without_password("ssh://git@h/x"), "ssh://git@h/x");
    }
}
