//! `orca proxy`: runs the data plane in an unprivileged process that outlives the daemon.

mod control;
mod log_files;
mod sandbox;

use std::ffi::OsString;
use std::io::{self, Write};
use std::os::unix::net::UnixListener;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use model::proxy::control::{ACCESS_LOG_BYTES, READY, socket_path};

use crate::options::Options;
use crate::server::Proxy;
use log_files::LogFiles;

#[derive(Debug, thiserror::Error)]
#[error("cannot {step}: {source}")]
struct StartError {
    step: &'static str,
    source: io::Error,
}

fn failed<E: Into<io::Error>>(step: &'static str) -> impl Fn(E) -> StartError {
    move |source| StartError { step, source: source.into() }
}

/// Runs a proxy until it has drained. Arguments: `SOCKET_DIR LOG_DIR`.
///
/// Must be called as root, in a dedicated process that has no other threads and has opened no files.
pub fn main(arguments: impl IntoIterator<Item = OsString>) -> ExitCode {
    let arguments: Vec<PathBuf> = arguments.into_iter().map(PathBuf::from).collect();
    let (socket_dir, log_dir) = match arguments.as_slice() {
        [socket_dir, log_dir] if socket_dir.is_dir() => (socket_dir, log_dir),
        _ => {
            eprintln!("orca proxy: the daemon starts the proxy when a service has routes; see `orca route --help`");
            return ExitCode::from(125);
        }
    };

    let started = start(socket_dir, log_dir);
    let line = started.as_ref().map_or_else(ToString::to_string, |_| READY.to_owned());
    // The write fails if the daemon has died. The next daemon might not find this process, so it must exit.
    match (started, writeln!(io::stdout(), "{line}")) {
        (Ok((proxy, socket)), Ok(())) => control::serve(proxy, &socket),
        _ => ExitCode::FAILURE,
    }
}

fn start(socket_dir: &Path, log_dir: &Path) -> Result<(Proxy, UnixListener), StartError> {
    sandbox::detach()?;
    let path = socket_path(socket_dir, std::process::id());
    let _ = std::fs::remove_file(&path);
    let socket = UnixListener::bind(path).map_err(failed("bind the control socket"))?;

    // The default thread count depends on cgroup files, which the sandbox hides.
    let mut options = Options::default();
    match LogFiles::open(log_dir, ACCESS_LOG_BYTES) {
        Ok(log) => options.access_log = Some(Box::new(log)),
        // A full disk must not take the routes offline.
        Err(error) => eprintln!("orca proxy: cannot open the access log in {}: {error}", log_dir.display()),
    }

    // Keep a third of the descriptors for connections to tasks.
    options.limits.max_connections = options.limits.max_connections.min(sandbox::raise_open_file_limit() / 3 * 2);
    sandbox::enter(&socket_dir.join("empty"))?;
    Ok((Proxy::new(options).map_err(failed("start the I/O threads"))?, socket))
}
