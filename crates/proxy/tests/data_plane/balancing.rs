//! Pooling, retries, sticky cookies and canary releases.

use std::collections::BTreeMap;

use http::Request;
use proxy::Limits;
use tokio::net::TcpListener;

use super::backend;
use super::client::{bounded, full};
use super::fixture::{Fixture, NO_LIMITS, SHORT, black_hole, eventually};

/// Sends `requests` and returns how many of them each backend received.
async fn distribution(site: &Fixture, requests: usize) -> BTreeMap<u8, u64> {
    let mut client = site.connect().await;
    let mut counts = BTreeMap::new();
    for _ in 0..requests {
        *counts.entry(client.get("a.test", "/").await.backend()).or_default() += 1;
    }
    counts
}

#[tokio::test]
async fn dead_backend_is_retried_once_and_then_ejected() {
    let mut site = Fixture::new().await;
    site.apply_backends(&[9, 1, 2]);
    assert!(site.send("POST / HTTP/1.1\nHost: a.test\nContent-Length: 4\n\ndata").await.body.ends_with("\n\ndata"));
    site.apply();
    assert_eq!(distribution(&site, 20).await, [(1, 10), (2, 10)].into());
    assert_eq!(site.proxy.counters().retries, 1);
    assert_eq!((site.first.lock().accepted, site.second.lock().accepted), (1, 1));
    site.apply_backends(&[9]);
    assert_eq!(site.get("/").await.status, 502);
    site.apply_backends(&[]);
    assert_eq!(site.get("/").await.status, 503);
}

#[tokio::test]
async fn ejected_backend_recovers() {
    let mut site = Fixture::with_limits(Limits { ejection_time: SHORT, ..NO_LIMITS }).await;
    site.apply_backends(&[3, 1]);
    assert_eq!(site.get("/").await.backend(), 1);
    backend::start(3, TcpListener::bind(("127.0.0.3", site.target)).await.unwrap());
    bounded(async { while distribution(&site, 10).await != [(1, 5), (3, 5)].into() {} }).await;
}

#[tokio::test]
async fn unresponsive_address_times_out() {
    let mut site = Fixture::new().await;
    let hole = black_hole(([127, 0, 0, 1], 0).into()).await;
    site.route().target = hole.0.local_addr().unwrap().port();
    site.route().connect_timeout = Some(SHORT);
    site.apply();
    assert_eq!(site.get("/").await.status, 504);
}

#[tokio::test]
async fn stale_connection_replays_only_idempotent_requests() {
    let site = Fixture::new().await;
    site.get("/").await;
    assert_eq!(site.get("/stale").await.status, 200);
    for request in
        ["POST /crash HTTP/1.1\nHost: a.test\n\n", "PUT /crash HTTP/1.1\nHost: a.test\nContent-Length: 1\n\nx"]
    {
        assert_eq!(site.send(request).await.status, 502);
        site.get("/").await;
    }
    assert_eq!(site.first.lock().paths, ["/", "/stale", "/stale", "/crash", "/", "/crash", "/"]);
}

#[tokio::test]
async fn sticky_cookie_holds_while_its_task_is_eligible() {
    let mut site = Fixture::new().await;
    site.route().sticky_cookie = Some("task".into());
    site.apply_backends(&[2]);
    let reply = site.get("/").await;
    let (cookie, attributes) = reply.header("set-cookie").unwrap().split_once("; ").unwrap();
    assert_eq!(attributes, "Path=/; HttpOnly; SameSite=Lax");

    let field = format!("Cookie: tasks=1; {cookie}");
    site.apply_backends(&[1, 2]);
    for _ in 0..4 {
        let reply = site.get_with(&field).await;
        assert_eq!((reply.backend(), reply.header("set-cookie")), (2, None));
    }

    site.apply_canary(1, 2, 1, 0);
    let reply = site.get_with(&field).await;
    assert_eq!((reply.backend(), reply.header("set-cookie").is_some()), (1, true));
}

