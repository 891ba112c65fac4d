//! The proxy behind a balancer, which connects from 127.0.0.1.

use model::proxy::Outage;
use model::{EdgeSettings, RouteTls};
use proxy::Limits;
use tokio::io::AsyncWriteExt;

use super::fixture::{Fixture, NO_LIMITS, SHORT};
use super::tls::{handshake, issue};

const TEXT: &[u8] = b"PROXY TCP4 1.2.3.4 5.6.7.8 9 80\r\n";
const ADDRESSES: &[u8] = &[1, 2, 3, 4, 5, 6, 7, 8, 0, 9, 0, 80];

async fn behind(trusted: &str, protocol: &str, limits: Limits) -> Fixture {
    let mut site = Fixture::with_limits(limits).await;
    site.config.edge.trusted_proxies = EdgeSettings::parse_ranges(trusted).unwrap();
    site.config.edge.protocol_sources = EdgeSettings::parse_ranges(protocol).unwrap();
    site.apply();
    site
}

fn binary(command: u8, protocol: u8, rest: &[u8]) -> Vec<u8> {
    let mut header = b"\r\n\r\n\0\r\nQUIT\n".to_vec();
    header.extend([command, protocol]);
    header.extend((rest.len() as u16).to_be_bytes());
    header.extend(rest);
    header
}

#[track_caller]
fn assert_forwarded(body: &str, field: &str, value: &str) {
    assert!(body.contains(&format!("x-forwarded-{field}={value}\n")), "expected {field}={value} in {body}");
}

#[tokio::test]
async fn client_is_the_last_address_that_is_not_trusted() {
    let site = behind("127.0.0.1,10.0.0.0/8", "none", NO_LIMITS).await;

    for (list, client) in [
        ("6.6.6.6, 1.2.3.4, 10.0.0.1", "1.2.3.4"),
        ("6.6.6.6\nX-Forwarded-For: 1.2.3.4:55", "1.2.3.4"),
        ("junk, [2001:db8::1]:55, ::ffff:10.0.0.1", "2001:db8::1"),
        ("10.0.0.2, 10.0.0.1", "10.0.0.2"),
        ("6.6.6.6, unknown", "127.0.0.1"),
    ] {
        assert_forwarded(&site.get_with(&format!("X-Forwarded-For: {list}")).await.body, "for", client);
    }
}

#[tokio::test]
async fn each_request_of_a_connection_has_its_own_client_and_the_current_trust() {
    let mut site = behind("127.0.0.1", "none", NO_LIMITS).await;
    site.route().allow = vec!["1.2.3.4/32".parse().unwrap()];
    site.apply();
    let allowed = "GET / HTTP/1.1\nHost: a.test\nX-Forwarded-For: 1.2.3.4\n\n";

    let mut balancer = site.connect().await;
    assert_eq!(balancer.send(allowed).await.status, 200);
    assert_eq!(balancer.get("a.test", "/").await.status, 403);

    site.config.edge.trusted_proxies.clear();
    site.apply();
    assert_eq!(balancer.send(allowed).await.status, 403);
}

#[tokio::test]
async fn https_at_the_balancer_causes_no_redirect() {
    let mut site = behind("127.0.0.1", "none", NO_LIMITS).await;
    site.config.ports.https = 8443;

    for tls in [RouteTls::Off, RouteTls::Auto] {
        site.route().tls = tls;
        site.apply();
        let body = site.get_with("X-Forwarded-Proto: https, http\nX-Forwarded-Port: 6").await.body;
        assert_forwarded(&body, "proto", "https");
        assert_forwarded(&body, "port", "443");
    }
    assert_eq!(site.get_with("X-Forwarded-Proto: http").await.header("location"), Some("https://a.test/"));
}

