//! The `orca` binary: the Docker-compatible CLI, the daemon, and the daemon's hidden helper processes.
//!
//! - [`commands`]: the command tree and its dispatch, with one module per command group
//! - [`opts`]: parsers for flag values, and shared flag groups
//! - [`output`]: tables, `--format`, progress and terminal handling
//! - [`client`]: the connection to a daemon, which [`context`] selects
//! - [`mod@registry`]: registry credentials, pulls and pushes
//! - [`stdio`] and [`log_mux`]: the streams and logs of containers
//! - [`environment`] and [`private_file`]: the user's variables and stored state
//! - [`compat`]: Docker's full command line, with the reason for each unsupported part
//! - [`platform`]: what differs in the client-only build, which lacks the feature `daemon`
//! - [`rootless`]: the files of an ordinary user's own daemon, and when commands use that daemon
//! - [`demo`]: the program that runs in the `orca/demo` image
//!
//! Only `main` depends on [`commands`]. Neither the top-level modules nor the command groups depend on each other
//! cyclically.
#![cfg_attr(test, allow(clippy::unwrap_used))]

/// Replaces the standard `eprintln!`. Escapes control characters, and does not panic if standard error is closed.
macro_rules! eprintln {
    () => { eprintln!("") };
    ($($words:tt)+) => {{
        $crate::output::safe::SafeText::new(&format!($($words)+)).push("\n").eprint();
    }};
}

#[cfg(all(test, feature = "daemon"))]
mod advice_tests;
mod client;
mod clock;
mod commands;
mod compat;
mod context;
#[cfg(feature = "daemon")]
mod demo;
mod docker_config;
mod environment;
mod error;
mod log_mux;
mod logging;
mod opts;
mod output;
mod platform;
mod private_file;
#[cfg(feature = "daemon")]
mod process;
mod registry;
#[cfg(feature = "daemon")]
mod rootless;
mod server_tls;
mod stdio;
#[cfg(test)]
mod text_file_tests;

use std::process::ExitCode;

fn main() -> ExitCode {
    std::panic::set_hook(Box::new(|panic| {
        output::terminal::restore_input();
        eprintln!(
            "orca: {panic}\nThis is a bug in Orca. Please report it with this output and the steps to reproduce it."
        );
    }));

    #[cfg(feature = "daemon")]
    if let Some(code) = run_helper() {
        return code;
    }

    let mut args = std::env::args_os();
    match args.nth(1) {
        Some(word) if word == "__complete" => commands::completion::dynamic::main(args),
        _ => commands::main(),
    }
}

/// Names this process, and runs one of the daemon's helper processes if the arguments select one.
#[cfg(feature = "daemon")]
fn run_helper() -> Option<ExitCode> {
    let mut args = std::env::args_os();
    let program = args.next().unwrap_or_default();
    if std::path::Path::new(&program).ends_with(runtime_cli::PROGRAM) {
        return Some(runtime_cli::main(args));
    }

    let is_init = program.as_encoded_bytes().ends_with(b"docker-init");
    let subcommand = args.next();
    let subcommand = subcommand.as_deref().and_then(|word| word.to_str());
    if let Some(name) = process_name(subcommand) {
        // The name is only informative.
        let _ = rustix::thread::set_name(name);
    }

    // Dispatch helper processes before starting any thread or runtime: a shim must be single-threaded.
    Some(match subcommand {
        Some("shim") => shim::main(args),
        Some("runtime") => runtime_cli::main(args),
        Some("init") => shim::init_main(args),
        Some("--") if is_init => shim::init_main(args),
        Some("--pause") if is_init => shim::pause_main(),
        Some("env") => shim::env_main(args),
        Some("netd") => {
            logging::init_netd(daemon::NETD_LOG);
            net::netd::main(args)
        }
        Some("proxy") => proxy::process::main(args),
        Some("keeper") => daemon::rootless::keeper_main(),
        Some("unpack") => image::unpack_main(args),
        Some("files") => daemon::files_main(args),
        Some("backup-helper") => backup::helper_main(),
        Some("changeover") => daemon::upgrade::trampoline::main(args),
        Some("formats") => commands::daemon::print_formats(),
        Some("probe") => commands::daemon::probe::main(),
        Some("rebuild-preview") => daemon::backup::preview_main(),
        Some("demo") => demo::main(args),
        _ => return None,
    })
}

/// Returns the name for `ps`, `ss` and the journal, of at most 15 bytes. The kernel's default is the executed file's
/// name, which is `exe` or a number for a process that was started through `/proc/self`.
#[cfg(feature = "daemon")]
fn process_name(subcommand: Option<&str>) -> Option<&'static std::ffi::CStr> {
    match subcommand {
        Some("shim") => Some(c"orca-shim"),
        Some("netd") => Some(c"orca-netd"),
        Some("proxy") => Some(c"orca-proxy"),
        Some("keeper") => Some(c"orca-keeper"),
        Some("unpack") => Some(c"orca-unpack"),
        Some("files") => Some(c"orca-files"),
        Some("backup-helper") => Some(c"orca-backup"),
        // These run in containers, where programs expect names such as `docker-init`.
        Some("init" | "--" | "--pause" | "env" | "demo") => None,
        _ => Some(c"orca"),
    }
}
