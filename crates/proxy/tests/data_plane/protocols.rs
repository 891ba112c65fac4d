//! HTTP/1, HTTP/2, gRPC and WebSocket.

use futures::stream;
use http::{HeaderMap, Request};
use http_body_util::{BodyExt, StreamBody};
use hyper::body::{Bytes, Frame};
use model::BackendProtocol;
use proxy::Limits;
use tokio::io::BufReader;
use tokio::net::TcpListener;

use super::client::{Connection, WEBSOCKET, bounded, full, get, streamed};
use super::fixture::{Fixture, NO_LIMITS, SHORT, eventually};

#[tokio::test]
async fn bodies_stream_in_both_directions() {
    let site = Fixture::new().await;
    let mut client = site.connect().await;
    assert_eq!(client.send("POST /echo HTTP/1.1\nHost: a.test\nTransfer-Encoding: chunked\n\n").await.status, 200);
    for word in ["one", "two"] {
        client.write(&format!("3\n{word}\n")).await;
        client.read_until(word).await;
    }
    client.write("0\n\n").await;
    client.read_until("0\r\n\r\n").await;
    assert_eq!(client.get("a.test", "/").await.status, 200);
    assert_eq!(site.first.lock().accepted, 1);
}

#[tokio::test]
async fn bodies_larger_than_all_windows_arrive_intact() {
    let mut site = Fixture::new().await;
    let text = "0123456789".repeat(400_000);
    for protocol in [BackendProtocol::Http, BackendProtocol::H2c] {
        site.route().protocol = protocol;
        site.apply();
        let mut client = site.connect().await.http2().await;
        let response = client.send_request(Request::post("http://a.test/echo").body(full(&text)).unwrap()).await;
        assert!(bounded(response.unwrap().collect()).await.unwrap().to_bytes() == text);
    }
}

#[tokio::test]
async fn continue_is_sent_only_for_an_accepted_request() {
    let mut site = Fixture::new().await;
    site.route().max_body_size = Some(4);
    site.apply();
    let head = |length| format!("PUT / HTTP/1.1\nHost: a.test\nExpect: 100-continue\nContent-Length: {length}\n\n");
    let mut client = site.connect().await;
    assert_eq!(client.send(&head(4)).await.status, 100);
    assert!(client.send("data").await.body.ends_with("\n\ndata"));
    assert_eq!(client.send(&head(5)).await.status, 413);
}

#[tokio::test]
async fn http2_request_is_translated_to_http1() {
    let site = Fixture::new().await;
    let mut client = site.connect().await.http2().await;
    let request = Request::post("http://a.test/x").header("cookie", "a=1").header("cookie", "b=2");
    let request = request.header("content-type", "application/grpc-web").body(full("")).unwrap();
    let body = client.send_request(request).await.unwrap().collect().await.unwrap().to_bytes();
    for line in ["POST /x HTTP/1.1", "host=a.test", "cookie=a=1; b=2", "content-length=0"] {
        assert!(str::from_utf8(&body).unwrap().lines().any(|other| other == line), "{line}: {body:?}");
    }
    let mut request = get("http://a.test/");
    request.headers_mut().insert("host", "b.test".parse().unwrap());
    assert_eq!(client.send_request(request).await.unwrap().status(), 400);
}

#[tokio::test]
async fn head_response_has_no_body() {
    let site = Fixture::new().await;
    let mut client = site.connect().await.http2().await;
    for (url, has_length) in [("http://a.test/", true), ("http://b.test/", false)] {
        let response = client.send_request(Request::head(url).body(full("")).unwrap()).await.unwrap();
        assert_eq!(response.headers().contains_key("content-length"), has_length);
        assert_eq!(response.collect().await.unwrap().to_bytes(), "");
    }
}

#[tokio::test]
async fn h2c_route_translates_http1_and_reuses_its_connection() {
    let mut site = Fixture::new().await;
    site.route().protocol = BackendProtocol::H2c;
    site.apply();
    for version in ["1.0", "1.1"] {
        let reply = site.send(&format!("GET /x HTTP/{version}\nHost: a.test\nTE: gzip, trailers\n\n")).await;
        assert!(reply.body.starts_with("GET http://a.test/x HTTP/2.0\n"));
        assert!(reply.body.contains("te=trailers\n"));
    }
    assert_eq!(site.first.lock().accepted, 1);
}

