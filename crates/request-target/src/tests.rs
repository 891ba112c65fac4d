//! Tests with hyper's server, because the stream depends on when hyper reads.

use std::io::Cursor;

use http_body_util::BodyExt;
use hyper::Response;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::*;

const QUOTED: &str = "GET /?\" HTTP/1.1\r\n\r\n";

/// Sends `input` in pieces of `size` bytes, and returns the path, query and body of each request that hyper accepts.
async fn accepted(input: impl Into<Vec<u8>>, size: usize) -> Vec<String> {
    let input = input.into();
    let (mut client, server) = tokio::io::duplex(size);
    tokio::spawn(async move { client.write_all(&input).await });

    let (stream, requests) = LenientStream::new(tokio::io::join(server, tokio::io::sink()), 100_000);
    let seen = &Mutex::new(Vec::new());
    let service = service_fn(|mut request| {
        requests.begin(&mut request);
        async move {
            let target = format!("{}?{}", request.uri().path(), query(&request));
            let body = request.collect().await?.to_bytes();
            seen.lock().push(target + &String::from_utf8_lossy(&body));
            hyper::Result::Ok(Response::new(String::new()))
        }
    });

    let _ = http1::Builder::new().half_close(true).serve_connection(TokioIo::new(stream), service).await;
    seen.lock().clone()
}

#[tokio::test]
async fn every_byte_keeps_its_meaning_and_control_bytes_are_rejected() {
    for byte in (0..=u8::MAX).filter(|byte| *byte != b'#') {
        let target = [b'/', byte, b'?', byte];
        let seen = accepted([b"GET ".as_slice(), &target, b" HTTP/1.1\r\n\r\n"].concat(), 100).await;

        let decoded = seen.first().map(|it| Vec::from_iter(percent_encoding::percent_decode_str(it)));
        assert_eq!(decoded, (byte > b' ' && byte != 0x7f).then(|| target.to_vec()));
    }
}

#[tokio::test]
async fn only_targets_change_wherever_reads_end() {
    let length = QUOTED.len();
    let input = format!(
        "{QUOTED}\r\n\r\nPUT /< HTTP/1.1\nContent-Length: {length}\n\n{QUOTED}\
         PUT /> HTTP/1.1\r\nTransfer-Encoding: chunked\r\n\r\n{length:x}\r\n{QUOTED}\r\n0\r\n\r\n\
         GET /last HTTP/1.1\r\n\r\n"
    );

    let expected = ["/?%22", &format!("/%3C?{QUOTED}"), &format!("/%3E?{QUOTED}"), "/last?"];
    for size in 1..=input.len() {
        assert_eq!(accepted(input.as_str(), size).await, expected, "{size}");
    }
}

#[tokio::test]
async fn long_query_is_whole_or_rejected() {
    let request = |query: &str| format!("GET /?{query} HTTP/1.1\r\n\r\n{QUOTED}");
    for size in [1000, 1 << 20] {
        let expected = [&format!("/?{}", "x%C3%A9".repeat(30_000)), "/?%22"];
        assert_eq!(accepted(request(&"xé".repeat(30_000)), size).await, expected);
        assert_eq!(accepted(request(&"x".repeat(110_000)), size).await, [""; 0]);
    }
}

#[tokio::test]
async fn input_of_a_hijacked_session_is_unchanged() {
    let input = Cursor::new(format!("POST /attach HTTP/1.1\r\n\r\n{QUOTED}"));
    let (stream, requests) = LenientStream::new(tokio::io::join(input, tokio::io::sink()), 0);
    let service = service_fn(|mut request| {
        requests.begin(&mut request);
        std::future::pending::<hyper::Result<Response<String>>>()
    });

    let mut connection = http1::Builder::new().serve_connection(TokioIo::new(stream), service);
    for _ in 0..5 {
        assert!(Pin::new(&mut connection).poll(&mut Context::from_waker(std::task::Waker::noop())).is_pending());
    }

    let parts = connection.into_parts();
    let mut session = parts.read_buf.to_vec();
    parts.io.into_inner().into_raw().read_to_end(&mut session).await.unwrap();
    assert_eq!(session, QUOTED.as_bytes());
}
