mod dockerignore;
mod expansion;
mod files;
mod lint;
mod planning;

use oci::manifest::{ImageConfig, PORT_LIMIT};
use proptest::prelude::*;

use super::*;

fn changed(changes: &[&str]) -> RunConfig {
    let mut config = RunConfig::default();
    for change in changes {
        apply_change(&mut config, change).unwrap();
    }
    config
}

fn change_error(change: &str) -> String {
    apply_change(&mut RunConfig::default(), change).unwrap_err().to_string()
}

#[test]
fn commands_have_json_and_shell_forms() {
    let config = changed(&[r#"CMD ["redis-server", "--port", "1"]"#, "entrypoint exec  top -b"]);
    assert_eq!(config.cmd.unwrap(), ["redis-server", "--port", "1"]);
    assert_eq!(config.entrypoint.unwrap(), ["/bin/sh", "-c", "exec  top -b"]);
    assert_eq!(changed(&["CMD [not json"]).cmd.unwrap(), ["/bin/sh", "-c", "[not json"]);
}

#[test]
fn env_and_label_support_quotes_and_legacy_form() {
    let config = changed(&[
        r#"ENV A=1 B="two words" C=it\ is D='$A'"#,
        "ENV LEGACY the  whole rest",
        "ENV PATH=/bin:$A:${B}:${X:-none}:${A:+set}:\\$A",
        r#"LABEL maintainer="me <me@example.com>" x.y=z"#,
        "LABEL single some words",
    ]);
    assert_eq!(
        config.env,
        ["A=1", "B=two words", "C=it is", "D=$A", "LEGACY=the  whole rest", "PATH=/bin:1:two words:none:set:$A"]
    );
    assert_eq!(config.labels["maintainer"], "me <me@example.com>");
    assert_eq!(config.labels["x.y"], "z");
    assert_eq!(config.labels["single"], "some words");
}

#[test]
fn applies_expose_volume_user_workdir_and_stopsignal() {
    let config = changed(&[
        "EXPOSE 80 53/udp 8000-8002",
        "VOLUME /a /b",
        r#"VOLUME ["/c d"]"#,
        "USER www:data",
        "WORKDIR /srv/",
        "WORKDIR app/../web",
        "STOPSIGNAL SIGQUIT",
        "ONBUILD RUN make",
    ]);

    let ports: Vec<&str> = config.exposed_ports.keys().map(String::as_str).collect();
    assert_eq!(ports, ["53/udp", "80/tcp", "8000/tcp", "8001/tcp", "8002/tcp"]);
    assert_eq!(config.volumes.keys().collect::<Vec<_>>(), ["/a", "/b", "/c d"]);
    assert_eq!((config.user.as_str(), config.working_dir.as_str()), ("www:data", "/srv/web"));
    assert_eq!(config.stop_signal.as_deref(), Some("SIGQUIT"));
    assert_eq!(config.on_build, ["RUN make"]);

    let config = changed(&["ENV PORTS=\"1 2/udp\"", "EXPOSE $PORTS 0 0-1 127.0.0.1:8080:3"]);
    assert_eq!(config.exposed_ports.keys().collect::<Vec<_>>(), ["1/tcp", "2/udp", "3/tcp"]);
}

#[test]
fn parses_healthcheck_flags_and_forms() {
    let check = changed(&["HEALTHCHECK --interval=\"1m30s\" --timeout=500ms --retries=3 CMD curl -f localhost"])
        .healthcheck
        .unwrap();
    assert_eq!((check.interval, check.timeout, check.retries), (90_000_000_000, 500_000_000, 3));
    assert_eq!(check.test, ["CMD-SHELL", "curl -f localhost"]);
    assert_eq!(changed(&[r#"HEALTHCHECK CMD ["a","b"]"#]).healthcheck.unwrap().test, ["CMD", "a", "b"]);
    assert_eq!(changed(&["HEALTHCHECK NONE"]).healthcheck.unwrap().test, ["NONE"]);
}

#[test]
fn invalid_changes_report_the_reason() {
    for (change, part) in [
        ("", "empty"),
        ("RUN make", "RUN is not a valid change command"),
        ("COPY a b", "COPY is not"),
        ("CMD [1]", "strings only"),
        ("ENV A", "two arguments"),
        ("ENV A=1 B", "must be of the form"),
        ("ENV =1", "blank"),
        ("ENV A=\"x", "not closed"),
        ("EXPOSE 65536", "not a port"),
        ("EXPOSE 9-3", "not a port"),
        ("EXPOSE 80/icmp", "protocol"),
        ("STOPSIGNAL SIGFOO", "not a signal"),
        ("STOPSIGNAL 65", "not a signal"),
        ("USER", "USER needs an argument"),
        ("VOLUME [\"\"]", "empty string"),
        ("ONBUILD ONBUILD RUN x", "chaining"),
        ("HEALTHCHECK --interval=1 CMD x", "duration"),
        ("HEALTHCHECK --interval=1us CMD x", "shorter"),
        ("HEALTHCHECK --what=1 CMD x", "unknown flag"),
        ("HEALTHCHECK MAYBE", "unknown type"),
        ("ENV A=${B:?x}", "B: x"),
        ("ENV A=${B!x}", "modifier"),
    ] {
        let message = change_error(change);
        assert!(message.contains(part), "{change:?} gave {message:?}");
    }
}

proptest! {
    #[test]
    fn arbitrary_change_does_not_panic(name in "(CMD|ENV|LABEL|EXPOSE|HEALTHCHECK|VOLUME|WORKDIR|STOPSIGNAL|USER)", rest in "[ -~é]{0,60}") {
        let _ = apply_change(&mut RunConfig::default(), &format!("{name} {rest}"));
    }

    #[test]
    fn quoted_env_value_round_trips(value in "[a-zA-Z0-9 =:/]{0,30}") {
        let mut config = RunConfig::default();
        apply_change(&mut config, &format!("ENV K=\"{value}\"")).unwrap();
        prop_assert_eq!(config.env_value("K"), Some(value.as_str()));
    }
}

#[test]
fn expose_accepts_all_ports_once_and_rejects_more() {
    let mut config = RunConfig::default();
    let error = apply_change(&mut config, "EXPOSE 1-65535 1-65535/udp 1-65535/sctp 1-65535").unwrap_err();
    assert!(error.to_string().contains("more than 196605 ports"), "{error}");
    assert_eq!(config.exposed_ports.len(), PORT_LIMIT);
    ImageConfig { config, ..ImageConfig::default() }.check_limits("app:1").unwrap();
}
