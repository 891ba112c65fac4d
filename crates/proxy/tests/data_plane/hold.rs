//! Requests for a service that scales to zero.

use model::Maintenance;
use model::load::RequestLoad;
use proxy::Limits;

use super::client::WEBSOCKET;
use super::fixture::{Fixture, NEVER, NO_LIMITS, SHORT, eventually};

const GET: &str = "GET / HTTP/1.1\nHost: a.test\n\n";
const POST: &str = "POST /echo HTTP/1.1\nHost: a.test\nContent-Length: 5\n\nhello";

async fn at_zero(limits: Limits) -> Fixture {
    let mut site = Fixture::with_limits(limits).await;
    site.config.services[0].route_state.counts_requests = true;
    site.config.services[0].route_state.holds_requests = true;
    site.route().response_timeout = None;
    site.apply_backends(&[]);
    site
}

fn load(site: &Fixture) -> RequestLoad {
    site.proxy.load().services[&site.config.services[0].id]
}

#[tokio::test]
async fn upload_waits_through_a_refusing_task_until_one_serves() {
    let mut site = at_zero(NO_LIMITS).await;
    site.apply_backends(&[3]);
    let mut client = site.connect().await;
    client.write(POST).await;
    site.proxy.await_demand(0, NEVER);

    site.apply_backends(&[]);
    eventually(|| site.proxy.in_flight().is_empty()).await;
    assert_eq!(load(&site).waiting, 1);

    site.apply_backends(&[1]);
    assert!(client.read_until("hello").await.starts_with("HTTP/1.1 200"));
    assert_eq!(site.get("/crash").await.status, 502);
}

#[tokio::test]
async fn websocket_is_load_until_it_closes() {
    let mut site = at_zero(NO_LIMITS).await;
    site.apply_backends(&[1]);
    let mut client = site.connect().await;
    assert_eq!(client.send(WEBSOCKET).await.status, 101);
    assert!(load(&site).idle.is_zero());

    drop(client);
    eventually(|| !load(&site).idle.is_zero()).await;
}

#[tokio::test]
async fn queue_is_bounded_and_forgets_a_client_that_leaves() {
    let site = at_zero(Limits { max_connections: 16, ..NO_LIMITS }).await;
    let mut client = site.connect().await;
    client.write(GET).await;
    eventually(|| load(&site).waiting == 1).await;
    assert!(site.get("/").await.body.contains("overloaded"));

    drop(client);
    eventually(|| load(&site).waiting == 0).await;
}

#[tokio::test]
async fn wait_times_out() {
    let site = at_zero(Limits { response_timeout: SHORT, ..NO_LIMITS }).await;
    assert!(site.get("/").await.body.contains("no available task"));
}

#[tokio::test]
async fn rules_apply_before_and_during_the_wait() {
    let changes: [fn(&mut Fixture); 3] = [
        |site| site.config.services[0].route_state.maintenance = Some(Maintenance::default()),
        |site| site.route().allow = vec!["10.0.0.0/8".parse().unwrap()],
        |site| site.apply_keys(&[("forward_auth", "sso")]),
    ];

    for change in changes {
        let mut site = at_zero(NO_LIMITS).await;
        let mut client = site.connect().await;
        client.write(GET).await;
        eventually(|| load(&site).waiting == 1).await;

        change(&mut site);
        site.apply_backends(&[1]);
        assert_eq!(client.send("").await.status, 503);

        site.apply_backends(&[]);
        assert!(site.get("/").await.status >= 400);
        assert_eq!(site.proxy.load().demands, 1);
    }
}
