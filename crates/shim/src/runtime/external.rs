//! A [`Runtime`] that invokes an external binary with the OCI command-line interface (`create`, `start`, `exec`,
//! `delete`), such as runc or crun.
//!
//! The binary exits after each command. The shim is a subreaper and adopts the processes that the binary created.

use std::collections::HashSet;
use std::fs::File;
use std::io::{Read, Seek, SeekFrom};
use std::os::fd::OwnedFd;
use std::os::unix::fs::DirBuilderExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use model::shim::{CONFIG_FILE, ErrorClass, ExecRequest};
use model::user::UserError;
use nix::sys::signal::SigSet;
use oci_spec::runtime::Spec;
use runtime::hooks::wait_with_timeout;
use runtime::mount::Mount;
use runtime::rootfs::{Rootfs, is_within};
use runtime::{error_pipe, user_database};

use super::process::{ExecPlan, ExecTemplate};
use super::{Launched, NewContainer, ProcessIo, Runtime, remove_state_dir};
use crate::binds;
use crate::error::{Result, ShimError};
use crate::terminal::ConsoleListener;

const CONSOLE_TIMEOUT: Duration = Duration::from_secs(5);
/// Timeout for one runtime command, including hooks.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(120);
/// Maximum number of bytes read from the end of the runtime's log.
const MAX_LOG_TAIL: u64 = 16 << 10;

/// A container managed by an external runtime binary.
pub struct External {
    program: PathBuf,
    id: String,
    /// The directory that contains `config.json`.
    config_dir: PathBuf,
    state_dir: PathBuf,
    template: ExecTemplate,
    init_pid: Option<i32>,
    execs: u64,
    timeout: Duration,
    /// The write end of the error pipe. External runtimes do not use the pipe, so the shim closes it after a successful
    /// `start`.
    error_pipe: Option<OwnedFd>,
}

impl External {
    /// Creates a runtime that runs `program` for the container `id`. `state_dir` holds the runtime's state and sockets.
    #[must_use]
    pub fn new(program: &Path, id: &str, config_dir: &Path, state_dir: &Path, template: ExecTemplate) -> Self {
        Self {
            program: program.to_owned(),
            id: id.to_owned(),
            config_dir: config_dir.to_owned(),
            state_dir: state_dir.to_owned(),
            template,
            init_pid: None,
            execs: 0,
            timeout: COMMAND_TIMEOUT,
            error_pipe: None,
        }
    }

    /// Builds a runtime command with the common arguments. The runtime logs to a file, so that its output does not mix
    /// with the container's.
    fn command(&self) -> Command {
        let mut command = Command::new(&self.program);
        command.env_remove("GLIBC_TUNABLES");
        command.current_dir(&self.config_dir).arg("--root").arg(self.state_dir.join("runtime"));
        command.arg("--log").arg(self.state_dir.join("runtime.log"));
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());

