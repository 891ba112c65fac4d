//! Every warning of a deployment is listed in `warnings.tsv`, with the reason why ignoring it is harmless.

use std::fs;

use super::source::{code, files, location, root, without_tests};

/// One warning per line: its file, a part of the call that creates it, and the reason.
const LIST: &str = include_str!("../warnings.tsv");

/// The files and directories with the warnings of deployments, each with the calls that create one.
const SOURCES: &[(&str, &[&str])] = &[
    ("compose-spec/src", &["Warning::new(", ".ignore(", ".no_effect(", " ignore("]),
    ("crates/kube/src", &[".warn(", ".no_effect("]),
    ("manager/src/routes/warnings.rs", &["format!("]),
    ("manager/src/services/warnings.rs", &["format!("]),
    ("manager/src/volumes/warnings.rs", &["format!("]),
];

/// A call that creates a warning.
struct Call {
    file: String,
    location: String,
    text: String,
}

pub fn violations() -> Vec<String> {
    let calls = calls();
    let mut is_listed = vec![false; calls.len()];
    let mut found = Vec::new();

    for line in LIST.lines().filter(|line| !line.starts_with('#')) {
        let [file, part, _reason] = Vec::from_iter(line.trim().split('\t'))[..] else {
            found.push(format!("warnings.tsv: expected a file, a part of the call and a reason: {line}"));
            continue;
        };

        // Each line accounts for one call, so that a general part does not cover a new warning.
        let mut candidates = calls.iter().zip(&mut is_listed);
        match candidates.find(|(call, is_taken)| !**is_taken && call.file == file && call.text.contains(part)) {
            Some((_, is_taken)) => *is_taken = true,
            None => found.push(format!("warnings.tsv: {file} has no warning with {part:?}; remove the line")),
        }
    }

    for (call, _) in calls.iter().zip(is_listed).filter(|(_, is_listed)| !*is_listed) {
        found.push(format!("{}: say in warnings.tsv why ignoring this is harmless, or refuse instead", call.location));
    }
    found
}

fn calls() -> Vec<Call> {
    let mut found = Vec::new();
    for (source, names) in SOURCES {
        let source = root().join(source);
        let paths = if source.is_dir() { files(&source, ".rs") } else { vec![source] };

        for path in paths {
            let file = path.strip_prefix(root()).unwrap().display().to_string();
            if file.contains("tests") {
                continue;
            }

            let text = fs::read_to_string(&path).unwrap();
            let lines = Vec::from_iter(text.lines());
            for (first, last) in call_lines(&without_tests(&code(&path)), names) {
                let text = lines[first..=last].join("\n");
                found.push(Call { file: file.clone(), location: location(&path, first + 1), text });
            }
        }
    }
    found
}

/// Returns the indexes of the first and last line of each call of one of `names`, in code without literals.
fn call_lines(code: &str, names: &[&str]) -> Vec<(usize, usize)> {
    let lines = Vec::from_iter(code.lines());
    let mut found = Vec::new();
    for (first, line) in lines.iter().enumerate().filter(|(_, line)| !line.contains("fn ")) {
        let Some(start) = names.iter().filter_map(|name| line.find(*name)).min() else { continue };

        let mut call = line[start..].to_owned();
        let mut last = first;
        while call.matches('(').count() > call.matches(')').count() {
            last += 1;
            call.push_str(lines[last]);
        }
        found.push((first, last));
    }
    found
}

#[test]
fn calls_end_with_their_parentheses() {
    let code = "fn warn(a: A) {\n    warn(f(\n        a,\n    ));\n    other();\n    warn(a);\n}";
    assert_eq!(call_lines(code, &["warn("]), [(1, 3), (5, 5)]);
}
