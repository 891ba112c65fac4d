//! `orca runtime` as a small binary, for this crate's tests.
fn main() -> std::process::ExitCode {
    runtime_cli::main(std::env::args_os().skip(1))
}
