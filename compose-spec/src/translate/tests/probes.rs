//! Tests for `x-orca-probes`.

use super::*;

fn file(probe: &str) -> &'static str {
    format!("services:\n  a:\n    image: x\n    healthcheck: {{test: x}}\n    x-orca-probes: {{readiness: {probe}}}\n")
        .leak()
}

#[test]
fn keys_give_the_same_probe_as_flags_and_replace_the_health_check() {
    for (keys, flag) in [
        (
            "{http: {port: 80, path: /up, headers: {x-id: 1}}, successes: 2}",
            "http=80,path=/up,header=x-id:1,successes=2",
        ),
        ("{tcp: {port: '5432'}, initial_delay: 1m}", "tcp=5432,initial-delay=1m"),
        ("{grpc: {port: 9, service: shop}}", "grpc=9,service=shop"),
        ("{command: [/bin/sh, -c, check]}", "command=check"),
        ("{command: check}", "command=check"),
    ] {
        let expected = ProbeSpec::parse(ProbeKind::Readiness, flag).unwrap();
        assert_eq!(stack(file(keys)).services[0].container.probes[&ProbeKind::Readiness], expected);
        assert!(warnings(file(keys)).concat().contains("x-orca-probes replaces it"));
    }
}

#[test]
fn invalid_probe_is_an_error_with_its_line() {
    for (keys, reason) in [
        ("{tcp: {port: 1}, command: x}", "exactly one"),
        ("{http: {path: /}}", "a port from 1"),
        ("{http: {port: 1, pth: /}}", "unknown setting"),
        ("{tcp: 80}", "expected a mapping"),
        ("{command: [CMD, x]}", "without CMD"),
    ] {
        let errors = stack_errors(file(keys));
        assert_eq!(errors.len(), 1, "{errors:?}");
        assert!(errors[0].contains("compose.yaml:5"), "{errors:?}");
        assert!(errors[0].contains(reason), "{errors:?}");
    }
}

#[test]
fn invalid_builtin_hook_is_one_error() {
    for (phase, keys, reason) in [
        ("pre_stop", "x-orca-http: {path: /}", "a port from 1"),
        ("pre_stop", "x-orca-http: {port: 1}, x-orca-sleep: 1s", "a separate hook"),
        ("pre_stop", "x-orca-sleep: soon", "x-orca-sleep"),
        ("post_start", "x-orca-http: {port: 1}", "startup probe"),
    ] {
        let text: &str = format!("services: {{a: {{image: x, {phase}: [{{command: [], {keys}}}]}}}}").leak();
        let errors = stack_errors(text);
        assert!(matches!(&errors[..], [only] if only.contains(reason)), "{errors:?}");
    }
}