#[tokio::test]
async fn grpc_stream_keeps_its_trailers_and_outlives_removal() {
    let mut site = Fixture::new().await;
    let mut client = site.connect().await.http2().await;
    let (sender, body) = streamed();
    let request = Request::post("http://a.test/echo").header("content-type", "application/grpc+proto");
    let mut response = bounded(client.send_request(request.body(body).unwrap())).await.unwrap();
    site.apply_backends(&[2]);
    sender.unbounded_send(Ok(Frame::data("ping".into()))).unwrap();
    assert_eq!(bounded(response.frame()).await.unwrap().unwrap().into_data().unwrap(), "ping");

    let trailers = |names: &[&str]| HeaderMap::from_iter(names.iter().map(|name| (name.parse().unwrap(), 0.into())));
    sender.unbounded_send(Ok(Frame::trailers(trailers(&["grpc-status", "x-real-ip"])))).unwrap();
    assert_eq!(bounded(response.collect()).await.unwrap().trailers(), Some(&trailers(&["grpc-status"])));
    eventually(|| site.first.lock().open == 0).await;
}

#[tokio::test]
async fn websocket_is_relayed_until_the_client_closes() {
    let site = Fixture::new().await;
    let mut client = site.connect().await;
    let reply = client.send(&format!("{WEBSOCKET}early")).await;
    assert_eq!((reply.status, reply.header("upgrade")), (101, Some("websocket")));
    client.write("late").await;
    assert_eq!(client.read_until("late").await, "earlylate");
    assert_eq!(site.proxy.in_flight().len(), 1);
    drop(client);
    eventually(|| site.proxy.in_flight().is_empty() && site.proxy.counters().open_connections == 0).await;
}

#[tokio::test]
async fn other_upgrades_open_no_tunnel() {
    let site = Fixture::new().await;
    let reply = site.get_with("Connection: Upgrade\nUpgrade: h2c").await;
    assert!(reply.status == 200);
    assert!(!reply.body.contains("upgrade"));
    assert_eq!(site.send(&WEBSOCKET.replace("WebSocket", "h2c")).await.status, 502);
}

#[tokio::test]
async fn malformed_responses_are_reframed_or_rejected() {
    let mut site = Fixture::new().await;
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    site.route().target = listener.local_addr().unwrap().port();
    site.apply();
    let chunked = "\r\n\r\n1\r\nx\r\n0\r\n\r\n";

    for (response, expected) in [
        ("HTTP/1.1 200 OK\nContent-Length: 9\nTransfer-Encoding: chunked\nConnection: close\n\n1\nx\n0\n\n", chunked),
        ("HTTP/1.1 103 Early Hints\n\nHTTP/1.0 999 Odd\n\nx", chunked),
        ("HTTP/1.1 200 OK\nContent-Length: 1\nContent-Length: 2\n\nxx", "invalid response\n"),
        ("HTTP/1.1 200 OK\nTransfer-Encoding: gzip\n\nx", "invalid response\n"),
        ("SSH-2.0\n", "invalid response\n"),
    ] {
        let mut client = site.connect().await;
        client.write("GET / HTTP/1.1\nHost: a.test\nConnection: close\n\n").await;
        let mut task = Connection(BufReader::new(bounded(listener.accept()).await.unwrap().0));
        task.read_until("\r\n\r\n").await;
        task.write(response).await;
        drop(task);
        let received = client.closed().await;
        assert!(received.ends_with(expected), "{response}: {received}");
    }
}

#[tokio::test]
async fn rejected_http2_upload_is_not_reset() {
    let mut site = Fixture::new().await;
    site.add("h2c.test", "", 1).protocol = BackendProtocol::H2c;
    site.add("small.test", "", 1).max_body_size = Some(1);
    site.apply();

    upload_completely(&site, "http://unknown.test/", 404).await;
    upload_completely(&site, "http://small.test/", 413).await;
    upload_completely(&site, "http://h2c.test/fail", 500).await;
    // The task's response races with its reset of the connection.
    for _ in 0..10 {
        upload_completely(&site, "http://a.test/fail", 500).await;
    }
}

