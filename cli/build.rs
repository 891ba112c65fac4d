//! Links the binary statically where `.cargo/config.toml` does not apply, as in `cargo install --git`.
//!
//! Containers run the binary as their init, and servers get a copy of it, so it cannot depend on this host's libraries.

use std::error::Error;
use std::path::PathBuf;
use std::{env, fs};

/// Each shared library that rustc asks for, and the archives that replace it.
const REPLACEMENTS: &[(&str, &str)] = &[
    ("c", "-l:libc.a -l:libgcc.a -l:libgcc_eh.a"),
    ("dl", "-l:libdl.a"),
    ("gcc_s", "-l:libgcc_eh.a -l:libgcc.a"),
    ("m", "-l:libm.a"),
    ("pthread", "-l:libpthread.a"),
    ("rt", "-l:librt.a"),
    ("seccomp", "-l:libseccomp.a"),
    ("util", "-l:libutil.a"),
];

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo::rerun-if-changed=build.rs");
    let features = env::var("CARGO_CFG_TARGET_FEATURE").unwrap_or_default();
    if env::var("CARGO_CFG_TARGET_OS")? != "linux" || features.split(',').any(|feature| feature == "crt-static") {
        return Ok(());
    }

    // A build script cannot turn on `crt-static`. The linker finds these scripts before the system's libraries.
    let directory = PathBuf::from(env::var("OUT_DIR")?);
    for (name, archives) in REPLACEMENTS {
        fs::write(directory.join(format!("lib{name}.so")), format!("GROUP({archives})\n"))?;
    }

    println!("cargo::rustc-link-arg-bins=-L{}", directory.display());
    println!("cargo::rustc-link-arg-bins=-static");
    println!("cargo::rustc-link-arg-bins=-no-pie");
    Ok(())
}
