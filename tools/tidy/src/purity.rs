//! Checks that pure modules do not read clocks, use randomness or perform I/O.

use std::fs;
use std::path::Path;

use super::source::{code, location, root, rust_files, without_tests};

/// Directories whose code is pure. A single file declares itself pure in its header; see [`claims_purity`].
const PURE: &[&str] = &[
    "crates/model/src",
    "compose-spec/src",
    "crates/docker-types/src",
    "crates/format1/src",
    "crates/kube/src",
    "crates/explain/src/why",
    "manager/src/state",
    "manager/src/routes",
    "manager/src/scheduling",
    "manager/src/services",
    "manager/src/volumes",
    "manager/src/users",
    "manager/src/nodes",
    "manager/src/stacks",
    "manager/src/rules",
    "manager/src/backups/rebuild",
    "agent/src/worker",
    "agent/src/task",
    "agent/src/record",
    "agent/src/bundle",
    "crates/net/src/plan",
    "crates/net/src/ruleset",
    "crates/net/src/resolve",
    "crates/oci/src",
    "crates/builder/src/dockerfile",
    "crates/image/src/catalog",
    "crates/template/src",
    "chaos-tests/simulator/src",
];

/// Paths inside pure directories that may perform I/O, such as binaries that parse arguments and print.
const IO_ALLOWED: &[&str] = &["chaos-tests/simulator/src/bin", "manager/src/nodes/ca"];

/// Modules of `std` that perform I/O. `std::net` and `std::time` are partly pure, so their impure types are listed
/// individually below.
const IMPURE_MODULES: &[&str] = &["fs", "process", "thread", "env", "os"];

/// Types that give access to clocks, sockets or randomness.
const IMPURE_TYPES: &[&str] = &[
    "Instant",
    "SystemTime",
    "TcpStream",
    "TcpListener",
    "UdpSocket",
    "UnixStream",
    "UnixListener",
    "UnixDatagram",
    "ToSocketAddrs",
    "SystemRandom",
    "RandomState",
];

/// Crates that do I/O.
const IMPURE_CRATES: &[&str] = &[
    "tokio",
    "tonic",
    "rand",
    "getrandom",
    "nix",
    "libc",
    "rustix",
    "redb",
    "rtnetlink",
    "hickory_resolver",
    "tempfile",
    "pathrs",
    "hyper_util",
    "tokio_stream",
];

pub fn violations() -> Vec<String> {
    let mut found = missing(&[PURE, IO_ALLOWED].concat());
    let is_below = |path: &Path, list: &[&str]| list.iter().any(|listed| path.starts_with(root().join(listed)));
    for path in rust_files() {
        let is_test =
            path.ends_with("tests.rs") || path.strip_prefix(root()).unwrap().iter().any(|part| part == "tests");
        let is_pure = is_below(&path, PURE) || claims_purity(&fs::read_to_string(&path).unwrap());
        if !is_pure || is_test || is_below(&path, IO_ALLOWED) {
            continue;
        }
        for (index, line) in without_tests(&code(&path)).lines().enumerate() {
            for what in impurities(line) {
                found.push(format!("{}: {what} is not allowed in a pure module", location(&path, index + 1)));
            }
        }
    }
    found
}

fn missing(directories: &[&str]) -> Vec<String> {
    let missing = directories.iter().filter(|directory| !root().join(directory).is_dir());
    missing.map(|directory| format!("{directory} is listed, but is not a directory")).collect()
}

/// Returns whether a file's module header says "Pure." or "Pure:". List items are skipped, because they describe
/// submodules.
fn claims_purity(text: &str) -> bool {
    let header = text.lines().map_while(|line| line.strip_prefix("//!"));
    let prose = header.filter(|line| ![" - ", "  ", " |"].iter().any(|start| line.starts_with(start)));
    prose.flat_map(str::split_whitespace).any(|word| ["Pure.", "Pure:"].contains(&word))
}

fn impurities(line: &str) -> Vec<String> {
    let mut found = Vec::new();
    for module in std_modules(line) {
        if IMPURE_MODULES.contains(&module) {
            found.push(format!("std::{module}"));
        }
    }

    for (name, is_path) in identifiers(line) {
        let krate = is_path && IMPURE_CRATES.contains(&name);
        if krate || IMPURE_TYPES.contains(&name) {
            found.push(name.to_owned());
        }
    }
    found
}

/// Returns the `std` modules that a line refers to, as in `std::fs::read` or `use std::{fs, io}`.
fn std_modules(line: &str) -> Vec<&str> {
    let mut found = Vec::new();
    for (at, _) in line.match_indices("std::") {
        if line[..at].ends_with(|c: char| c.is_alphanumeric() || c == '_') {
            continue;
        }
        let rest = &line[at + "std::".len()..];
        match rest.strip_prefix('{') {
            // `std::env::consts` contains only compile-time constants.
            None if rest.starts_with("env::consts") => {}
            Some(group) => found.extend(group.split(['}', ',', '{']).map(|item| first_word(item.trim()))),
            None => found.push(first_word(rest)),
        }
    }
    found
}

fn first_word(text: &str) -> &str {
    text.split(|c: char| !c.is_alphanumeric() && c != '_').next().unwrap_or_default()
}

/// Returns each identifier in `line`, and whether it starts a path (`name::`).
fn identifiers(line: &str) -> Vec<(&str, bool)> {
    let mut found = Vec::new();
    let mut rest = line;
    while let Some(begin) = rest.find(|c: char| c.is_alphabetic() || c == '_') {
        let behind = rest[..begin].ends_with("::") || rest[..begin].ends_with('.');
        let word = first_word(&rest[begin..]);
        let end = begin + word.len().max(1);
        found.push((word, rest[end..].starts_with("::") && !behind));
        rest = &rest[end..];
    }
    found
}

#[test]
fn purity_check_reports_missing_listed_directory() {
    assert_eq!(missing(&["crates/model/src", "model/moved"]).len(), 1);
}

#[test]
fn pure_marker_counts_only_in_module_header_text() {
    assert!(claims_purity("//! Parses names.\n//! Pure: reads no files.\n"));
    for text in ["//! Pure modules:", "//! - `merge`: merges lines. Pure.", "//! Reads files.\n\n/// Pure."] {
        assert!(!claims_purity(text), "{text}");
    }
}

#[test]
fn detects_impure_lines_and_accepts_pure_ones() {
    for line in [
        "use std::{fmt, fs};",
        "let now = Instant::now();",
        "std::process::exit(1)",
        "tokio::spawn(f)",
        "use rand::Rng;",
    ] {
        assert!(!impurities(line).is_empty(), "{line}");
    }

    for line in
        ["use std::{fmt, net};", "use std::net::IpAddr;", "use std::time::Duration;", "model::process::x", "env.get(x)"]
    {
        assert_eq!(impurities(line), Vec::<String>::new(), "{line}");
    }
}
