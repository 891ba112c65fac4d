//! `orca probe`: the hidden helper with which `orca node add` tests a server's ports.

use std::process::ExitCode;

use client::servers::probe::{self, Addresses};

/// Answers the requests on standard input.
pub fn main() -> ExitCode {
    if let Err(error) = run() {
        eprintln!("{error}");
        return ExitCode::FAILURE;
    }
    ExitCode::SUCCESS
}

fn run() -> std::io::Result<()> {
    let local = net::netlink::local_addresses().map_err(|error| std::io::Error::other(error.to_string()))?;
    let addresses = Addresses { local: local.into_iter().collect(), default: daemon::default_route_source() };

    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let result = runtime.block_on(probe::serve(&addresses, tokio::io::stdin(), tokio::io::stdout()));
    // A thread may still be blocked reading standard input.
    runtime.shutdown_background();
    result
}