async fn upload_completely(site: &Fixture, url: &str, status: u16) {
    let (sent, mut progress) = tokio::sync::watch::channel(0);
    // The body is larger than the flow control window.
    let frames = (1..=1024).map(move |count| {
        sent.send_replace(count);
        std::io::Result::Ok(Frame::data(Bytes::from_static(&[0; 16 << 10])))
    });
    let request = Request::post(url).body(StreamBody::new(stream::iter(frames)).boxed()).unwrap();
    let mut client = site.connect().await.http2().await;
    let response = bounded(client.send_request(request)).await.unwrap();
    assert_eq!(response.status(), status, "{url}");
    assert!(bounded(progress.wait_for(|count| *count == 1024)).await.is_ok());
}

#[tokio::test]
async fn unusual_response_fields_are_normalized() {
    let mut site = Fixture::new().await;
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    site.route().target = listener.local_addr().unwrap().port();
    site.apply();

    let respond = async {
        let mut task = Connection(BufReader::new(bounded(listener.accept()).await.unwrap().0));
        task.read_until("\r\n\r\n").await;
        task.write(&format!(
            "HTTP/1.1 204 OK\nFolded: a;\n  b\nSpaced : c\nBad Name: d\n{}\n",
            "Link: x\n".repeat(900)
        ))
        .await;
    };
    let (reply, ()) = tokio::join!(site.get("/"), respond);

    assert_eq!(reply.header("folded"), Some("a; b"));
    assert_eq!(reply.header("spaced"), Some("c"));
    assert_eq!(reply.head.matches("link: x").count(), 900);
}

#[tokio::test]
async fn raw_bytes_are_encoded_in_targets_but_not_in_a_websocket() {
    let site = Fixture::new().await;
    let mut client = site.connect().await;
    for _ in 0..2 {
        assert!(client.get("a.test", "/<?q={\"a\":1}").await.body.starts_with("GET /%3C?q={%22a%22:1} "));
    }

    assert_eq!(client.send(&format!("{WEBSOCKET}GET /<> end")).await.status, 101);
    assert_eq!(client.read_until("end").await, "GET /<> end");
}

#[tokio::test]
async fn options_for_the_whole_server_reaches_no_task() {
    let site = Fixture::new().await;
    assert_eq!(site.send("OPTIONS * HTTP/1.1\nHost: a.test\n\n").await.status, 200);
    assert_eq!(site.first.lock().accepted, 0);
}

#[tokio::test]
async fn grpc_has_a_response_timeout_only_if_the_route_sets_one() {
    let mut site = Fixture::with_limits(Limits { response_timeout: SHORT, ..NO_LIMITS }).await;
    site.route().response_timeout = None;
    site.add("b.test", "", 1).response_timeout = Some(SHORT);
    site.apply();
    let call = |url| Request::post(url).header("content-type", "application/grpc").body(full("")).unwrap();

    let mut client = site.connect().await.http2().await;
    let waiting = client.send_request(call("http://a.test/hang"));
    eventually(|| site.first.lock().paths.len() == 1).await;

    for request in [get("http://a.test/hang"), call("http://b.test/hang")] {
        assert_eq!(bounded(client.send_request(request)).await.unwrap().status(), 504);
    }
    assert!(futures::FutureExt::now_or_never(waiting).is_none());
}

#[tokio::test]
async fn requests_do_not_queue_behind_the_stream_limit_of_a_task() {
    let mut site = Fixture::new().await;
    site.first.lock().max_streams = Some(2);
    site.route().protocol = BackendProtocol::H2c;
    site.apply();

    let mut client = site.connect().await.http2().await;
    let mut open = Vec::new();
    for _ in 0..6 {
        let (sender, body) = streamed();
        let response = client.send_request(Request::post("http://a.test/echo").body(body).unwrap());
        open.push((sender, bounded(response).await.unwrap()));
    }
    assert_eq!(site.first.lock().accepted, 3);
}
