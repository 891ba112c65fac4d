//! Tests for `x-orca-preview` and `x-orca-update`.

use super::*;

fn file(preview: &str, setting: &str) -> &'static str {
    let service = format!("services:\n  db:\n    image: x\n    volumes: ['data:/data']\n    {setting}");
    format!("x-orca-preview: {preview}\n{service}\nvolumes: {{data: }}\n").leak()
}

#[test]
fn scrub_script_is_the_same_in_a_file_with_crlf() {
    let text = file("\n  domain: Preview.Test\n  ttl: 2d\n  data: copy\n  scrub:\n    db: |\n      a\n      b", "");
    for text in [text, format!("\u{feff}{}", text.replace('\n', "\r\n")).leak()] {
        let settings = stack_of(text, &as_stack()).unwrap().previews.unwrap();
        assert_eq!((settings.domain.as_str(), settings.ttl.as_secs()), ("preview.test", 2 * 86_400));
        assert_eq!(settings.scrub["db"], "a\nb\n");
        assert!(settings.is_isolated());
    }
}

#[test]
fn invalid_settings_get_one_error() {
    let valid = "{domain: a.test}";
    for (preview, setting, reason) in [
        ("true", "", "expected a mapping"),
        ("{ttl: 1d}", "", "expected a domain"),
        ("{domain: a.test, ttl: 999d}", "", "1s to 90d"),
        ("{domain: a.test, tll: 1d}", "", "unknown setting"),
        ("{domain: a.test, scrub: {db: x}}", "", "nothing to scrub"),
        ("{domain: a.test, data: copy, scrub: {bd: x}}", "", "no such service"),
        (valid, "x-orca-update: {}", "a schedule is required"),
        (valid, "x-orca-update: {schedule: often}", "schedule"),
        (valid, "x-orca-update: {schedule: '@daily', action: apply}", "needs a backup first"),
    ] {
        let errors = stack_errors(file(preview, setting));
        assert!(matches!(&errors[..], [error] if error.contains(reason)), "{preview} {setting}: {errors:?}");
    }
}
