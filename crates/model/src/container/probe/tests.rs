use super::*;

#[test]
fn text_shows_the_defaults_but_no_header() {
    let probe = ProbeSpec::parse(ProbeKind::Readiness, "http=80,path=up,scheme=HTTPS,header=Token: hunter2").unwrap();
    assert!(matches!(&probe.test, ProbeTest::Http(http) if http.headers["Token"] == "hunter2"));
    assert_eq!(
        probe.to_string(),
        "http=80,path=/up,scheme=https,initial-delay=0s,interval=10s,timeout=1s,retries=3,successes=1"
    );
}

#[test]
fn invalid_probes_are_rejected() {
    for (text, expected) in [
        ("path=/,http=80", "as the first setting"),
        ("tcp=0", "a port from 1"),
        ("tcp=80,path=/", "path: unknown setting"),
        ("tcp=80,interval=0s", "between 10ms and 24h"),
        ("tcp=80,retries=0", "at least 1"),
        ("tcp=80,successes=2", "only readiness"),
        ("http=80,path=/ HTTP/1.0", "percent-encoded"),
        ("http=80,host=a:80", "without a port"),
        ("http=80,header=A:b\r\nC: d", "control character"),
    ] {
        let error = ProbeSpec::parse(ProbeKind::Liveness, text).unwrap_err();
        assert!(error.contains(expected), "{text}: {error}");
    }
}
