//! Tests for sidecars and init steps.

use super::*;

/// Returns a file with these `NAME: ATTRIBUTES` lines as services. `SIDECAR` and `STEP` join the service `web`.
fn file(services: &[&str]) -> &'static str {
    let lines = Vec::from_iter(services.iter().map(|line| format!("  {}}}\n", line.replacen(':', ": {image: x, ", 1))));
    let text = format!("services:\n{}", lines.concat()).replace("STEP", "SIDECAR, x-orca-init-step: true");
    text.replace("SIDECAR", "network_mode: 'service:web'").leak()
}

fn load_stack(text: &'static str) -> Result<crate::LoadResult, Errors> {
    load(&LoadOptions { working_dir: "/p".into(), is_stack: true, ..LoadOptions::default() }, &SingleFile(text))
}

/// Returns the services of a stack by key, and the warnings.
fn deploy(text: &'static str) -> Result<(BTreeMap<String, ServiceSpec>, Vec<String>), Errors> {
    let loaded = load_stack(text)?;
    let translation = translate(&loaded.project, &as_stack(), &SingleFile(text))?;
    let warnings = loaded.warnings.iter().chain(&translation.warnings).map(ToString::to_string).collect();
    Ok((translation.stack.services.into_iter().map(|spec| (spec.key().to_owned(), spec)).collect(), warnings))
}

fn names(members: &[GroupMember]) -> Vec<&str> {
    members.iter().map(|member| member.name.as_str()).collect()
}

#[test]
fn members_start_by_dependency_then_role_then_name() {
    let text = file(&[
        "web: depends_on: [proxy], pre_start: [{command: c, per_replica: true}]",
        "tail: network_mode: 'service:proxy'",
        "proxy: SIDECAR, restart: always, ports: ['80:80']",
        "setup: STEP",
        "migrate: STEP, depends_on: {proxy: {condition: service_healthy}}",
        "debug: SIDECAR, pid: 'service:web'",
        "extra: SIDECAR, profiles: [never], ports: ['81:81']",
    ]);

    // The output of `stack config` must mean the same.
    let printed: &str = load_stack(text).unwrap().project.config_yaml().leak();
    for text in [text, printed] {
        let (services, warnings) = deploy(text).unwrap();
        assert!(warnings.is_empty(), "{warnings:?}");
        assert_eq!(services.len(), 1);

        let ServiceSpec { group, ports, depends_on, .. } = &services["web"];
        assert_eq!(names(&group.before), ["setup", "web-pre_start-0", "proxy", "migrate", "tail"]);
        assert!(group.before[2].is_health_awaited);
        assert_eq!(group.after[0].container.pid, PidMode::Container("service:web".into()));
        assert!(group.members().all(|member| !member.container.labels.contains_key(compose_label::PROJECT)));
        assert_eq!(ports.len(), 1);
        assert!(depends_on.is_empty());
    }
}

#[test]
fn outer_dependencies_belong_to_the_main_service() {
    let (services, _) = deploy(file(&[
        "web: depends_on: [db]",
        "setup: STEP, depends_on: {db: {condition: service_healthy}}",
        "db:",
        "client: depends_on: {setup: {condition: service_completed_successfully}}",
    ]))
    .unwrap();
    assert_eq!(services["web"].depends_on["db"].condition, DependencyCondition::ServiceHealthy);
    assert_eq!(services["client"].depends_on["web"].condition, DependencyCondition::ServiceStarted);
}

#[test]
fn settings_without_effect_get_one_warning() {
    for (setting, expected) in
        [("deploy: {replicas: 3}", "set it on web"), ("restart: 'no'", "restarts"), ("depends_on: [db]", "cycle")]
    {
        let (_, warnings) =
            deploy(file(&["web:", "db: depends_on: [web]", &format!("a: SIDECAR, {setting}")])).unwrap();
        assert!(matches!(&warnings[..], [it] if it.contains(expected)), "{setting}: {warnings:?}");
    }
}

#[test]
fn impossible_groups_are_rejected_at_their_line() {
    for (member, expected) in [
        ("a: x-orca-init-step: true", "needs network_mode"),
        ("a: SIDECAR, x-orca-init-step: maybe", "true or false"),
        ("a: STEP, depends_on: [web]", "ends before web starts"),
        ("a: SIDECAR, x-orca-singleton: true", "set it on web"),
        ("a: SIDECAR, depends_on: {web: {condition: service_completed_successfully}}", "as long as the task"),
    ] {
        let error = deploy(file(&["web:", member])).unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
        assert!(error.contains("yaml:3"), "{error}");
    }
}

#[test]
fn up_folds_only_init_steps_and_selects_whole_groups() {
    let text = file(&["web:", "setup: STEP", "proxy: SIDECAR"]);
    assert_eq!(stack(text).services[1].network, NetworkMode::Service("web".into()));

    for name in ["web", "setup"] {
        let options = TranslateOptions { services: vec![name.into()], no_deps: true, ..TranslateOptions::default() };
        let services = stack_of(text, &options).unwrap().services;
        assert_eq!(services.len(), 1);
        assert_eq!(names(&services[0].group.before), ["setup"]);
    }

    assert!(stack(file(&["web: profiles: [never]", "setup: STEP"])).services.is_empty());
}

#[test]
fn volume_of_a_member_keeps_its_policy() {
    let services = file(&["web:", "a: SIDECAR, volumes: ['data:/v']"]);
    let text = [services, "volumes: {data: {x-orca-backup: {target: offsite}}}\n"].concat();
    assert!(deploy(text.leak()).unwrap().0["web"].volume_policies["p_data"].backup.is_some());
}

#[test]
fn step_cannot_use_a_sidecar_under_up() {
    let text = file(&["web:", "setup: STEP, depends_on: [proxy]", "proxy: SIDECAR"]);
    let error = stack_of(text, &TranslateOptions::default()).unwrap_err().to_string();
    assert!(error.contains("proxy starts after web"), "{error}");
}
