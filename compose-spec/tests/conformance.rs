//! Runs a conformance suite from outside the repository: `make test-conformance CASES=DIRECTORY`.
//!
//! The directory has one subdirectory for each case, either directly or under `cases/`:
//!
//! | file | content |
//! |---|---|
//! | `case.json` | `kind`, the arguments (see [`options`]), `expect` (`ok` or `error`), and Docker Compose's `error` |
//! | `proj/` | the input |
//! | `expected.json` | the output of `docker compose config --format json`, for an accepted case |
//!
//! `@CASE_DIR@` stands for the project directory, and `@PARENT@` for its parent. Only cases of the kind `compose` run.

use std::collections::{BTreeMap, HashMap};
use std::fmt;
use std::path::{Path, PathBuf};

use compose_spec::{FileError, Files, LoadOptions, load};
use serde_json::{Value, json};

const ROOT: &str = "/conformance/proj";

/// Parts of the errors with which Docker Compose rejects files that the specification allows: `format: raw` in
/// `env_file`, and a key file in `build.ssh`. A case that expects one of them is skipped.
const REFERENCE_DEFECTS: [&str; 2] = ["env_file format \"raw\"", "MarshalJSON for type *types.SSHKey"];

/// The files of a case, mounted in memory at [`ROOT`].
#[derive(Default)]
struct MemoryFiles(HashMap<PathBuf, Vec<u8>>);

impl Files for MemoryFiles {
    fn read(&self, path: &Path) -> Result<Option<Vec<u8>>, FileError> {
        if let Some(bytes) = self.0.get(path) {
            return Ok(Some(bytes.clone()));
        }
        if path != Path::new("/") && self.0.keys().any(|file| file.starts_with(path)) {
            return Err(FileError { is_directory: true, reason: "is a directory".into() });
        }
        Ok(None)
    }
}

impl MemoryFiles {
    fn add(&mut self, directory: &Path, base: &Path) {
        for entry in std::fs::read_dir(directory).into_iter().flatten().flatten() {
            let path = entry.path();
            if path.is_dir() {
                self.add(&path, base);
            } else if let Ok(bytes) = std::fs::read(&path) {
                let bytes = match String::from_utf8(bytes) {
                    Ok(text) => text.replace("@CASE_DIR@", ROOT).into_bytes(),
                    Err(error) => error.into_bytes(),
                };
                self.0.insert(Path::new(ROOT).join(path.strip_prefix(base).unwrap()), bytes);
            }
        }
    }
}

fn strings(value: &Value) -> Vec<String> {
    value.as_array().into_iter().flatten().filter_map(Value::as_str).map(str::to_owned).collect()
}

fn options(case: &Value) -> LoadOptions {
    let mut env: BTreeMap<String, String> =
        BTreeMap::from([("HOME".into(), "/nonexistent-home".into()), ("PWD".into(), ROOT.into())]);
    for (key, value) in case["env"].as_object().into_iter().flatten() {
        env.insert(key.clone(), value.as_str().unwrap_or_default().replace("@CASE_DIR@", ROOT));
    }

    let flags = strings(&case["flags"]);
    LoadOptions {
        files: strings(&case["files"]).into_iter().map(PathBuf::from).collect(),
        project_directory: case["project_directory"].as_str().map(PathBuf::from),
        project_name: case["project_name"].as_str().map(str::to_owned),
        profiles: strings(&case["profiles"]),
        services: strings(&case["services"]),
        no_consistency: flags.iter().any(|flag| flag == "--no-consistency"),
        working_dir: PathBuf::from(ROOT),
        env,
        ..LoadOptions::default()
    }
}

/// Removes mapping entries whose value is null, `{}` or `[]`, because they do not affect the comparison.
fn prune(value: &mut Value) {
    match value {
        Value::Object(map) => {
            map.values_mut().for_each(prune);
            map.retain(|_, value| !matches!(value, Value::Null) && value != &json!({}) && value != &json!([]));
        }
        Value::Array(items) => items.iter_mut().for_each(prune),
        Value::Number(number) => {
            if let Some(float) = number.as_f64() {
                *value = json!(float);
            }
        }
        _ => {}
    }
}

