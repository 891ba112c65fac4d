use model::glob::matches;
use proptest::prelude::*;

use super::super::IgnoreRules;

fn ignored(rules: &str, paths: &[&str]) -> Vec<bool> {
    let ignore = IgnoreRules::parse(rules).unwrap();
    paths.iter().map(|path| ignore.ignores(path.as_bytes())).collect()
}

#[test]
fn last_matching_rule_wins() {
    let rules = "# comment\n*.md\n!README.md\nREADME-secret.md\n";
    assert_eq!(
        ignored(rules, &["a.md", "README.md", "README-secret.md", "b.txt", "d/a.md"]),
        [true, false, true, false, false]
    );
    assert_eq!(ignored("*.md\n!README*.md\nREADME-secret.md", &["README-secret.md"]), [true]);
    assert_eq!(ignored("*.md\nREADME-secret.md\n!README*.md", &["README-secret.md"]), [false]);
}

#[test]
fn patterns_match_docker_behavior() {
    for (rules, path, expected) in [
        ("temp?", "tempa", true),
        ("temp?", "temp", false),
        ("*/temp*", "a/temp.txt", true),
        ("*/temp*", "temp.txt", false),
        ("*/*/temp*", "a/b/temporary", true),
        ("**/*.go", "x.go", true),
        ("**/*.go", "a/b/x.go", true),
        ("dir", "dir/file", true),
        ("/dir/", "dir/file", true),
        ("./dir/../other", "other", true),
        ("../x", "x", false),
        ("/../x", "x", true),
        ("dir/**", "dir/a/b", true),
        ("dir/**", "dir", false),
        ("a/**/b", "a/b", true),
        ("a/**/b", "a/x/y/b/c", true),
        ("a/**/b", "ab", false),
        ("**", "anything/at/all", true),
        ("**.pyc", "a/b/x.pyc", true),
        ("**.pyc", "a/x.py", false),
        ("**file", "dir/dir/file", true),
        ("**file*", "a/file.txt", true),
        ("**file*", "a/my-file", false),
        ("a**/*.txt", "a/dir/file.txt", true),
        ("a**/*.txt", "b/a/file.txt", false),
        ("a**b", "ab", true),
        ("a**b", "ax/y/b", true),
        ("a**b", "axb", false),
        ("a/*.txt**", "a/file.txt", true),
        ("*\n!**.md", "a/b.md", false),
        ("[a-c].txt", "b.txt", true),
        ("[^a-c].txt", "b.txt", false),
        ("a?b", "a\u{263a}b", true),
        ("a[^a][^a]b", "a\u{263a}b", false),
        ("[\u{3b1}-\u{3c9}]*", "\u{3b2}.txt", true),
        ("a\\*b", "a*b", true),
        ("a\\*b", "axb", false),
        (".", "x", false),
        ("/", "x", false),
        ("  spaced  ", "spaced", true),
        ("*\n!keep/this", "keep/this/file", false),
        ("*\n!keep/this", "keep/other", true),
        ("*\n!keep/this\nkeep/this/not", "keep/this/not", true),
    ] {
        assert_eq!(ignored(rules, &[path]), [expected], "{rules:?} on {path}");
    }

    assert!(IgnoreRules::parse("ok\n[a").unwrap_err().contains("line 2"));
    assert!(IgnoreRules::parse("!").is_err());
    assert!(IgnoreRules::parse("a\\").is_err());
    assert!(IgnoreRules::parse(&"a**".repeat(9)).unwrap_err().contains("too many **"));
}

#[test]
fn ignored_directory_is_pruned_unless_a_rule_reincludes_its_contents() {
    let ignore = IgnoreRules::parse("node_modules\nbuild\n!build/keep").unwrap();
    assert!(ignore.prunes(b"node_modules"));
    assert!(!ignore.prunes(b"build"));
    assert!(ignore.prunes(b"build/other"));
    assert!(!IgnoreRules::parse("*\n!**/*.rs").unwrap().prunes(b"src"));
}

proptest! {
    #[test]
    fn paths_below_pruned_directory_are_ignored(rules in "([a-c*!/\\n]{0,3}\\*{0,2}[a-c/]{1,3}\\n){1,4}", path in "[a-c](/[a-c]{1,2}){0,3}", below in "[a-c](/[a-c]){0,2}") {
        if let Ok(ignore) = IgnoreRules::parse(&rules)
            && ignore.prunes(path.as_bytes())
        {
            let child = format!("{path}/{below}");
            prop_assert!(ignore.ignores(child.as_bytes()));
        }
    }

    #[test]
    fn arbitrary_pattern_does_not_panic(pattern in "[ -~]{0,12}", name in "[ -~]{0,12}") {
        let _ = matches(pattern.as_bytes(), name.as_bytes());
        let _ = IgnoreRules::parse(&pattern).map(|ignore| ignore.ignores(name.as_bytes()));
    }

    #[test]
    fn escaped_name_matches_itself(name in "[a-z*?\\[\\]\\\\]{1,8}") {
        let escaped: String = name.chars().flat_map(|c| ['\\', c]).collect();
        prop_assert_eq!(matches(escaped.as_bytes(), name.as_bytes()), Ok(true));
    }
}