        // runc would pass the shim's blocked signals on to the container.
        let unblock = || SigSet::empty().thread_set_mask().map_err(std::io::Error::from);
        // SAFETY: sigemptyset(3) and pthread_sigmask(3) are async-signal-safe.
        unsafe { command.pre_exec(unblock) };
        command
    }

    fn write_config(&self, config: &Spec) -> Result<()> {
        let dir = &self.config_dir;
        // The environment may hold secrets.
        std::fs::DirBuilder::new().recursive(true).mode(0o700).create(dir).map_err(ShimError::io("create", dir))?;

        let path = dir.join(CONFIG_FILE);
        let bytes = serde_json::to_vec(config).map_err(|source| ShimError::Json { path: path.clone(), source })?;
        std::fs::write(&path, bytes).map_err(ShimError::io("write", &path))
    }

    fn run(&self, action: &'static str, mut command: Command) -> Result<()> {
        let log = self.state_dir.join("runtime.log");
        // Remove the old log, so that an error from the previous command is not attributed to this one.
        let _ = std::fs::remove_file(&log);

        // Use a new process group, so that the runtime can be killed together with its children.
        let mut child = command.process_group(0).spawn().map_err(ShimError::io("run", &self.program))?;
        let status = wait_with_timeout(&mut child, self.timeout).map_err(ShimError::system("wait for the runtime"))?;
        let Some(status) = status else {
            let message = format!(
                "{} {action} timed out after {} s and was killed; run it manually to investigate, or use another runtime",
                self.program.display(),
                self.timeout.as_secs_f64()
            );
            return Err(ShimError::Runtime { action, message });
        };
        if status.success() {
            return Ok(());
        }

        // The last message in the log is the cause.
        let text = read_log_tail(&log).unwrap_or_default();
        Err(error_from_log(action, &String::from_utf8_lossy(&text), &status.to_string()))
    }

    /// Runs a runtime command that creates a process. Returns the PID and the terminal master, if any.
    fn launch(&self, action: &'static str, mut command: Command, io: ProcessIo) -> Result<(i32, Option<OwnedFd>)> {
        let pid_file = self.state_dir.join("pid");
        let _ = std::fs::remove_file(&pid_file);
        command.arg("--pid-file").arg(&pid_file);
        let mut console = None;
        match io {
            ProcessIo::Streams { stdin, stdout, stderr } => {
                command.stdin(stdin).stdout(stdout).stderr(stderr);
            }
            ProcessIo::Terminal => {
                // Use a relative socket path, because an absolute path may be too long for a socket address. The
                // working directory is the bundle directory, which `create` changes to anyway.
                console = Some(ConsoleListener::bind(&self.config_dir)?);
                command.args(["--console-socket", "console.sock"]);
            }
        }

        command.arg(&self.id);
        let done = self.run(action, command);
        if done.is_err() && console.is_some() {
            // The runtime failed and will never connect.
            let _ = std::fs::remove_file(self.config_dir.join("console.sock"));
        }

        done?;
        let terminal = console.map(|listener| listener.accept(CONSOLE_TIMEOUT)).transpose()?;
        let text = std::fs::read_to_string(&pid_file).map_err(ShimError::io("read", &pid_file))?;
        let message =
            || ShimError::Runtime { action, message: format!("invalid PID {text:?} in the runtime's PID file") };

        // kill(2) would treat 0 and negative values as process groups.
        let pid = text.trim().parse().ok().filter(|pid| *pid > 0).ok_or_else(message)?;
        Ok((pid, terminal))
    }
}

fn read_log_tail(log: &Path) -> std::io::Result<Vec<u8>> {
    let mut file = File::open(log)?;
    let length = file.metadata()?.len();
    file.seek(SeekFrom::Start(length.saturating_sub(MAX_LOG_TAIL)))?;
    let mut text = Vec::new();
    file.take(MAX_LOG_TAIL).read_to_end(&mut text)?;
    Ok(text)
}

impl Runtime for External {
    fn create(&mut self, container: NewContainer<'_>) -> Result<Launched> {
        let NewContainer { spec, config, bundle, sources, io } = container;
        let uid = config.process()?.user().uid();
        io.chown(spec.users.as_ref().map_or(Some(uid), |users| users.map.uid(uid)))?;
        self.write_config(&config.oci)?;

        let (error_pipe, write) = error_pipe::channel()?;
        let mut command = self.command();
        command.arg("create").arg("--bundle").arg(&self.config_dir);
        let (pid, terminal) = self.launch("create", command, io)?;
        self.init_pid = Some(pid);
        self.error_pipe = Some(write);

        binds::replace(&Mount::parse_all(&config.oci, bundle), &sources, pid)?;
        Ok(Launched { pid, terminal, error_pipe })
    }

    fn start(&mut self) -> Result<()> {
        let mut command = self.command();
        command.arg("start").arg(&self.id);
        self.run("start", command)?;
        self.error_pipe = None;
        Ok(())
    }

