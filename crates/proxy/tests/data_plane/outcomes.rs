//! How exchanges end when a task fails or its node is lost, and what that means for a canary.

use http::{HeaderMap, Request};
use http_body_util::BodyExt;
use hyper::body::Frame;
use proxy::Limits;
use tokio::io::{AsyncReadExt, BufReader};
use tokio::net::{TcpListener, TcpStream};

use super::client::{Connection, WEBSOCKET, bounded, full, streamed};
use super::fixture::{Fixture, NO_LIMITS, SHORT, black_hole};

/// The address of backend 3, whose responses the tests write.
const TASK: [u8; 4] = [127, 0, 0, 3];
const GET: &str = "GET / HTTP/1.1\nHost: a.test\n\n";
const POST: &str = "POST / HTTP/1.1\nHost: a.test\n\n";
const EVENTS: &str = "HTTP/1.1 200 OK\nContent-Type: text/event-stream\nTransfer-Encoding: chunked\n\n1\nx\n";
const HALF_BODY: &str = "HTTP/1.1 200 OK\nContent-Length: 2\n\nx";
const UPGRADE: &str = "HTTP/1.1 101 Switching Protocols\nConnection: upgrade\nUpgrade: websocket\n\n";

async fn listen(site: &Fixture) -> TcpListener {
    TcpListener::bind((std::net::Ipv4Addr::from(TASK), site.target)).await.unwrap()
}

/// Starts an exchange with backend 3, and returns the client's and the task's connection.
async fn begin(site: &Fixture, request: &str, response: &str) -> [Connection<TcpStream>; 2] {
    let listener = listen(site).await;
    let mut client = site.connect().await;
    client.write(request).await;

    let mut task = Connection(BufReader::new(bounded(listener.accept()).await.unwrap().0));
    task.read_until("\r\n\r\n").await;
    if !response.is_empty() {
        task.write(response).await;
        client.read_until("\r\n\r\n").await;
    }
    [client, task]
}

/// Reads up to the first HEADERS frame (RFC 9113, section 4.1). Before that, the proxy may still choose another task.
async fn read_http2_request(stream: &mut TcpStream) {
    const PREFACE_LEN: usize = 24;
    const HEADERS: u8 = 1;
    stream.read_exact(&mut [0; PREFACE_LEN]).await.unwrap();

    let mut header = [0; 9];
    while header[3] != HEADERS {
        stream.read_exact(&mut header).await.unwrap();
        let length = u32::from_be_bytes([0, header[0], header[1], header[2]]);
        stream.read_exact(&mut vec![0; length as usize]).await.unwrap();
    }
}

#[tokio::test]
async fn every_exchange_with_a_lost_task_ends() {
    let node = black_hole((TASK, 0).into()).await;
    let mut site = Fixture::with_limits(Limits { probe_port: node.0.local_addr().unwrap().port(), ..NO_LIMITS }).await;
    site.apply_backends(&[3]);
    let [mut get, _task] = begin(&site, GET, "").await;
    let [mut post, _task] = begin(&site, POST, "").await;
    let [events, _task] = begin(&site, GET, EVENTS).await;
    let [socket, _task] = begin(&site, WEBSOCKET, UPGRADE).await;

    let listener = listen(&site).await;
    let call = Request::post("http://a.test/").header("content-type", "application/grpc").body(full("")).unwrap();
    let mut grpc = site.connect().await.http2().await;
    let call = grpc.send_request(call);
    let (mut task, _) = bounded(listener.accept()).await.unwrap();
    bounded(read_http2_request(&mut task)).await;
    drop(listener);

    let _port = black_hole((TASK, site.target).into()).await;
    site.apply_backends(&[1]);

    assert_eq!(get.send("").await.backend(), 1);
    assert_eq!(post.send("").await.status, 502);
    assert_eq!(events.closed().await, "1\r\nx\r\n");
    assert_eq!(socket.closed().await, "");
    assert_eq!(bounded(call).await.unwrap().status(), 502);
}

#[tokio::test]
async fn drained_task_finishes_its_response() {
    let mut site = Fixture::with_limits(Limits { ejection_time: SHORT, ..NO_LIMITS }).await;
    site.apply_backends(&[3]);
    let [mut client, mut task] = begin(&site, GET, HALF_BODY).await;

    site.apply_backends(&[1]);
    tokio::time::sleep(4 * SHORT).await;

    task.write("y").await;
    assert_eq!(client.read_until("y").await, "xy");
}

#[tokio::test]
async fn connect_timeouts_count_only_while_the_node_answers() {
    let node = black_hole((TASK, 0).into()).await;
    let mut site = Fixture::with_limits(Limits { probe_port: node.0.local_addr().unwrap().port(), ..NO_LIMITS }).await;
    let _port = black_hole((TASK, site.target).into()).await;
    site.route().connect_timeout = Some(SHORT);
    site.apply_canary(1, 3, 1, 100);

    site.get("/").await;
    tokio::time::sleep(30 * SHORT).await;
    site.expect_canary([0; 5]).await;

    drop(node);
    site.get("/").await;
    site.expect_canary([0, 0, 0, 0, 1]).await;
}

#[tokio::test]
async fn canary_is_counted_by_how_its_body_ends() {
    let mut site = Fixture::new().await;
    site.apply_canary(1, 3, 1, 100);

    let [_client, task] = begin(&site, GET, HALF_BODY).await;
    drop(task);
    site.expect_canary([0, 0, 0, 0, 1]).await;

    let [mut client, _task] = begin(&site, GET, HALF_BODY).await;
    client.read_until("x").await;
    drop(client);
    site.expect_canary([0, 0, 0, 1, 1]).await;

    let _open = begin(&site, GET, EVENTS).await;
    site.expect_canary([0, 1, 0, 1, 1]).await;
}

#[tokio::test]
async fn hanging_exchanges_are_counted_before_they_end() {
    let mut site = Fixture::with_limits(Limits { overdue_time: SHORT, ..NO_LIMITS }).await;
    site.apply_canary(1, 3, 1, 100);

    let _open = [begin(&site, GET, "").await, begin(&site, GET, HALF_BODY).await];

    site.expect_canary([0, 0, 0, 2, 0]).await;
}

#[tokio::test]
async fn grpc_status_in_trailers_counts_against_the_canary() {
    let mut site = Fixture::new().await;
    site.apply_canary(1, 2, 1, 100);
    let (frames, body) = streamed();
    let call = Request::post("http://a.test/echo").header("content-type", "application/grpc").body(body).unwrap();
    let response = site.connect().await.http2().await.send_request(call).await.unwrap();

    let mut trailers = HeaderMap::new();
    trailers.insert("grpc-status", 13.into());
    frames.unbounded_send(Ok(Frame::trailers(trailers))).unwrap();
    bounded(response.collect()).await.unwrap();

    site.expect_canary([0, 0, 0, 0, 1]).await;
}
