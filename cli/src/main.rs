//! The `orca` binary: the Docker-compatible CLI, the daemon, and the daemon's hidden helper processes.
//!
//! - `container/ image/ registry/ volume/ compose/ system` implement commands, which call a daemon through [`client`]
//! - [`daemon`] assembles a node from an agent and a manager, which communicate only through their API
//! - [`surface`] lists Docker's full command line, with the reason for each unsupported part
//! - [`template`] implements Go's `text/template` for `--format`
//! - [`demo`] is the program that runs in the `orca/demo` image
#![cfg_attr(test, allow(clippy::unwrap_used))]
// The JSON literal in `orca info` exceeds the default macro recursion limit.
#![recursion_limit = "256"]

/// Replaces std's macro: escapes control characters, and does not panic if standard error is closed.
macro_rules! eprintln {
    () => { eprintln!("") };
    ($($words:tt)+) => {{
        $crate::output::safe::SafeText::new(&format!($($words)+)).push("\n").eprint();
    }};
}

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

use tracing_subscriber::filter::{LevelFilter, Targets};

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
            // netd logs to a file in the run directory. Silence boringtun, which would log every retry to an
            // unresponsive peer without naming the peer.
            let filter = Targets::new().with_default(LevelFilter::WARN).with_target("boringtun", LevelFilter::OFF);
            logging::init(filter, false);
            net::netd::main(args)
        }
        Some("unpack") => ::image::unpack_main(args),
        Some("files") => agent::archive::main(args),
        Some("changeover") => daemon::upgrade::trampoline::main(args),
        Some("formats") => daemon::upgrade::compat::main(),
        Some("demo") => demo::main(args),
        Some("__complete") => surface::complete::main(args),
        _ => commands::main(),
    }
}
