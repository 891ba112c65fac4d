//! Checks that every source file is reachable from a crate root. A file that no `mod` declares is never compiled, and
//! its tests never run. Also checks that no crate compiles a file of another crate.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use super::source::{code, crates, files, location, rust_files};

pub fn violations() -> Vec<String> {
    let mut found = Vec::new();
    for krate in crates() {
        let mut reached = BTreeSet::new();
        for root in roots(&krate) {
            visit(&root, true, &mut reached);
        }
        for path in files(&krate.join("src"), ".rs").into_iter().chain(files(&krate.join("tests"), ".rs")) {
            if !reached.contains(&path) {
                found.push(format!("{}: no `mod` declaration includes this file", location(&path, 1)));
            }
        }
    }
    found
}

/// Returns the `#[path]` attributes that name a file outside their crate.
pub fn paths_outside_crate() -> Vec<String> {
    let mut found = Vec::new();
    for path in rust_files() {
        let text = fs::read_to_string(&path).unwrap();
        if !text.contains("#[path") {
            continue;
        }

        for target in declared_modules(&text, &code(&path)).into_iter().filter_map(|(_, target)| target) {
            if owning_crate(&path.parent().unwrap().join(&target)) != owning_crate(&path) {
                let place = location(&path, 1);
                found.push(format!("{place}: {target} is outside this crate; move shared test code to testkit"));
            }
        }
    }
    found
}

/// Returns the directory of the innermost crate that contains `file`.
fn owning_crate(file: &Path) -> Option<PathBuf> {
    let file = file.canonicalize().ok()?;
    file.ancestors().find(|directory| directory.join("Cargo.toml").is_file()).map(Path::to_path_buf)
}

/// Returns the crate roots that Cargo discovers automatically, and those that the manifest names.
fn roots(krate: &Path) -> Vec<PathBuf> {
    let mut roots = vec![krate.join("src/lib.rs"), krate.join("src/main.rs")];
    let manifest = fs::read_to_string(krate.join("Cargo.toml")).unwrap();
    let discovered: &[&str] = if manifest.contains("autotests = false") { &["src/bin"] } else { &["src/bin", "tests"] };
    for dir in discovered {
        let Ok(entries) = fs::read_dir(krate.join(dir)) else { continue };
        for path in entries.map(|entry| entry.unwrap().path()) {
            roots.push(if path.is_dir() { path.join("main.rs") } else { path });
        }
    }

    let named = manifest.lines().filter_map(|line| line.trim().strip_prefix("path = \"")?.strip_suffix('"'));
    roots.extend(named.map(|path| krate.join(path)));
    roots.retain(|path| path.extension().is_some_and(|extension| extension == "rs") && path.is_file());
    roots
}

fn visit(path: &Path, is_root: bool, reached: &mut BTreeSet<PathBuf>) {
    if !reached.insert(path.to_path_buf()) {
        return;
    }

    let text = fs::read_to_string(path).unwrap();
    let directory = path.parent().unwrap();
    let owns_directory = is_root || path.file_name().is_some_and(|name| name == "mod.rs");
    let inner = if owns_directory { directory.to_path_buf() } else { directory.join(path.file_stem().unwrap()) };
    for (name, explicit_path) in declared_modules(&text, &code(path)) {
        let candidates = match explicit_path {
            Some(explicit_path) => vec![directory.join(explicit_path)],
            None => vec![inner.join(format!("{name}.rs")), inner.join(&name).join("mod.rs")],
        };
        for candidate in candidates.into_iter().filter(|candidate| candidate.is_file()) {
            visit(&candidate, false, reached);
        }
    }
}

/// Returns each `mod name;` declaration in a file, with the value of its `#[path]` attribute, if any.
fn declared_modules(text: &str, code: &str) -> Vec<(String, Option<String>)> {
    let mut found = Vec::new();
    let mut explicit_path = None;
    for (raw, line) in text.lines().zip(code.lines().map(str::trim)) {
        if line.starts_with("#[path") {
            explicit_path = raw.split('"').nth(1).map(str::to_owned);
        }
        let Some((before, name)) = line.split_once("mod ") else { continue };
        let visibility = before.is_empty() || before.trim_end().ends_with(']') || before.starts_with("pub");
        if let Some(name) = name.strip_suffix(';').filter(|_| visibility) {
            found.push((name.trim().to_owned(), explicit_path.take()));
        }
    }
    found
}

#[test]
fn file_belongs_to_the_innermost_crate() {
    let outer = super::source::root().join("manager").canonicalize().unwrap();
    assert_eq!(owning_crate(&outer.join("src/../histogram/src/lib.rs")), Some(outer.join("histogram")));
    assert_eq!(owning_crate(&outer.join("histogram/../src/lib.rs")), Some(outer));
}