/// Normalizes a project for comparison. A service's network without options is replaced by a marker, because [`prune`]
/// would otherwise remove it.
fn canonical(mut value: Value) -> Value {
    for service in value["services"].as_object_mut().into_iter().flat_map(|map| map.values_mut()) {
        for network in
            service.get_mut("networks").and_then(Value::as_object_mut).into_iter().flat_map(|map| map.values_mut())
        {
            if network.is_null() || network == &json!({}) {
                *network = Value::String("<none>".into());
            }
        }
    }
    prune(&mut value);
    value
}

fn diff(path: &str, expected: &Value, got: &Value, out: &mut Vec<String>) {
    match (expected, got) {
        (Value::Object(a), Value::Object(b)) => {
            for key in a.keys().chain(b.keys().filter(|key| !a.contains_key(*key))) {
                diff(
                    &format!("{path}.{key}"),
                    a.get(key).unwrap_or(&Value::Null),
                    b.get(key).unwrap_or(&Value::Null),
                    out,
                );
            }
        }
        (Value::Array(a), Value::Array(b)) if a.len() == b.len() => {
            for (index, (a, b)) in a.iter().zip(b).enumerate() {
                diff(&format!("{path}[{index}]"), a, b, out);
            }
        }
        _ if expected == got => {}
        _ => out.push(format!("{path}: expected {expected}, got {got}")),
    }
}

fn read_json(path: &Path) -> Result<Value, String> {
    let text = std::fs::read_to_string(path).map_err(|error| format!("cannot read {}: {error}", path.display()))?;
    let text = text.replace("@CASE_DIR@", ROOT).replace("@PARENT@", "/conformance");
    serde_json::from_str(&text).map_err(|error| format!("cannot parse {}: {error}", path.display()))
}

/// Loads the project of a case, and describes how the result differs from the expected one.
fn check(directory: &Path, case: &Value) -> Result<(), String> {
    let mut files = MemoryFiles::default();
    files.add(&directory.join("proj"), &directory.join("proj"));

    let loaded = match (load(&options(case), &files), case["expect"] == "ok") {
        (Ok(loaded), true) => loaded,
        (Err(_), false) => return Ok(()),
        (Ok(_), false) => return Err(format!("accepted, but expected the error {}", case["error"])),
        (Err(errors), true) => return Err(format!("rejected: {errors}")),
    };

    let expected = read_json(&directory.join("expected.json"))?;
    let mut differences = Vec::new();
    diff("", &canonical(expected), &canonical(loaded.project.config_json()), &mut differences);
    if differences.is_empty() { Ok(()) } else { Err(differences.join("; ")) }
}

#[derive(Default)]
struct Score {
    matched: usize,
    total: usize,
}

/// The result of a suite. Accepted and rejected cases count separately, because a loader that rejects every file would
/// match all of the latter.
#[derive(Default)]
struct Report {
    accepted: Score,
    rejected: Score,
    other_kinds: usize,
    /// The cases that expect one of the [`REFERENCE_DEFECTS`].
    defects: Vec<String>,
    failures: Vec<String>,
}

