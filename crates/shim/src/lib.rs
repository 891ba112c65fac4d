//! `orca shim`: one small process per container that outlives the daemon.
//!
//! The shim is single-threaded, because the runtime forks and the child of a multi-threaded process must not allocate.
//! It must therefore start before any async runtime exists. The daemon executes the shim from the [`sealed`] binary
//! and talks to it using the plain data types in [`model::shim`]. The daemon needs nothing else from this crate.
//!
//! Modules, from the outside in:
//! - [`main`] parses the arguments, [`run`] drives the shim's lifecycle, and [`cleanup`] cleans up after a killed shim
//! - [`bundle`]: the directory shared with the agent
//! - [`config`]: validates `config.json`
//! - [`daemonize`]: detaches the shim from the daemon
//! - [`namespaces`]: the namespaces that the container joins
//! - [`overlay`]: mounts the snapshot
//! - [`userns`]: user namespaces and idmapped mounts
//! - [`binds`]: bind mounts with shared propagation
//! - [`runtime`]: the interface to the built-in runtime and to external runtimes
//! - [`serve`]: the event loop for exit, output, the control socket and execs
//! - [`log`]: container logs
//! - [`terminal`]: handles pseudo-terminals
//! - [`init`]: PID 1 for containers created with `--init`
//! - [`env_exec`]: runs a command with environment variables read from files
//! - [`cgroup`]: removes the container's cgroup
//! - [`time`]: produces timestamps
//! - [`error`]: the error type
#![cfg_attr(test, allow(clippy::unwrap_used))]

mod binds;
pub mod bundle;
pub mod cgroup;
mod cleanup;
pub mod config;
mod daemonize;
mod env_exec;
pub mod error;
mod init;
mod log;
mod namespaces;
mod overlay;
mod run;
mod runtime;
pub mod sealed;
mod serve;
mod shared_namespaces;
mod terminal;
mod time;
mod userns;

use std::ffi::OsString;
use std::io::Write;
use std::path::PathBuf;
use std::process::ExitCode;

pub use env_exec::main as env_main;
pub use error::{Result, ShimError};
pub use init::{main as init_main, pause as pause_main};
pub use sealed::SealedBinary;

/// Parsed command-line arguments.
#[derive(Debug, PartialEq, Eq)]
struct Arguments {
    bundle: PathBuf,
    cleanup: bool,
}

/// Runs `orca shim` with the arguments that follow the program name. A leading `shim` is skipped. Must be called before
/// any thread is started.
pub fn main(args: impl IntoIterator<Item = OsString>) -> ExitCode {
    match parse(args) {
        Ok(Arguments { bundle, cleanup: false }) => ExitCode::from(run::run(&bundle)),
        Ok(Arguments { bundle, cleanup: true }) => report_result(cleanup::cleanup(&bundle)),
        Err(error) => report_result(Err(error)),
    }
}

fn report_result(result: Result<()>) -> ExitCode {
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            // Standard error may be closed. The exit code still reports the failure.
            let _ = writeln!(std::io::stderr(), "orca shim: {error}");
            ExitCode::from(error.class().exit_code())
        }
    }
}

fn parse(args: impl IntoIterator<Item = OsString>) -> Result<Arguments> {
    let mut args = args.into_iter().peekable();
    args.next_if(|first| first == "shim");
    let mut bundle = None;
    let mut cleanup = false;
    while let Some(arg) = args.next() {
        match arg.to_str() {
            Some("--cleanup") => cleanup = true,
            Some("--bundle") => bundle = args.next().map(PathBuf::from),
            _ => return Err(ShimError::Usage),
        }
    }
    bundle.map(|bundle| Arguments { bundle, cleanup }).ok_or(ShimError::Usage)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_known_arguments_and_rejects_others() {
        let parse = |args: &[&str]| super::parse(args.iter().map(OsString::from));
        let expected = Arguments { bundle: "/b".into(), cleanup: true };
        assert_eq!(parse(&["shim", "--cleanup", "--bundle", "/b"]).unwrap(), expected);
        for bad in [&[][..], &["--bundle"], &["--bundle", "/b", "--verbose"]] {
            assert!(matches!(parse(bad), Err(ShimError::Usage)), "{bad:?}");
        }
    }
}
