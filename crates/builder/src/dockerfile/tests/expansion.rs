use proptest::prelude::*;

use super::super::Expander;

fn expanded(text: &str) -> Result<String, String> {
    let lookup = |name: &str| match name {
        "foo" => Some("foobarbaz".to_owned()),
        "path" => Some("/usr/local/bin/tool.tar.gz".to_owned()),
        "empty" => Some(String::new()),
        "x" => Some("X y".to_owned()),
        _ => None,
    };
    Expander::new(&lookup, '\\').expand_word(text)
}

#[test]
fn operators_match_shell_behavior() {
    for (text, value) in [
        ("$foo", "foobarbaz"),
        ("${foo}d$x", "foobarbazdX y"),
        ("a$1b$$c$", "abc$"),
        ("${1:-a}${@}$12b", "ab"),
        ("${none:-{a}${none:-'}'}", "{a}"),
        ("${foo#\"foo\"}", "barbaz"),
        ("\\$foo '$foo' \"\\$foo ${x}\"", "$foo $foo $foo X y"),
        ("${none:-d}${empty:-e}${empty-f}${none-g}", "deg"),
        ("${foo:+a}${empty:+b}${empty+c}${none+d}", "ac"),
        ("${none:-${x:-z}}", "X y"),
        ("${none:-${none:-\"a b\"}}", "a b"),
        ("${foo:?no}", "foobarbaz"),
        ("${foo#f*b}", "arbaz"),
        ("${foo##f*b}", "az"),
        ("${foo%b*}", "foobar"),
        ("${foo%%b*}", "foo"),
        ("${path##*/}", "tool.tar.gz"),
        ("${path%.*}", "/usr/local/bin/tool.tar"),
        ("${path%%.*}", "/usr/local/bin/tool"),
        ("${foo/ba/XX}", "fooXXrbaz"),
        ("${foo//ba/XX}", "fooXXrXXz"),
        ("${foo//ba?}", "foo"),
        ("${path//\\//-}", "-usr-local-bin-tool.tar.gz"),
        ("${foo/z*/}", "foobarba"),
        ("${foo#nothing}", "foobarbaz"),
        ("${foo#${foo%baz}}", "baz"),
    ] {
        assert_eq!(expanded(text).as_deref(), Ok(value), "{text}");
    }
}

#[test]
fn invalid_expansions_are_rejected() {
    for (text, part) in [
        ("${foo", "not closed"),
        ("${}", "no variable name"),
        ("${none:?is missing}", "none: is missing"),
        ("${none?}", "none: is not allowed to be unset"),
        ("'a", "not closed"),
        ("\"a", "not closed"),
        ("${foo^^}", "unsupported modifier"),
    ] {
        let reason = expanded(text).unwrap_err();
        assert!(reason.contains(part), "{text} gave {reason}");
    }

    let deep = "${a:-".repeat(40) + &"}".repeat(40);
    assert!(expanded(&deep).unwrap_err().contains("nest deeper"));
}

#[test]
fn backtick_works_as_escape_character() {
    let lookup = |_: &str| Some("v".to_owned());
    assert_eq!(Expander::new(&lookup, '`').expand_word("c:\\x`$a $a").as_deref(), Ok("c:\\x$a v"));
}

/// A naive backtracking matcher, used as the reference implementation.
fn naive(pattern: &[char], text: &[char]) -> bool {
    match pattern.split_first() {
        None => text.is_empty(),
        Some(('*', rest)) => (0..=text.len()).any(|at| naive(rest, &text[at..])),
        Some(('?', rest)) => !text.is_empty() && naive(rest, &text[1..]),
        Some((c, rest)) => text.first() == Some(c) && naive(rest, &text[1..]),
    }
}

proptest! {
    #[test]
    fn expanding_arbitrary_text_does_not_panic(text in "[ -~é]{0,60}") {
        let _ = expanded(&text);
    }

    #[test]
    fn trim_operators_remove_shortest_or_longest_match(value in "[abc]{0,8}", pattern in "[abc*?]{1,5}") {
        let lookup = |_: &str| Some(value.clone());
        let of = |operator: &str| Expander::new(&lookup, '\\').expand_word(&format!("${{v{operator}{pattern}}}")).unwrap();
        let (chars, pattern): (Vec<char>, Vec<char>) = (value.chars().collect(), pattern.chars().collect());
        let cuts: Vec<usize> = (0..=chars.len()).filter(|at| naive(&pattern, &chars[..*at])).collect();
        let rest = |at: Option<&usize>| chars[at.copied().unwrap_or(0)..].iter().collect::<String>();
        // A pattern that started with `#` or `%` would be parsed as the doubled operator, so none is generated.
        prop_assert_eq!(of("#"), rest(cuts.first()));
        prop_assert_eq!(of("##"), rest(cuts.last()));
        let cuts: Vec<usize> = (0..=chars.len()).filter(|at| naive(&pattern, &chars[*at..])).collect();
        let rest = |at: Option<&usize>| chars[..at.copied().unwrap_or(chars.len())].iter().collect::<String>();
        prop_assert_eq!(of("%"), rest(cuts.last()));
        prop_assert_eq!(of("%%"), rest(cuts.first()));
    }
}

#[test]
fn variable_growth_is_limited() {
    use super::super::{Dockerfile, Kind, Scope, apply};
    let doubling = |word: &str| format!("{word} A=xxxxxxxx\n{}", format!("{word} A=$A$A\n").repeat(40));
    let large = format!("ARG A=xxxxxxxx\n{}", "ARG A=$A$A\n".repeat(12));
    let copies = |word: &str| (0..99).fold(large.clone(), |text, number| format!("{text}{word}{number}=$A\n"));
    let replaced = "ARG A=xxxxxxxx\n".to_owned() + &"ARG A=${A//x/$A$A}\n".repeat(40);
    let lines = ["ARG B", "ENV B", "LABEL B", "VOLUME /", "WORKDIR b"].map(copies);

    for text in [doubling("ARG"), doubling("ENV"), replaced].iter().chain(&lines) {
        let file = Dockerfile::parse(&format!("FROM a\n{text}")).unwrap();
        let mut scope = Scope::default();
        let mut config = oci::manifest::RunConfig::default();
        let all = file.stages[0].instructions.iter().try_for_each(|instruction| match &instruction.kind {
            Kind::Arg(args) => scope.declare(args, &Default::default(), &Scope::default(), &config, '\\'),
            kind => {
                let before = config.clone();
                apply(&mut config, kind, &Expander::new(&|name| scope.value(&before, name), '\\'))
            }
        });
        assert!(
            all.as_ref().is_err_and(|reason| reason.contains("more than") || reason.contains("too")),
            "{all:?}\n{text}"
        );
    }
}