impl Report {
    fn add(&mut self, name: &str, directory: &Path) -> Result<(), String> {
        let case = read_json(&directory.join("case.json"))?;
        if case["kind"].as_str().ok_or("case.json has no kind")? != "compose" {
            self.other_kinds += 1;
            return Ok(());
        }

        let error = case["error"].as_str().unwrap_or_default();
        if REFERENCE_DEFECTS.iter().any(|defect| error.contains(defect)) {
            self.defects.push(name.to_owned());
            return Ok(());
        }

        let score = match case["expect"].as_str() {
            Some("ok") => &mut self.accepted,
            Some("error") => &mut self.rejected,
            _ => return Err("case.json must expect \"ok\" or \"error\"".into()),
        };
        score.total += 1;
        check(directory, &case)?;
        score.matched += 1;
        Ok(())
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for failure in &self.failures {
            writeln!(f, "FAIL {failure}")?;
        }
        for name in &self.defects {
            writeln!(f, "SKIP {name}: Docker Compose rejects what the specification allows")?;
        }

        writeln!(f, "accepted: {} of {} match", self.accepted.matched, self.accepted.total)?;
        writeln!(f, "rejected: {} of {} match", self.rejected.matched, self.rejected.total)?;
        writeln!(f, "skipped: {} named above, {} of other kinds", self.defects.len(), self.other_kinds)
    }
}

fn run_suite(suite: &Path) -> Report {
    let nested = suite.join("cases");
    let suite = if nested.is_dir() { &nested } else { suite };
    let entries = std::fs::read_dir(suite).unwrap_or_else(|error| panic!("cannot read {}: {error}", suite.display()));
    let mut cases: Vec<PathBuf> = entries.map(|entry| entry.unwrap().path()).filter(|path| path.is_dir()).collect();
    cases.sort();

    let mut report = Report::default();
    for directory in cases {
        let name = directory.file_name().unwrap().to_string_lossy();
        if let Err(reason) = report.add(&name, &directory) {
            report.failures.push(format!("{name}: {reason}"));
        }
    }
    report
}

/// Runs the suite in `COMPOSE_CASES`, which `make test-conformance` sets.
#[test]
fn given_suite_matches() {
    let Some(suite) = std::env::var_os("COMPOSE_CASES").map(PathBuf::from) else { return };

    let report = run_suite(&suite);
    print!("{report}");

    assert!(report.failures.is_empty(), "{} cases fail", report.failures.len());
    assert!(report.accepted.total + report.rejected.total > 0, "{} has no Compose cases", suite.display());
}

#[test]
fn report_counts_matches_and_names_each_failure() {
    let suite = tempfile::tempdir().unwrap();
    let valid = "services: {till: {build: ., network_mode: none}}";
    let invalid = "services: {till: {}}";
    let build = json!({"context": "@CASE_DIR@", "dockerfile": "Dockerfile"});
    let expected = json!({"name": "proj", "services": {"till": {"build": build, "network_mode": "none"}}});

    for (name, text, case) in [
        ("accepted", valid, json!({"kind": "compose", "expect": "ok"})),
        ("broken", valid, json!({})),
        ("defect", valid, json!({"kind": "compose", "expect": "error", "error": REFERENCE_DEFECTS[0]})),
        ("differs", valid, json!({"kind": "compose", "expect": "ok", "project_name": "other"})),
        ("lenient", valid, json!({"kind": "compose", "expect": "error"})),
        ("rejected", invalid, json!({"kind": "compose", "expect": "error"})),
        ("stack", invalid, json!({"kind": "stack", "expect": "ok"})),
        ("strict", invalid, json!({"kind": "compose", "expect": "ok"})),
    ] {
        let directory = suite.path().join("cases").join(name);
        std::fs::create_dir_all(directory.join("proj")).unwrap();
        std::fs::write(directory.join("proj/compose.yaml"), text).unwrap();
        std::fs::write(directory.join("case.json"), case.to_string()).unwrap();
        std::fs::write(directory.join("expected.json"), expected.to_string()).unwrap();
    }

    let report = run_suite(suite.path());
    let failed: Vec<&str> = report.failures.iter().filter_map(|failure| failure.split(':').next()).collect();
    assert_eq!(failed, ["broken", "differs", "lenient", "strict"], "{report}");

    let totals = "accepted: 1 of 3 match\nrejected: 1 of 2 match\nskipped: 1 named above, 1 of other kinds\n";
    assert!(report.to_string().ends_with(totals), "{report}");
}
