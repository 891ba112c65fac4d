//! Tests for the settings that `docker stack deploy` ignores.

use super::*;

/// Loads a stack with the services `a` and `b`. Returns the spec of `b` and the warnings.
fn deploy(a: &str, b: &str) -> Result<(ServiceSpec, Vec<String>), Errors> {
    let file = SingleFile(format!("services:\n  a: {{image: x, {a}}}\n  b: {{image: x, {b}}}\n").leak());
    let loaded = load(&LoadOptions { working_dir: "/p".into(), is_stack: true, ..LoadOptions::default() }, &file)?;
    let translation = translate(&loaded.project, &as_stack(), &file)?;
    let warnings = loaded.warnings.iter().chain(&translation.warnings).map(ToString::to_string).collect();
    Ok((translation.stack.services.into_iter().find(|spec| spec.key() == "b").unwrap(), warnings))
}

#[test]
fn inapplicable_setting_is_dropped_with_one_warning() {
    for (a, rest, setting) in [
        ("depends_on: [b]", "", "depends_on: [a]"),
        ("", "", "depends_on: [b]"),
        ("", "", "depends_on: [elsewhere]"),
        ("container_name: same", "", "container_name: same"),
        ("", "", "container_name: x"),
        ("", "deploy: {update_config: {order: start-first}}", "container_name: one"),
        ("", "deploy: {mode: global}", "mac_address: '02:00:00:00:00:01'"),
        ("", "deploy: {replicas: 2}", "networks: {default: {ipv4_address: 10.1.0.5}}"),
        ("", "", "networks: {default: {ipv4_address: 10.1.0.5}}"),
        ("", "networks: [default]", "network_mode: host"),
        ("", "ports: ['80:80']", "network_mode: host"),
        ("", "ports: ['80:80']", "network_mode: 'service:a'"),
        ("", "", "network_mode: bridge"),
        ("", "", "pid: 'container:other'"),
        ("", "", "ipc: 'service:a'"),
        ("", "", "devices: [ttyUSB0]"),
        ("", "", "expose: ['80:80']"),
        ("", "", "deploy: {placement: {preferences: [{spread: zone}]}}"),
    ] {
        let (mut spec, warnings) = deploy(a, &format!("{setting}, {rest}")).unwrap_or_else(|error| panic!("{error}"));
        let (without, _) = deploy(a, rest).unwrap();
        spec.container.labels.clone_from(&without.container.labels);
        assert_eq!(spec, without, "{setting}");
        assert!(
            matches!(&warnings[..], [it] if it.contains("has no effect") && it.contains("yaml:3")),
            "{setting}: {warnings:?}"
        );
    }
}

#[test]
fn conditions_and_security_options_stay_strict() {
    let healthy = |other| format!("depends_on: {{{other}: {{condition: service_healthy}}}}");
    assert!(!deploy("", "depends_on: [a]").unwrap().0.depends_on["a"].required);
    assert!(deploy("depends_on: [b]", &healthy("a")).unwrap().0.depends_on["a"].required);
    assert!(deploy(&healthy("b"), &healthy("a")).is_err());
    assert!(deploy("", "security_opt: ['seccomp=missing.json']").is_err());
}
