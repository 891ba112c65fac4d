//! Checks the direction of dependencies between the workspace's crates.

use std::fs;

use super::source::{crates, location};

/// The workspace crates that each crate may depend on. `manager` and `agent` communicate only through the API. Only the
/// agent drives `net`. The shim is the parent of every container and depends only on `runtime`, its dependencies,
/// and the TLS client for its log drivers. `daemon` assembles a node from these crates.
const ALLOWED: &[(&str, &[&str])] = &[
    ("model", &["template"]),
    ("api", &["model", "sys"]),
    ("compose-spec", &["model"]),
    ("kube", &["model", "compose-spec"]),
    ("docker-types", &["model", "api", "oci"]),
    ("client", &["model", "api", "docker-types", "oci"]),
    ("docker-api", &["model", "api", "client", "docker-types", "oci", "request-target"]),
    ("compose", &["model", "api", "client", "compose-spec", "docker-types", "kube", "oci", "registry", "sys"]),
    ("explain", &["model", "api", "client", "docker-types", "oci"]),
    ("manager", &["model", "api", "backup", "format1", "oci", "sys", "http-client"]),
    ("format1", &[]),
    ("dashboard", &["model", "api", "client", "compose", "docker-types", "explain"]),
    ("histogram", &[]),
    ("migrate", &["model", "docker-types", "sys", "image-io", "volume", "http-client"]),
    (
        "agent",
        &[
            "model",
            "api",
            "backup",
            "cgroup",
            "net",
            "registry",
            "image",
            "oci",
            "template",
            "sys",
            "image-io",
            "volume",
            "http-client",
        ],
    ),
    (
        "builder",
        &[
            "model",
            "api",
            "agent",
            "build-client",
            "client",
            "docker-api",
            "docker-types",
            "registry",
            "image",
            "oci",
            "sys",
        ],
    ),
    ("cri", &["model", "agent", "client", "kube", "registry", "image", "oci"]),
    ("build-client", &["model", "api", "client", "docker-types", "image-io", "oci", "registry", "sys", "http-client"]),
    ("backup", &["api", "sys", "image-io", "volume", "http-client"]),
    ("net", &["model", "sys"]),
    ("proxy", &["model", "request-target", "sys", "http-client"]),
    ("request-target", &[]),
    ("http-client", &["model", "sys"]),
    ("runtime-cli", &["model", "cgroup", "runtime", "sys"]),
    ("registry", &["model", "image", "image-io", "oci", "sys", "http-client"]),
    ("image", &["model", "image-io", "oci", "sys"]),
    ("image-io", &["oci", "sys"]),
    ("volume", &["model", "image-io", "oci", "sys", "http-client"]),
    ("oci", &[]),
    ("cgroup", &["model", "sys"]),
    ("runtime", &["model", "cgroup", "sys"]),
    ("shim", &["model", "cgroup", "runtime", "sys", "http-client"]),
    ("sys", &["model"]),
    ("template", &[]),
    ("testkit", &[]),
    ("tidy", &[]),
    (
        "daemon",
        &[
            "model",
            "api",
            "cri",
            "docker-api",
            "explain",
            "manager",
            "agent",
            "builder",
            "net",
            "registry",
            "image",
            "oci",
            "shim",
            "sys",
            "http-client",
            "volume",
        ],
    ),
    (
        "cli",
        &[
            "model",
            "api",
            "client",
            "compose",
            "compose-spec",
            "docker-types",
            "explain",
            "daemon",
            "dashboard",
            "backup",
            "build-client",
            "image-io",
            "kube",
            "migrate",
            "net",
            "proxy",
            "registry",
            "image",
            "oci",
            "runtime-cli",
            "shim",
            "template",
            "sys",
            "http-client",
        ],
    ),
    ("simulator", &["model", "api", "manager", "agent", "net", "testkit"]),
    ("benches", &["model", "api", "agent", "compose-spec", "net"]),
    (
        "fuzz",
        &[
            "model",
            "api",
            "compose-spec",
            "manager",
            "builder",
            "net",
            "image",
            "oci",
            "agent",
            "docker-types",
            "explain",
            "template",
        ],
    ),
];

