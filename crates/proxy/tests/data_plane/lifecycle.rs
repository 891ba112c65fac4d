//! Draining a task, and handing the listeners to another proxy.

use std::cell::Cell;
use std::time::Duration;

use futures::future::join_all;
use http::Request;
use http_body_util::BodyExt;
use hyper::body::Frame;
use proxy::{Limits, Options, Proxy, Scheme};

use super::client::{WEBSOCKET, bounded, get, streamed};
use super::fixture::{Fixture, NO_LIMITS, SHORT, eventually, task};

#[tokio::test]
async fn removed_backend_finishes_its_requests_and_loses_its_connections() {
    let mut site = Fixture::new().await;
    let mut busy = site.connect().await;
    busy.write("PUT / HTTP/1.1\nHost: a.test\nContent-Length: 4\n\nda").await;
    eventually(|| site.first.lock().paths.len() == 1).await;
    site.get("/").await;
    assert_eq!(site.first.lock().open, 2);
    site.apply_backends(&[2]);
    assert_eq!(site.get("/").await.backend(), 2);
    eventually(|| site.first.lock().open == 1 && site.proxy.in_flight() == [(task(1).task, 1)].into()).await;
    assert_eq!(busy.send("ta").await.backend(), 1);
    eventually(|| site.first.lock().open == 0 && site.proxy.in_flight().is_empty()).await;
}

#[tokio::test]
async fn shutdown_serves_one_more_request_on_each_connection() {
    let site = Fixture::new().await;
    let [mut unused, mut idle, mut old] = [site.connect().await, site.connect().await, site.connect().await];
    idle.get("a.test", "/").await;
    let mut socket = site.connect().await;
    socket.send(WEBSOCKET).await;
    assert!(!site.proxy.shutdown(SHORT));

    let replies = [
        unused.get("a.test", "/").await,
        idle.get("a.test", "/").await,
        old.send("GET / HTTP/1.0\nHost: a.test\nConnection: keep-alive\n\n").await,
    ];

    for (reply, client) in replies.iter().zip([unused, idle, old]) {
        assert_eq!((reply.status, reply.header("connection")), (200, Some("close")));
        assert_eq!(client.closed().await, "");
    }

    assert!(!site.proxy.shutdown(SHORT));
    socket.write("ping").await;
    socket.read_until("ping").await;
    drop(socket);
    eventually(|| site.proxy.shutdown(Duration::ZERO) && site.first.lock().open == 0).await;
}

#[tokio::test]
async fn shutdown_closes_idle_connections_and_finishes_http2_streams() {
    let site = Fixture::with_limits(Limits { shutdown_grace: SHORT, ..NO_LIMITS }).await;
    let mut idle = site.connect().await;
    idle.get("a.test", "/").await;
    let mut client = site.connect().await.http2().await;
    let (sender, body) = streamed();
    let response = client.send_request(Request::post("http://a.test/echo").body(body).unwrap()).await.unwrap();
    assert!(!site.proxy.shutdown(Duration::ZERO));
    assert_eq!(idle.closed().await, "");

    bounded(async { while client.send_request(get("http://a.test/fail")).await.is_ok() {} }).await;
    sender.unbounded_send(Ok(Frame::data("last".into()))).unwrap();
    drop(sender);
    assert_eq!(bounded(response.collect()).await.unwrap().to_bytes(), "last");
    eventually(|| site.proxy.shutdown(Duration::ZERO)).await;
}

#[tokio::test]
async fn no_request_is_lost_during_updates_and_handover() {
    let options = || Options { threads: 2, limits: NO_LIMITS, access_log: None };
    let site = Fixture::with_options(options()).await;
    let successor = Proxy::new(options()).unwrap();
    let responses = Cell::new(0);
    let is_done = Cell::new(false);
    let load = || async {
        let mut client = site.connect().await;
        while !is_done.get() {
            let reply = client.send("POST / HTTP/1.1\nHost: a.test\nContent-Length: 1\n\nx").await;
            assert_eq!(reply.status, 200, "{}", reply.body);
            responses.update(|count| count + 1);
            if reply.header("connection").is_some() {
                client = site.connect().await;
            }
        }
    };

    let changes = async {
        let mut config = site.config.clone();
        for round in 0..20 {
            config.services[0].backends = vec![task(1 + round % 2)];
            site.proxy.configure(&config);
            let before = responses.get();
            eventually(|| responses.get() > before + 8).await;
        }
        successor.configure(&config);
        successor.serve(Scheme::Http, site.http.try_clone().unwrap()).unwrap();
        eventually(|| site.proxy.shutdown(Duration::ZERO) && successor.route_stats()[0].counts.responses[1] > 8).await;
        is_done.set(true);
    };

    tokio::join!(join_all((0..8).map(|_| load())), changes);
    assert_eq!(site.first.lock().paths.len() + site.second.lock().paths.len(), responses.get());
}