    fn exec(&mut self, request: &ExecRequest, io: ProcessIo) -> Result<Launched> {
        let init = self.init_pid.ok_or(ShimError::WrongState { action: "exec", state: "stopped" })?;
        let ExecPlan { isolation, root, mut process } = self.template.plan(init, request)?;
        io.chown(isolation.host_uid(process.user().uid()))?;

        let gids = process.user().additional_gids().as_deref().unwrap_or_default();
        let cwd = check_process(&root, &process.cwd().to_string_lossy(), gids)?;
        process.set_cwd(cwd.into());
        self.execs += 1;

        let file = self.state_dir.join(format!("exec-{}.json", self.execs));
        let bytes = serde_json::to_vec(&process).map_err(|source| ShimError::Json { path: file.clone(), source })?;
        std::fs::write(&file, bytes).map_err(ShimError::io("write", &file))?;
        let mut command = self.command();
        command.args(["exec", "--detach", "--process"]).arg(&file);

        let (error_pipe, _ends_with_this_call) = error_pipe::channel()?;
        let launched = self.launch("exec in", command, io);
        // The file may contain secrets from the environment.
        let _ = std::fs::remove_file(&file);
        let (pid, terminal) = launched?;
        Ok(Launched { pid, terminal, error_pipe })
    }

    fn delete(&mut self) -> Result<()> {
        if self.init_pid.take().is_some() {
            let mut command = self.command();
            command.args(["delete", "--force"]).arg(&self.id);
            // Ignore errors: the runtime's state is in the state directory, which is removed anyway.
            let _ = self.run("delete", command);
        }

        remove_state_dir(&self.state_dir)
    }
}

/// Gives `config` the absolute path of `rootfs`, a `HOME` and a resolved working directory.
///
/// # Errors
/// Fails like [`check_process`].
pub fn adapt_config(config: &mut Spec, root_path: PathBuf, rootfs: &Rootfs) -> Result<()> {
    if let Some(root) = config.root_mut() {
        root.set_path(root_path);
    }

    let Some(process) = config.process_mut() else { return Ok(()) };
    let gids = process.user().additional_gids().as_deref().unwrap_or_default();
    let cwd = check_process(rootfs, &process.cwd().to_string_lossy(), gids)?;
    let env = user_database::environment(process, rootfs);
    process.set_cwd(cwd.into()).set_env(Some(env));
    Ok(())
}

/// Validates the paths that an external runtime reads in the container with full privileges, and returns the resolved
/// `cwd`.
///
/// # Errors
/// Fails in these cases:
/// - Reading the passwd or group file could block the runtime.
/// - The group file would make the runtime replace one of the supplementary groups `gids` with another GID.
/// - `cwd` resolves into the `/proc` entry of a process, where it could refer to one of the runtime's file descriptors.
///   The shim cannot close those descriptors (CVE-2024-21626).
fn check_process(root: &Rootfs, cwd: &str, gids: &[u32]) -> Result<String> {
    let database = user_database::read(root)?;
    // runc also looks up a numeric supplementary group by name.
    let names: HashSet<String> = gids.iter().map(u32::to_string).collect();
    for mut fields in database.group.lines().map(|line| line.trim().split(':')) {
        if let Some(name) = fields.next().filter(|name| names.contains(*name))
            && fields.nth(1) != Some(name)
        {
            let reason = "the container's /etc/group has a group of this name with another id, which an external \
                runtime would use instead; use the built-in runtime";
            return Err(UserError { spec: name.to_owned(), reason: reason.to_owned() }.into());
        }
    }

    let to_error = |source| ShimError::WorkingDirectory { path: cwd.to_owned(), source };
    let resolved = root.resolve(cwd).map_err(to_error)?;
    let entry = resolved.strip_prefix("/proc/").and_then(|rest| rest.split('/').next());
    let is_process = |name: &str| matches!(name, "self" | "thread-self") || name.parse::<u32>().is_ok();
    if entry.is_some_and(is_process) || is_within(&resolved, "/dev/fd") {
        return Err(to_error(std::io::Error::other("it could resolve outside the container's root file system")));
    }
    Ok(resolved)
}

