//! Repository conventions enforced as tests: module names, pure modules and the direction of crate dependencies.
#![cfg(test)]
#![forbid(unsafe_code)]
#![allow(clippy::unwrap_used)]

mod causes;
mod cycles;
mod imports;
mod licences;
mod manifests;
mod modules;
mod prose;
mod purity;
mod rpcs;
mod source;
mod terminal;
mod warnings;
mod widths;

use std::fs;

use source::{code, crates, files, location, root, rust_files};

/// Module names that are too generic to describe their contents.
const GENERIC_NAMES: &[&str] = &["utils", "util", "helpers", "helper", "common", "misc"];

/// Markers of unfinished work.
const UNFINISHED: &[&str] = &["todo!(", "unimplemented!(", "dbg!(", "#[ignore"];

fn assert_no_violations(violations: &[String]) {
    assert!(violations.is_empty(), "\n{}\n{} violations", violations.join("\n"), violations.len());
}

#[test]
fn modules_have_no_generic_names() {
    let is_generic = |path: &std::path::PathBuf| {
        let inside = path.strip_prefix(root()).unwrap().with_extension("");
        inside.iter().any(|part| GENERIC_NAMES.contains(&part.to_string_lossy().as_ref()))
    };
    let found = rust_files().into_iter().filter(is_generic);
    assert_no_violations(
        &found.map(|path| format!("{}: the module name is too generic", location(&path, 1))).collect::<Vec<_>>(),
    );
}

#[test]
fn pure_modules_do_no_io() {
    assert_no_violations(&purity::violations());
}

#[test]
fn crate_dependencies_follow_allowed_layering() {
    assert_no_violations(&manifests::violations());
}

#[test]
fn sibling_modules_form_no_cycles() {
    assert_no_violations(&cycles::violations());
}

#[test]
fn front_ends_send_no_changing_rpc() {
    assert_no_violations(&rpcs::violations());
}

#[test]
fn cli_prints_only_escaped_text() {
    assert_no_violations(&terminal::violations());
}

#[test]
fn only_the_renderer_moves_the_cursor() {
    assert_no_violations(&terminal::cursor_movements());
}

#[test]
fn format_strings_have_no_variable_widths() {
    assert_no_violations(&widths::violations());
}

#[test]
fn phrases_of_causes_occur_in_errors() {
    assert_no_violations(&causes::violations());
}

#[test]
fn warnings_say_why_they_are_harmless() {
    assert_no_violations(&warnings::violations());
}

#[test]
fn dependency_licences_are_allowed() {
    assert_no_violations(&licences::violations());
}

#[test]
fn paths_in_documentation_exist() {
    assert_no_violations(&prose::missing_paths());
}

#[test]
fn comments_stay_within_the_line_width() {
    assert_no_violations(&prose::long_comments());
}

#[test]
fn prose_uses_standard_terms() {
    assert_no_violations(&prose::banned_words());
}

#[test]
fn every_file_is_compiled() {
    assert_no_violations(&modules::violations());
}

#[test]
fn path_attributes_stay_in_their_crate() {
    assert_no_violations(&modules::paths_outside_crate());
}

#[test]
fn no_todo_dbg_or_ignored_tests() {
    let mut found = Vec::new();
    for path in rust_files() {
        for (index, line) in code(&path).lines().enumerate() {
            let words = UNFINISHED.iter().filter(|word| line.contains(**word));
            found.extend(words.map(|word| format!("{}: {word}", location(&path, index + 1))));
        }
    }
    assert_no_violations(&found);
}

#[test]
fn every_crate_has_crate_level_docs() {
    let roots = crates().into_iter().flat_map(|krate| [krate.join("src/lib.rs"), krate.join("src/main.rs")]);
    let undocumented = roots.filter(|path| path.is_file() && !fs::read_to_string(path).unwrap().starts_with("//!"));
    assert_no_violations(
        &undocumented
            .map(|path| format!("{}: a crate root must start with a //! comment", location(&path, 1)))
            .collect::<Vec<_>>(),
    );
}

