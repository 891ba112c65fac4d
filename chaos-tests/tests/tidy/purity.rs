//! Checks that pure modules do not read clocks, use randomness or perform I/O.

use std::path::{Path, PathBuf};

use super::source::{code, files, location, root, without_tests};

/// Files and directories whose code is pure.
const PURE: &[&str] = &[
    "model/src",
    "compose-spec/src",
    "docker-api/src/types",
    "docker-api/src/convert",
    "manager/src/state",
    "manager/src/orchestrator",
    "manager/src/scheduler",
    "manager/src/allocator",
    "manager/src/authz.rs",
    "manager/src/assignment.rs",
    "manager/src/assignment",
    "manager/src/dry_run.rs",
    "manager/src/dry_run",
    "manager/src/import",
    "manager/src/liveness.rs",
    "manager/src/dirty_set.rs",
    "manager/src/worker_input",
    "manager/src/leader/plan.rs",
    "agent/src/worker",
    "agent/src/task",
    "agent/src/record",
    "agent/src/bundle",
    "agent/src/health.rs",
    "agent/src/mounts/templated.rs",
    "agent/src/network/ip_allocator.rs",
    "agent/src/templating.rs",
    "agent/src/events/transitions.rs",
    "agent/src/cgroup/settings.rs",
    "agent/src/archive/path.rs",
    "agent/src/top/options.rs",
    "agent/src/top/column.rs",
    "net/src/hash.rs",
    "net/src/plan",
    "net/src/ruleset",
    "net/src/resolve",
    "image/src/reference",
    "image/src/manifest",
    "image/src/gc",
    "image/src/gc.rs",
    "builder/src/dockerfile",
    "image/src/catalog",
    "registry/src/client/backoff.rs",
    "registry/src/client/challenge.rs",
    "registry/src/client/credentials.rs",
    "registry/src/client/endpoint.rs",
    "registry/src/client/error_body.rs",
    "registry/src/client/range.rs",
    "registry/src/client/search.rs",
    "registry/src/server/route.rs",
    "template/src",
    "cli/src/filter.rs",
    "cli/src/detach_keys.rs",
    "cli/src/manifest/list.rs",
    "cli/src/compose/secret_scan.rs",
    "cli/src/compose/watch/debounce.rs",
    "cli/src/compose/watch/rules.rs",
    "chaos-tests/src",
];

/// Paths inside pure directories that may perform I/O, such as binaries that parse arguments and print.
const IO_ALLOWED: &[&str] = &["chaos-tests/src/bin"];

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
    "libcontainer",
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

fn rust_files_of(pure_path: &Path) -> Vec<PathBuf> {
    if pure_path.is_file() { vec![pure_path.to_path_buf()] } else { files(pure_path, ".rs") }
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
