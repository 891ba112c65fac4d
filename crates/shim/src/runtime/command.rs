//! Looks up and executes a command inside the container. Distinguishes "not found" from "not executable", as Docker
//! does.

use std::ffi::CString;
use std::os::fd::RawFd;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use model::shim::ErrorClass;
use nix::errno::Errno;
use nix::sys::signal::{SigSet, SigmaskHow, sigprocmask};
use oci_spec::runtime::Process;

use crate::error_pipe;

const DEFAULT_PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

/// Returns the path of the command of `process`, searching its `PATH` if necessary.
pub fn find(process: &Process) -> Result<PathBuf, (ErrorClass, String)> {
    let args = process.args().as_deref().unwrap_or(&[]);
    let Some(name) = args.first().filter(|name| !name.is_empty()) else {
        return Err((
            ErrorClass::CommandNotFound,
            "no command specified: process.args in config.json is empty".to_owned(),
        ));
    };
    if name.contains('/') {
        return check_executable(Path::new(name)).map(|()| PathBuf::from(name));
    }

    let env = process.env().as_deref().unwrap_or(&[]);
    let path = env.iter().rev().find_map(|entry| entry.strip_prefix("PATH=")).unwrap_or(DEFAULT_PATH);
    // As in Go's `exec.LookPath`, a file that is not executable does not count as found.
    let mut candidates = path.split(':').filter(|dir| !dir.is_empty()).map(|dir| Path::new(dir).join(name));
    candidates
        .find(|candidate| check_executable(candidate).is_ok())
        .ok_or_else(|| (ErrorClass::CommandNotFound, format!("exec: {name:?}: executable file not found in $PATH")))
}

fn check_executable(path: &Path) -> Result<(), (ErrorClass, String)> {
    let class = |error: &std::io::Error| match error.raw_os_error() {
        Some(libc::ENOENT | libc::ENOTDIR) => ErrorClass::CommandNotFound,
        _ => ErrorClass::CommandNotExecutable,
    };
    let data = std::fs::metadata(path).map_err(|error| (class(&error), format!("exec: {path:?}: {error}")))?;
    if data.is_dir() {
        return Err((ErrorClass::CommandNotExecutable, format!("exec: {path:?}: is a directory")));
    }
    if data.permissions().mode() & 0o111 == 0 {
        return Err((ErrorClass::CommandNotExecutable, format!("exec: {path:?}: permission denied")));
    }
    Ok(())
}

/// Executes the command of `process` with its environment. Returns only on failure, with the exit code for the process.
///
/// A command that cannot be found is reported on the pipe `report`. As with runc, a command that the kernel rejects
/// counts as started: the reason goes to its standard error, and it exits with 1.
pub fn execute(process: &Process, report: RawFd) -> u8 {
    set_environment(process.env().as_deref().unwrap_or_default());
    match find(process) {
        Ok(path) => {
            let errno = exec_path(&path, process.args().as_deref().unwrap_or(&[]));
            let line = format!("exec {}: {}\n", path.display(), errno.desc().to_lowercase());
            // The exit code still reports the failure.
            let _ = rustix::io::write(std::io::stderr(), line.as_bytes());
            1
        }
        Err((class, message)) => {
            error_pipe::fail(report, class, &message);
            class.exit_code()
        }
    }
}

fn exec_path(path: &Path, args: &[String]) -> Errno {
    use std::os::unix::ffi::OsStrExt;
    let (Ok(path), Ok(args)) = (
        CString::new(path.as_os_str().as_bytes()),
        args.iter().map(|arg| CString::new(arg.as_bytes())).collect::<Result<Vec<_>, _>>(),
    ) else {
        return Errno::EINVAL;
    };

    // The shim blocks signals, but the command must start with an empty signal mask.
    if let Err(errno) = sigprocmask(SigmaskHow::SIG_SETMASK, Some(&SigSet::empty()), None) {
        return errno;
    }

    match nix::unistd::execv(&path, &args) {
        Err(errno) => errno,
        Ok(never) => match never {},
    }
}

/// Parses the `NAME=value` pairs in `entries`, preserving their order. A later value overrides an earlier one. Adds
/// `HOME=/` if `HOME` is unset or empty.
pub fn environment(entries: &[String]) -> Vec<(&str, &str)> {
    let mut variables: Vec<(&str, &str)> = Vec::with_capacity(entries.len() + 1);
    let usable = |(name, value): &(&str, &str)| !name.is_empty() && !name.contains('\0') && !value.contains('\0');
    for (name, value) in entries.iter().filter_map(|entry| entry.split_once('=')).filter(usable) {
        match variables.iter_mut().find(|(known, _)| *known == name) {
            Some((_, old)) => *old = value,
            None => variables.push((name, value)),
        }
    }

    variables.retain(|(name, value)| *name != "HOME" || !value.is_empty());
    if !variables.iter().any(|(name, _)| *name == "HOME") {
        variables.push(("HOME", "/"));
    }
    variables
}

/// Replaces this process's environment with `entries`. Adds `HOME` if it is missing.
#[allow(clippy::disallowed_methods)] // the shim is single-threaded
fn set_environment(entries: &[String]) {
    // SAFETY: this process is a single-threaded fork, so no other thread can read the environment.
    unsafe {
        libc::clearenv();
        for (name, value) in environment(entries) {
            std::env::set_var(name, value);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn environment_preserves_order_and_adds_home() {
        let entries = ["PATH=/bin", "B=1", "no equals", "A=", "=x", "B=2=3"].map(str::to_owned);
        assert_eq!(environment(&entries), [("PATH", "/bin"), ("B", "2=3"), ("A", ""), ("HOME", "/")]);
        let entries = ["HOME=", "C=1"].map(str::to_owned);
        assert_eq!(environment(&entries), [("C", "1"), ("HOME", "/")]);
        let entries = ["HOME=/h", "C=1"].map(str::to_owned);
        assert_eq!(environment(&entries), [("HOME", "/h"), ("C", "1")]);
    }
}