#[tokio::test]
async fn canary_receives_its_weight_and_counts_restart_with_each_release() {
    let mut site = Fixture::new().await;
    for (release, weight, expected) in [(1, 0, 0..=0), (2, 20, 18..=22), (3, 100, 100..=100)] {
        site.apply_canary(1, 2, release, weight);
        let share = distribution(&site, 100).await.remove(&2).unwrap_or(0);
        assert!(expected.contains(&share), "{weight}: {share}");
        site.apply();
        let [stats] = site.proxy.canary_stats()[..] else { panic!("expected one release") };
        assert_eq!(
            (stats.release, stats.stable.responses[1], stats.canary.responses[1]),
            (release, 100 - share, share)
        );
        assert_eq!(stats.canary.latencies.iter().sum::<u64>(), share);
    }
}

#[tokio::test]
async fn preview_reaches_only_the_canary_and_is_not_counted() {
    let mut site = Fixture::new().await;
    site.route().sticky_cookie = Some("task".into());
    site.apply_canary(1, 2, 1, 0);

    let reply = site.get_with("Orca-Preview: open").await;
    assert_eq!(reply.backend(), 2);
    assert_eq!(reply.header("set-cookie"), None);
    assert_eq!(reply.header("cache-control"), Some("no-store"));

    for wrong in ["", "ope", "opem", "opens"] {
        assert_eq!(site.get_with(&format!("Orca-Preview: {wrong}")).await.backend(), 1);
    }
    assert_eq!(site.proxy.canary_stats()[0].canary.requests(), 0);

    site.apply_canary(1, 9, 1, 50);
    assert_eq!(site.get_with("Orca-Preview: open").await.status, 502);
}

#[tokio::test]
async fn canary_with_weight_zero_is_no_fallback() {
    let mut site = Fixture::new().await;
    site.apply_canary(9, 2, 1, 0);
    assert_eq!(site.get("/").await.status, 502);
    assert_eq!(site.second.lock().accepted, 0);
}

#[tokio::test]
async fn dead_canary_accumulates_errors_while_clients_are_served() {
    let mut site = Fixture::new().await;
    site.apply_canary(1, 9, 1, 100);
    assert_eq!(distribution(&site, 5).await, [(1, 5)].into());
    site.expect_canary([0, 0, 0, 0, 5]).await;
}

#[tokio::test]
async fn client_failures_are_not_errors_of_the_canary() {
    let mut site = Fixture::new().await;
    site.route().max_body_size = Some(1);
    site.apply_canary(1, 2, 1, 100);
    let chunked = "POST / HTTP/1.1\nHost: a.test\nTransfer-Encoding: chunked\n\n";
    assert_eq!(site.send(&format!("{chunked}zz\n")).await.status, 400);
    assert_eq!(site.send(&format!("{chunked}1\nx\n1\nx\n0\n\n")).await.status, 413);

    let grpc = Request::post("http://a.test/crash").header("content-type", "application/grpc").body(full("")).unwrap();
    assert_eq!(site.connect().await.http2().await.send_request(grpc).await.unwrap().status(), 502);
    let mut client = site.connect().await;
    client.write("GET /hang HTTP/1.1\nHost: a.test\n\n").await;
    eventually(|| site.second.lock().paths.contains(&"/hang".into())).await;
    drop(client);
    eventually(|| site.proxy.in_flight().is_empty()).await;
    assert_eq!((site.get("/fail").await.status, site.get("/crash").await.status), (500, 502));

    // Only the client that gave up on the task is counted.
    site.expect_canary([0, 0, 0, 1, 2]).await;
    assert_eq!(site.proxy.route_stats()[0].counts.responses, [0, 0, 0, 3, 3]);
}

#[tokio::test]
async fn grpc_errors_count_against_the_canary() {
    let mut site = Fixture::new().await;
    site.apply_canary(1, 2, 1, 100);
    for code in [0, 5, 12, 13, 14] {
        assert_eq!(site.get(&format!("/grpc?{code}")).await.status, 200);
    }
    assert_eq!(site.proxy.canary_stats()[0].canary.responses, [0, 1, 0, 2, 2]);
}
