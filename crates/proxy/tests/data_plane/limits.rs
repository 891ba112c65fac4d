//! Slow clients, oversized input, request smuggling and HTTP/2 floods.

use model::BackendProtocol;
use proxy::Limits;
use tokio::io::{AsyncWriteExt, BufReader};
use tokio::net::TcpSocket;

use super::client::{Connection, bounded, get};
use super::fixture::{Fixture, NO_LIMITS, SHORT, connect, eventually};

const HEADERS: u8 = 1;
const RST_STREAM: u8 = 3;
const SETTINGS: u8 = 4;
const PING: u8 = 6;
const CONTINUATION: u8 = 9;
/// END_STREAM and END_HEADERS.
const COMPLETE: u8 = 5;
/// `GET http://a.test/hang` in HPACK.
const HANG: &[u8] = b"\x82\x86\x04\x05/hang\x01\x06a.test";

fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    [&(payload.len() as u32).to_be_bytes()[1..], &[kind, flags], &stream.to_be_bytes(), payload].concat()
}

/// Sends the frames for round 0, 1, 2 and so on, until the proxy closes the connection.
async fn flood(site: &Fixture, frames: impl Fn(u32) -> Vec<u8>) {
    let (mut reader, mut writer) = connect(&site.http).await.into_split();
    let send = async {
        let preface = [b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec(), frame(SETTINGS, 0, 0, &[])];
        for bytes in preface.into_iter().chain((0..).map(frames)) {
            if writer.write_all(&bytes).await.is_err() {
                break;
            }
        }
    };

    let mut sink = tokio::io::sink();
    tokio::select! {
        () = bounded(send) => {}
        _ = tokio::io::copy(&mut reader, &mut sink) => {}
    }
}

#[tokio::test]
async fn rapid_reset_and_continuation_floods_close_the_connection() {
    let site = Fixture::new().await;
    let cancelled = |id| [frame(HEADERS, COMPLETE, id, HANG), frame(RST_STREAM, 0, id, &[0, 0, 0, 8])].concat();
    flood(&site, |round| cancelled(2 * round + 1)).await;
    flood(&site, |round| frame(if round == 0 { HEADERS } else { CONTINUATION }, 0, 1, &[])).await;
    eventually(|| site.proxy.in_flight().is_empty()).await;
    assert_eq!(site.get("/").await.status, 200);
}

#[tokio::test]
async fn compressed_headers_and_unread_responses_cannot_exhaust_memory() {
    let mut site = Fixture::with_limits(Limits { max_buffered_bytes: 1 << 20, ..NO_LIMITS }).await;
    site.route().protocol = BackendProtocol::H2c;
    site.apply();

    // In HPACK, this byte is a whole `accept` field.
    let many_fields = [HANG, &[0x93; 300]].concat();
    for head in [many_fields.as_slice(), b"\x82\x86\x04\x08/endless\x01\x06a.test"] {
        let request = |round| frame(HEADERS, COMPLETE, 2 * round + 1, head);
        flood(&site, |round| if round < 30 { request(round) } else { frame(PING, 0, 0, &[0; 8]) }).await;
        eventually(|| site.proxy.counters().open_connections == 0).await;
    }

    // Closed connections and finished requests release their memory.
    site.route().protocol = BackendProtocol::Http;
    site.apply();
    let mut client = site.connect().await;
    let path = "/x".repeat(20_000);
    for _ in 0..20 {
        assert_eq!(client.get("a.test", &path).await.status, 200);
    }
}

#[tokio::test]
async fn paced_resets_close_the_connection() {
    let site = Fixture::new().await;
    let mut client = site.connect().await.http2().await;
    for round in 1..=20 {
        let requests: Vec<_> = (0..50).map(|_| client.send_request(get("http://a.test/hang"))).collect();
        eventually(|| site.first.lock().paths.len() == round * 50 || client.is_closed()).await;
        drop(requests);
    }
    assert!(client.is_closed());
    eventually(|| site.first.lock().open == 0).await;
}

#[tokio::test]
async fn connection_without_a_request_times_out() {
    let site = Fixture::with_limits(Limits { header_timeout: SHORT, ..NO_LIMITS }).await;
    for (listener, start) in [(&site.http, ""), (&site.http, "GET / HTTP/1.1\r\nHo"), (&site.https, "\x16\x03\x01")] {
        let mut stream = connect(listener).await;
        let _ = stream.write_all(start.as_bytes()).await;
        assert_eq!(Connection(BufReader::new(stream)).closed().await, "");
    }
    flood(&site, |_| frame(PING, 0, 0, &[0; 8]).repeat(100)).await;
    flood(&site, |_| frame(SETTINGS, 0, 0, &[]).repeat(100)).await;
}