#[test]
fn libraries_without_unsafe_code_forbid_it() {
    let uses_unsafe = |path: &std::path::PathBuf| {
        code(path).split(|c: char| !c.is_alphanumeric() && c != '_').any(|word| word == "unsafe")
    };
    let mut found = Vec::new();
    for source in crates().into_iter().map(|krate| krate.join("src")) {
        let library = source.join("lib.rs");
        let mut modules = files(&source, ".rs").into_iter().filter(|path| !path.starts_with(source.join("bin")));
        if library.is_file()
            && !modules.any(|path| uses_unsafe(&path))
            && !code(&library).contains("#![forbid(unsafe_code)]")
        {
            found.push(format!("{}: add #![forbid(unsafe_code)]", location(&library, 1)));
        }
    }
    assert_no_violations(&found);
}

/// The security documents cite a test as `` `path.rs`: `function` ``.
#[test]
fn tests_cited_by_the_security_documents_exist() {
    let mut found = Vec::new();
    for document in ["docs/threat-model.md", "docs/advisories.md"] {
        let text = fs::read_to_string(root().join(document)).unwrap();
        let parts: Vec<&str> = text.split('`').collect();
        let cited: Vec<_> = parts.windows(3).filter(|part| part[0].ends_with(".rs") && part[1] == ": ").collect();
        assert!(!cited.is_empty(), "{document} cites no test");
        for part in cited {
            let source = fs::read_to_string(root().join(part[0])).unwrap_or_default();
            if !source.contains(&format!("fn {}(", part[2])) {
                found.push(format!("{document}: {} has no test {}", part[0], part[2]));
            }
        }
    }
    assert_no_violations(&found);
}

#[test]
fn documentation_links_are_not_broken() {
    let top = fs::read_dir(root()).unwrap().map(|entry| entry.unwrap().path());
    let top = top.filter(|path| path.extension().is_some_and(|extension| extension == "md"));
    let mut found = Vec::new();
    for path in top.chain(files(&root().join("docs"), ".md")) {
        let text = fs::read_to_string(&path).unwrap();
        for (index, line) in text.lines().enumerate() {
            let targets = line.split("](").skip(1).filter_map(|rest| rest.split([')', ' ', '#']).next());
            let local = targets
                .filter(|target| !target.is_empty() && !target.contains("://") && !target.starts_with("mailto:"));
            for target in local.filter(|target| !path.parent().unwrap().join(target).exists()) {
                found.push(format!("{}: {target} does not exist", location(&path, index + 1)));
            }
        }
    }
    assert_no_violations(&found);
}

/// Looks for leftover merge conflict markers in every tracked file.
#[test]
fn no_file_has_merge_conflict_markers() {
    let listed = std::process::Command::new("git").args(["ls-files", "-z"]).current_dir(root()).output().unwrap();
    assert!(listed.status.success(), "{}", String::from_utf8_lossy(&listed.stderr));
    let listed = String::from_utf8(listed.stdout).unwrap();
    let is_mark = |line: &&[u8]| {
        let marks = b"<>|".map(|mark| [mark; 7]);
        let begins = marks.iter().any(|mark| line.strip_prefix(mark).is_some_and(|rest| rest.starts_with(b" ")));
        begins || line.strip_suffix(b"\r").unwrap_or(line) == [b'='; 7]
    };

    let mut found = Vec::new();
    for path in listed.split_terminator('\0').map(|path| root().join(path)).filter(|path| path.is_file()) {
        let text = fs::read(&path).unwrap();
        let lines = text.split(|byte| *byte == b'\n').enumerate();
        found.extend(lines.filter(|(_, line)| is_mark(line)).map(|(index, _)| location(&path, index + 1)));
    }
    assert_no_violations(&found);
}

/// The README's two `make` commands are the first that a newcomer runs, so their recipes must be valid shell.
#[test]
fn makefile_recipes_are_valid_shell() {
    let targets = ["-n", "build", "demo", "test", "bench"];
    let dry_run = std::process::Command::new("make").args(targets).current_dir(root()).output().unwrap();
    assert!(dry_run.status.success(), "{}", String::from_utf8_lossy(&dry_run.stderr));
    let mut shell = std::process::Command::new("bash").arg("-n").stdin(std::process::Stdio::piped()).spawn().unwrap();
    std::io::Write::write_all(&mut shell.stdin.take().unwrap(), &dry_run.stdout).unwrap();
    assert!(shell.wait().unwrap().success(), "{}", String::from_utf8_lossy(&dry_run.stdout));
}