/// Dependencies that are allowed only in a crate's tests. The agent's tests execute the real shim. The CLI's tests
/// read backups, issue certificates, parse Dockerfiles and list the Engine API's routes. The tests of any crate may use
/// `testkit`.
const ALLOWED_IN_TESTS: &[(&str, &str)] =
    &[("agent", "shim"), ("cli", "builder"), ("cli", "manager"), ("cli", "docker-api")];

/// The crates of the client-only build. Their dependencies on other workspace crates must be optional.
const PORTABLE: &[&str] = &[
    "api",
    "build-client",
    "cli",
    "client",
    "compose",
    "compose-spec",
    "dashboard",
    "docker-types",
    "explain",
    "http-client",
    "image-io",
    "kube",
    "model",
    "oci",
    "registry",
    "sys",
    "template",
];

pub fn violations() -> Vec<String> {
    let mut found = Vec::new();
    let members: Vec<&str> = ALLOWED.iter().map(|(member, _)| *member).collect();
    for krate in crates() {
        let name = krate.file_name().unwrap().to_string_lossy().into_owned();
        let manifest = krate.join("Cargo.toml");
        let Some((_, allowed)) = ALLOWED.iter().find(|(member, _)| *member == name) else {
            found.push(format!("{}: this crate is not listed in ALLOWED", location(&manifest, 1)));
            continue;
        };

        let text = fs::read_to_string(&manifest).unwrap();
        for (line, dependency, is_dev) in dependencies(&text) {
            if is_dev && (dependency == "testkit" || ALLOWED_IN_TESTS.contains(&(name.as_str(), dependency.as_str()))) {
                continue;
            }
            if members.contains(&dependency.as_str()) && !allowed.contains(&dependency.as_str()) {
                found.push(format!("{}: {name} must not depend on {dependency}", location(&manifest, line)));
            }

            let needs_linux = members.contains(&dependency.as_str()) && !PORTABLE.contains(&dependency.as_str());
            let is_optional = text.lines().nth(line - 1).unwrap().contains("optional = true");
            if PORTABLE.contains(&name.as_str()) && needs_linux && !is_optional && !is_dev {
                found.push(format!("{}: the client-only build must not need {dependency}", location(&manifest, line)));
            }
        }
    }
    found
}

/// Returns the line number and name of every dependency in `manifest`, and whether it is a dev-dependency.
fn dependencies(manifest: &str) -> Vec<(usize, String, bool)> {
    let mut found = Vec::new();
    let mut inside = false;
    let mut is_dev = false;
    for (index, line) in manifest.lines().map(str::trim).enumerate() {
        if let Some(section) = line.strip_prefix('[') {
            let section = section.trim_end_matches(']');
            inside = section.ends_with("dependencies");
            is_dev = section.contains("dev-dependencies");
            if let Some((_, name)) = section.split_once("dependencies.") {
                found.push((index + 1, name.to_owned(), is_dev));
            }
        } else if inside && !line.starts_with('#') {
            let name = line.split(['.', '=', ' ']).next().unwrap_or_default();
            found.extend(Some(name).filter(|name| !name.is_empty()).map(|name| (index + 1, name.to_owned(), is_dev)));
        }
    }
    found
}

#[test]
fn parses_dependencies_from_every_section() {
    let text = "[package]\nname = \"x\"\n[dependencies]\na.workspace = true\nb = \"1\"\n[target.'cfg(unix)'.dev-dependencies.c]\nversion = \"1\"";
    let names: Vec<(String, bool)> = dependencies(text).into_iter().map(|(_, name, is_dev)| (name, is_dev)).collect();
    assert_eq!(names, [("a".into(), false), ("b".into(), false), ("c".into(), true)]);
}