#[tokio::test]
async fn idle_timeout_covers_a_slow_second_header_but_not_a_slow_task() {
    let mut site = Fixture::with_limits(Limits { idle_timeout: SHORT, ..NO_LIMITS }).await;
    site.route().response_timeout = Some(SHORT * 4);
    site.apply();
    let mut client = site.connect().await;
    assert_eq!(client.send("GET /hang HTTP/1.1\nHost: a.test\n\nGET / HT").await.status, 504);
    assert_eq!(client.closed().await, "");
}

#[tokio::test]
async fn stalled_upload_is_the_clients_timeout() {
    let site = Fixture::with_limits(Limits { stall_timeout: SHORT, ..NO_LIMITS }).await;
    assert_eq!(site.send("PUT / HTTP/1.1\nHost: a.test\nContent-Length: 9\n\nx").await.status, 408);
    eventually(|| site.first.lock().open == 0).await;
}

#[tokio::test]
async fn stalled_readers_release_the_task() {
    let site = Fixture::with_limits(Limits { stall_timeout: SHORT, ..NO_LIMITS }).await;
    let mut http1 = site.connect().await;
    http1.write("GET /endless HTTP/1.1\nHost: a.test\n\n").await;
    let mut http2 = site.connect().await.http2().await;
    let _unread = http2.send_request(get("http://a.test/endless"));
    eventually(|| site.first.lock().paths.len() == 2).await;
    eventually(|| site.first.lock().open == 0 && site.proxy.counters().open_connections == 0).await;
}

#[tokio::test]
async fn connections_and_requests_are_limited() {
    let site = Fixture::with_limits(Limits { max_connections: 1, ..NO_LIMITS }).await;
    let mut client = site.connect().await.http2().await;
    let hanging = client.send_request(get("http://a.test/hang"));
    eventually(|| site.first.lock().paths.len() == 1).await;
    let mut waiting = site.connect().await;
    assert_eq!(client.send_request(get("http://a.test/")).await.unwrap().status(), 503);
    assert_eq!(site.proxy.counters().accepted_connections, 1);
    drop((hanging, client));
    assert_eq!(waiting.get("a.test", "/").await.status, 200);
}

#[tokio::test]
async fn one_source_cannot_exhaust_connections_or_requests() {
    let site = Fixture::with_limits(Limits { max_connections: 8, ..NO_LIMITS }).await;
    let mut attacker = site.connect().await.http2().await;
    let _hanging: Vec<_> = (0..7).map(|_| attacker.send_request(get("http://a.test/hang"))).collect();
    let _idle = futures::future::join_all((0..6).map(|_| site.connect())).await;
    eventually(|| site.first.lock().paths.len() == 7 && site.proxy.counters().open_connections == 7).await;
    assert_eq!(attacker.send_request(get("http://a.test/")).await.unwrap().status(), 503);
    assert_eq!(site.connect().await.closed().await, "");
    let visitor = TcpSocket::new_v4().unwrap();
    visitor.bind("127.0.0.77:0".parse().unwrap()).unwrap();
    let visitor = visitor.connect(site.http.local_addr().unwrap()).await.unwrap();
    assert_eq!(Connection(BufReader::new(visitor)).get("a.test", "/").await.status, 200);
}

#[tokio::test]
async fn oversized_header_is_rejected() {
    let site = Fixture::new().await;
    assert_eq!(site.get_with(&format!("Big: {}", "x".repeat(60 << 10))).await.status, 200);
    assert_eq!(site.get_with(&format!("Big: {}", "x".repeat(64 << 10))).await.status, 431);
    assert_eq!(site.get_with(&["Many: x"; 900].join("\n")).await.status, 200);
    assert_eq!(site.get_with(&["Many: x"; 1000].join("\n")).await.status, 431);
}

#[tokio::test]
async fn ambiguous_framing_smuggles_no_request() {
    let site = Fixture::new().await;
    let body = "0\n\nGET /smuggled HTTP/1.1\nHost: a.test\n\n";
    for (fields, status) in [
        ("Content-Length: 45\nTransfer-Encoding: chunked", 200),
        ("Transfer-Encoding: chunked\nContent-Length: 45", 200),
        ("Content-Length: 45\nConnection: Content-Length, close", 200),
        ("Content-Length: 5\nContent-Length: 45", 400),
        ("Content-Length: +5", 400),
        ("Transfer-Encoding : chunked", 400),
        ("Transfer-Encoding:\n chunked", 400),
        ("Transfer-Encoding: chunked, identity", 400),
        ("Transfer-Encoding: identity\nTransfer-Encoding: chunked", 501),
    ] {
        let mut client = site.connect().await;
        let reply = client.send(&format!("GET / HTTP/1.1\nHost: a.test\n{fields}\n\n{body}")).await;
        assert_eq!(reply.status, status, "{fields}");
        assert!(status != 200 || reply.body.contains("content-length=") != reply.body.contains("transfer-encoding="));
        assert_eq!(client.closed().await, "", "{fields}");
    }
    assert_eq!(site.first.lock().paths, ["/"; 3]);
}