/// Builds an error from the runtime's log. As in Docker, the message text is the only way to distinguish a missing
/// command from other failures.
fn error_from_log(action: &'static str, log: &str, status: &str) -> ShimError {
    let message = log.lines().rev().find_map(parse_log_line).unwrap_or_else(|| status.to_owned());
    let has = |patterns: &[&str]| patterns.iter().any(|pattern| message.contains(pattern));
    let class = match () {
        () if has(&["chdir to cwd", "chdir `", "set working directory"]) => ErrorClass::BadWorkingDirectory,
        () if has(&["executable file not found", "executable file `"]) => ErrorClass::CommandNotFound,
        () if has(&["exec: ", "exec `", "open executable"]) && has(&["no such file", "No such file"]) => {
            ErrorClass::CommandNotFound
        }
        () if has(&["exec: ", "exec `", "open executable"])
            && has(&["ermission denied", "s a directory", "xec format error"]) =>
        {
            ErrorClass::CommandNotExecutable
        }
        () => return ShimError::Runtime { action, message },
    };
    ShimError::Process { class, message }
}

/// Extracts the message from a line of the runtime's log. runc writes `level=error msg="…"` by default, and crun writes
/// a timestamp followed by the text.
fn parse_log_line(line: &str) -> Option<String> {
    if line.trim().is_empty() || line.contains("level=warning") || line.contains("level=debug") {
        return None;
    }
    let quoted = line.split_once("msg=\"").and_then(|(_, rest)| rest.rsplit_once('"'));
    let text = quoted.map_or(line, |(message, _)| message);
    // crun's format is "2026-01-31T10:00:00.000000Z: text".
    let bare =
        text.split_once(": ").filter(|(time, _)| time.len() > 18 && time.starts_with("20")).map(|(_, bare)| bare);
    Some(bare.unwrap_or(text).replace("\\\"", "\""))
}

/// Checks that `program` can be opened, so that a wrong path is reported before anything is created.
pub fn check_binary(program: &Path) -> Result<()> {
    File::open(program).map(drop).map_err(ShimError::io("open runtime", program))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hung_runtime_command_is_killed_and_reported() {
        use std::os::unix::fs::PermissionsExt;
        let dir = tempfile::tempdir().unwrap();
        let program = dir.path().join("stuck");
        std::fs::write(&program, "#!/bin/sh\nsleep 1000\n").unwrap();
        std::fs::set_permissions(&program, std::fs::Permissions::from_mode(0o755)).unwrap();

        let template = ExecTemplate::default();
        let mut runtime = External::new(&program, "id", dir.path(), dir.path(), template);
        runtime.timeout = Duration::from_millis(200);
        let error = runtime.run("create", runtime.command()).unwrap_err().to_string();
        assert!(error.contains("stuck create timed out after 0.2 s"), "{error}");

        runtime.timeout = Duration::from_secs(60);
        std::fs::write(&program, "#!/bin/sh\nexit 3\n").unwrap();
        let error = runtime.run("start", runtime.command()).unwrap_err().to_string();
        assert!(error.contains("exit status: 3"), "{error}");
    }

    #[test]
    fn runtime_errors_map_to_docker_exit_codes() {
        let class = |log: &str| error_from_log("create", log, "exit status: 1").class();
        let runc = r#"time="2026-01-31T10:00:00Z" level=error msg="runc create failed: unable to start container process: exec: \"nope\": executable file not found in $PATH""#;
        assert_eq!(class(runc), ErrorClass::CommandNotFound);
        let crun = "2026-01-31T10:00:00.000000Z: executable file `nope` not found in $PATH: No such file or directory";
        assert_eq!(class(crun), ErrorClass::CommandNotFound);
        assert!(error_from_log("create", crun, "").to_string().starts_with("executable file"), "{crun}");
        assert_eq!(class("open executable: Permission denied"), ErrorClass::CommandNotExecutable);
        assert_eq!(
            class("level=error msg=\"exec: \\\"/etc/passwd\\\": permission denied\""),
            ErrorClass::CommandNotExecutable
        );
        assert_eq!(class("something else"), ErrorClass::Runtime);
        assert!(error_from_log("create", "", "exit status: 1").to_string().contains("exit status: 1"));
    }
}
