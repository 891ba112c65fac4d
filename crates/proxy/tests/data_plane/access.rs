//! Basic authentication, source ranges and the access log.

use std::io::Read;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use model::proxy::AcmeChallenge;
use model::{RouteTls, SecretData};
use proxy::Options;
use serde_json::{Value, json};

use super::client::bounded;
use super::fixture::{Fixture, NO_LIMITS, task};

pub fn apply_password(site: &mut Fixture, password: &str) {
    let file = format!("ana:{}", bcrypt::hash_with_salt(password, 4, [7; 16]).unwrap());
    site.route().basic_auth = Some("users".into());
    site.host("a.test").htpasswd.insert("users".into(), SecretData::new(file.into()));
    site.apply();
}

pub fn basic(credentials: &str) -> String {
    format!("Authorization: Basic {}", STANDARD.encode(credentials))
}

#[tokio::test]
async fn basic_auth_accepts_only_the_current_password() {
    let mut site = Fixture::new().await;
    apply_password(&mut site, "old");
    let body = site.get_with(&basic("ana:old")).await.body;
    assert!(body.contains("x-forwarded-user=ana\n"), "{body}");
    assert!(!body.contains("authorization"), "{body}");

    apply_password(&mut site, "new");
    for field in [&basic("ana:old"), &basic("bob:new"), &basic("ana"), "Authorization: Bearer x", "Accept: */*"] {
        let reply = site.get_with(field).await;
        assert_eq!((reply.status, reply.header("www-authenticate").is_some()), (401, true), "{field}");
    }

    assert_eq!(site.get_with(&basic("ana:new")).await.status, 200);
    site.config.hosts.clear();
    assert_eq!(site.proxy.configure(&site.config).len(), 1);
    assert_eq!(site.get_with(&basic("ana:new")).await.status, 503);
}

#[tokio::test]
async fn rejection_before_the_end_of_a_body_announces_that_the_connection_closes() {
    let mut site = Fixture::new().await;
    apply_password(&mut site, "secret");

    for (length, expected) in [(0, None), (100, Some("close"))] {
        let reply = site.send(&format!("POST / HTTP/1.1\nHost: a.test\nContent-Length: {length}\n\n")).await;
        assert_eq!((reply.status, reply.header("connection")), (401, expected));
    }
}

#[tokio::test]
async fn source_ranges_apply_to_the_peer_address() {
    let mut site = Fixture::new().await;
    for (range, status) in [("10.0.0.0/8", 403), ("::/0", 403), ("127.0.0.0/8", 200)] {
        site.route().allow.push(range.parse().unwrap());
        site.apply();
        assert_eq!(site.get_with("X-Forwarded-For: 10.0.0.1").await.status, status, "{range}");
    }
}

#[tokio::test]
async fn only_the_pending_http_challenge_bypasses_route_rules() {
    let mut site = Fixture::new().await;
    site.route().allow = vec!["10.0.0.0/8".parse().unwrap()];
    site.route().tls = RouteTls::Auto;
    site.host("a.test").challenge = Some(AcmeChallenge::Http { token: "t".into(), key_authorization: "t.key".into() });
    apply_password(&mut site, "secret");
    assert_eq!(site.get("/.well-known/acme-challenge/t").await.body, "t.key");
    assert_eq!(site.get("/.well-known/acme-challenge/other").await.status, 403);
}

async fn logging_to_pipe() -> (Fixture, std::io::PipeReader) {
    let (reader, writer) = std::io::pipe().unwrap();
    (Fixture::with_options(Options { threads: 1, limits: NO_LIMITS, access_log: Some(Box::new(writer)) }).await, reader)
}

#[tokio::test]
async fn access_log_omits_query_and_credentials() {
    let (site, mut log) = logging_to_pipe().await;
    let reply = site.send("GET /a\"b?token=x HTTP/1.1\nHost: a.test\nAuthorization: x\nCookie: x\n\n").await;
    drop(site);
    let mut text = String::new();
    log.read_to_string(&mut text).unwrap();

    let line: Value = serde_json::from_str(&text).unwrap();
    let expected = json!({
        "time": line["time"], "client": "127.0.0.1", "scheme": "http", "protocol": "HTTP/1.1", "method": "GET",
        "host": "a.test", "path": "/a\"b", "status": 200, "bytes": reply.body.len(),
        "duration_ms": line["duration_ms"], "service": "web0", "task": task(1).task.to_string(),
        "service_id": model::ServiceId::from_random(0).to_string(),
    });
    assert_eq!(line, expected);
    model::rfc3339::parse(line["time"].as_str().unwrap().as_bytes()).unwrap();
}

#[tokio::test]
async fn blocked_access_log_does_not_block_requests() {
    let (site, _unread) = logging_to_pipe().await;
    let mut client = site.connect().await;
    let request = format!("{} /{} HTTP/1.1\nHost: b.test\n\n", "M".repeat(1000), "\"".repeat(1000));
    let fill = async {
        while site.proxy.counters().dropped_log_lines == 0 {
            assert_eq!(client.send(&request).await.status, 404);
        }
    };
    bounded(fill).await;
}