#[tokio::test]
async fn proxy_protocol_names_the_client_also_in_fragments() {
    let site = behind("10.0.0.1", "127.0.0.1", NO_LIMITS).await;

    for (header, client) in [
        (TEXT.to_vec(), "1.2.3.4"),
        (b"PROXY TCP6 2001:db8::1 ::1 9 80\r\n".to_vec(), "2001:db8::1"),
        (b"PROXY TCP4 10.0.0.1 5.6.7.8 9 80\r\n".to_vec(), "6.6.6.6"),
        (b"PROXY UNKNOWN\r\n".to_vec(), "127.0.0.1"),
        (binary(0x21, 0x11, &[ADDRESSES, b"\x04\0\x01x".as_slice()].concat()), "1.2.3.4"),
        (binary(0x20, 0x11, ADDRESSES), "127.0.0.1"),
        (binary(0x21, 0, &[]), "127.0.0.1"),
        (Vec::new(), "127.0.0.1"),
    ] {
        let mut balancer = site.connect().await;
        for fragment in header.chunks(4) {
            balancer.0.write_all(fragment).await.unwrap();
            tokio::time::sleep(SHORT / 10).await;
        }

        let reply = balancer.send("PROPFIND / HTTP/1.1\nHost: a.test\nX-Forwarded-For: 6.6.6.6\n\n").await;
        assert_forwarded(&reply.body, "for", client);
    }
}

#[tokio::test]
async fn invalid_or_untrusted_header_reaches_no_task() {
    for (source, mut bytes) in [
        ("none", TEXT.to_vec()),
        ("none", binary(0x21, 0x11, ADDRESSES)),
        ("127.0.0.1", TEXT.repeat(2)),
        ("127.0.0.1", b"PROXY TCP4 1.2.3.4\r\n".to_vec()),
        ("127.0.0.1", b"PROXY UNKNOWN ".repeat(10)),
        ("127.0.0.1", binary(0x21, 0x21, ADDRESSES)),
        ("127.0.0.1", binary(0x31, 0x11, ADDRESSES)),
        ("127.0.0.1", binary(0x21, 0x11, &[1; 4097])),
    ] {
        let site = behind("127.0.0.1", source, NO_LIMITS).await;
        bytes.extend(b"GET / HTTP/1.0\r\nHost: a.test\r\n\r\n");

        let mut balancer = site.connect().await;
        balancer.0.write_all(&bytes).await.unwrap();
        balancer.closed().await;
        assert!(site.first.lock().paths.is_empty(), "{bytes:?}");
    }
}

#[tokio::test]
async fn unfinished_header_times_out() {
    let site = behind("none", "127.0.0.1", Limits { header_timeout: SHORT, ..NO_LIMITS }).await;
    let mut balancer = site.connect().await;
    balancer.write("PROXY TCP4").await;
    assert_eq!(balancer.closed().await, "");
}

#[tokio::test]
async fn balancer_can_use_the_reserved_connections() {
    for (trusted, protocol) in [("127.0.0.1", "none"), ("none", "127.0.0.1")] {
        let site = behind(trusted, protocol, Limits { max_connections: 16, ..NO_LIMITS }).await;
        let mut held = Vec::new();

        while held.len() < 16 {
            let mut balancer = site.connect().await;
            assert_eq!(balancer.get("a.test", "/").await.status, 200);
            held.push(balancer);
        }
    }
}

#[tokio::test]
async fn health_check_needs_no_host_and_fails_while_routes_still_work() {
    let mut site = Fixture::new().await;

    for (outage, status) in [(None, 200), (Some(Outage::Stopping), 503)] {
        site.config.outage = outage;
        site.apply();
        assert_eq!(site.send("OPTIONS /.well-known/orca/health HTTP/1.0\n\n").await.status, status);
        assert_eq!(site.get("/").await.status, 200);
    }
}

#[tokio::test]
async fn default_host_serves_only_unknown_hosts() {
    let mut site = Fixture::new().await;
    site.add("b.test", "/only", 2).tls = RouteTls::Auto;
    site.config.edge.default_host = "a.test".into();
    // A client sends no server name to an IP address.
    let certificate = issue(&mut site, "127.0.0.1");
    site.config.hosts.clear();
    site.host("a.test").certificate = Some(certificate.clone());
    site.apply();

    let mut client = handshake(&site, "127.0.0.1", &certificate, "http/1.1").await.unwrap();
    for (host, backend) in [("127.0.0.1", 1), ("[::1]:443", 1), ("c.test", 1), ("b.test", 2)] {
        assert_eq!(client.get(host, "/only").await.backend(), backend, "{host}");
    }
    assert_eq!(client.get("b.test", "/").await.status, 404);

    assert_eq!(site.connect().await.get("c.test", "/x").await.header("location"), Some("https://a.test/x"));
}
