//! The programs in the `orca/demo` image, whose root filesystem is just this binary.
//!
//! - `whoami`: serves a page that shows its task, node and peer
//! - `counter`: counts visits and stores the count in a file
//! - `echo`: echoes UDP datagrams
//! - `health`: requests a URL and exits with 0 on success
//! - `load`: requests a URL many times and summarizes the responses

mod counter;
mod echo;
mod http;
mod load;
mod probe;
mod resolve;
mod whoami;

use std::ffi::OsString;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::ExitCode;

use clap::{Parser, Subcommand};

#[derive(Debug, Parser)]
#[command(name = "orca demo", about = "Small programs for trying out Orca", disable_help_subcommand = true)]
struct Demo {
    #[command(subcommand)]
    mode: Mode,
}

#[derive(Debug, Subcommand)]
enum Mode {
    /// Serve a page that shows this task, its node and the client's address
    Whoami {
        /// Port to listen on
        #[arg(long, env = "PORT", default_value_t = 80)]
        port: u16,
        /// URL of a counter whose visit count to show, such as http://counter:8000/
        #[arg(long, env = "COUNTER")]
        counter: Option<String>,
    },
    /// Count visits and store the count in a file
    Counter {
        /// Port to listen on
        #[arg(long, env = "PORT", default_value_t = 8000)]
        port: u16,
        /// File that stores the count
        #[arg(long, env = "DATA", default_value = "/data/count")]
        file: PathBuf,
    },
    /// Echo every UDP datagram back to its sender
    Echo {
        /// Port to listen on
        #[arg(long, env = "PORT", default_value_t = 7)]
        port: u16,
    },
    /// Exit with 0 if the URL returns a successful response, otherwise with 1
    Health {
        /// URL to check, such as http://127.0.0.1/health
        url: String,
    },
    /// Send many requests to a URL
    Load {
        /// URL to request, such as http://web/
        url: String,
        /// Number of requests to send
        #[arg(short = 'n', long, default_value_t = 100)]
        requests: u32,
        /// Number of concurrent requests
        #[arg(short, long, default_value_t = 4)]
        concurrency: u32,
    },
}

/// Runs the demo program selected by `args`.
pub fn main(args: impl Iterator<Item = OsString>) -> ExitCode {
    let demo = match Demo::try_parse_from(std::iter::once(OsString::from("orca demo")).chain(args)) {
        Ok(demo) => demo,
        Err(error) => {
            let _ = error.print();
            return ExitCode::from(if error.use_stderr() { 2 } else { 0 });
        }
    };

    exit_on_signal();
    let result = match demo.mode {
        Mode::Whoami { port, counter } => whoami::serve(listen(port), counter),
        Mode::Counter { port, file } => counter::serve(listen(port), &file),
        Mode::Echo { port } => echo::serve(listen(port)),
        Mode::Health { url } => probe::probe(&url),
        Mode::Load { url, requests, concurrency } => load::run(&url, requests, concurrency),
    };

    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("orca demo: {error}");
            ExitCode::FAILURE
        }
    }
}

fn listen(port: u16) -> SocketAddr {
    SocketAddr::from(([0, 0, 0, 0], port))
}

/// Installs handlers that exit on SIGTERM and SIGINT. The demo runs as PID 1 in a container, and PID 1 ignores signals
/// for which it has no handler (pid_namespaces(7)).
fn exit_on_signal() {
    extern "C" fn handler(_signal: libc::c_int) {
        // SAFETY: _exit(2) is async-signal-safe.
        unsafe { libc::_exit(0) }
    }
    for signal in [libc::SIGTERM, libc::SIGINT] {
        // SAFETY: the handler has the signature that signal(2) requires, and only calls _exit(2).
        unsafe { libc::signal(signal, handler as *const () as libc::sighandler_t) };
    }
}
