//! The `orca` binary: the Docker-compatible CLI, the daemon, and the daemon's hidden helper processes.
//!
//! - `container/ image/ registry/ volume/ compose/ system` implement commands, which call a daemon through [`client`]
//! - [`mod@daemon`] is the `orca daemon` command, which runs a node using the `daemon` crate
//! - [`surface`] lists Docker's full command line, with the reason for each unsupported part
//! - [`template`] implements Go's `text/template` for `--format`
//! - [`demo`] is the program that runs in the `orca/demo` image
#![cfg_attr(test, allow(clippy::unwrap_used))]

/// Replaces std's macro: escapes control characters, and does not panic if standard error is closed.
macro_rules! eprintln {
    () => { eprintln!("") };
    ($($words:tt)+) => {{
        $crate::output::safe::SafeText::new(&format!($($words)+)).push("\n").eprint();
    }};
}

mod address_flags;
mod build;
mod client;
mod clock;
mod commands;
mod compose;
mod container;
mod context;
mod daemon;
mod demo;
mod detach_keys;
mod docker_config;
mod error;
mod filter;
mod firewall;
mod git;
mod groups;
mod image;
mod info;
mod inspect;
mod locate;
mod log_driver;
mod log_rotation;
mod logging;
mod manifest;
mod manual;
mod network;
mod node;
mod output;
mod plan;
mod plan_summary;
mod registry;
mod reporter;
mod secret;
mod service;
mod stack;
mod stdio;
mod surface;
mod swarm;
mod system;
mod terminal;
mod volume;
mod watchdog;
mod why;

use std::process::ExitCode;

fn main() -> ExitCode {
    std::panic::set_hook(Box::new(|panic| {
        eprintln!(
            "orca: {panic}\nThis is a bug in Orca. Please report it with this output and the steps to reproduce it."
        );
    }));
    let mut args = std::env::args_os();
    let _program = args.next();
    // Dispatch helper processes before starting any thread or runtime: a shim must be single-threaded.
    match args.next().as_deref().and_then(|word| word.to_str()) {
        Some("shim") => shim::main(args),
        Some("init") => shim::init_main(args),
        Some("env") => shim::env_main(args),
        Some("netd") => {
            logging::init_netd(::daemon::NETD_LOG);
            net::netd::main(args)
        }
        Some("unpack") => ::image::unpack_main(args),
        Some("files") => ::daemon::files_main(args),
        Some("changeover") => ::daemon::upgrade::trampoline::main(args),
        Some("formats") => daemon::print_formats(),
        Some("demo") => demo::main(args),
        Some("__complete") => surface::complete::main(args),
        _ => commands::main(),
    }
}
