//! `explain::causes` recognizes the errors of other crates by phrases. Each must occur in the code that produces them.

use std::fs;
use std::path::Path;

use super::source::{files, root};

const TABLE: &str = "crates/explain/src/causes.rs";

/// The directories whose errors end a backup or a transfer to a standby copy.
const PRODUCERS: &[&str] = &[
    "agent/src/server/backups",
    "agent/src/volumes",
    "crates/backup/src",
    "manager/src/backups",
    "manager/src/leader/node_proxy",
];

const PRODUCING_FILES: &[&str] = &["agent/src/error.rs", "crates/volume/src/shadow_copies.rs"];

pub fn violations() -> Vec<String> {
    let paths = PRODUCERS.iter().flat_map(|directory| files(&root().join(directory), ".rs"));
    let mut texts = Vec::from_iter(paths.filter(|path| !is_test(path)).map(|path| product_text(&path)));
    texts.extend(PRODUCING_FILES.iter().map(|file| product_text(&root().join(file))));
    // The C library has the texts of ENOSPC and EDQUOT.
    texts.extend([28, 122].map(|code| std::io::Error::from_raw_os_error(code).to_string()));

    let table = product_text(&root().join(TABLE));
    let lists = table.split("&[").skip(1).filter_map(|rest| Some(rest.split_once(']')?.0));
    let lists = lists.filter(|list| list.starts_with('"'));
    let phrases = Vec::from_iter(lists.flat_map(|list| list.split('"').skip(1).step_by(2)));
    assert!(phrases.len() >= 20, "the phrases in {TABLE} were not recognized");

    // A URL is an argument of its format string.
    let occurs = |phrase: &str| texts.iter().any(|text| text.contains(&phrase.replace(" http", " {}")));
    let stale = phrases.into_iter().filter(|phrase| !occurs(phrase));
    stale.map(|phrase| format!("{TABLE}: no error contains {phrase:?}")).collect()
}

fn is_test(path: &Path) -> bool {
    path.strip_prefix(root()).unwrap().with_extension("").iter().any(|part| part == "tests")
}

/// Returns a file as one line, without its comment lines and tests. Continued strings are joined.
fn product_text(path: &Path) -> String {
    let text = fs::read_to_string(path).unwrap();
    let lines = text.lines().take_while(|line| *line != "mod tests {").map(str::trim_start);
    lines.filter(|line| !line.starts_with("//")).map(|line| line.trim_end_matches('\\')).collect()
}
