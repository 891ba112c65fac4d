//! A standalone shim binary for tests and benchmarks. In production, `orca shim` calls the same entry point.
fn main() -> std::process::ExitCode {
    shim::main(std::env::args_os().skip(1))
}
