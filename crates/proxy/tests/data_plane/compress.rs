//! Response compression.

use std::io::Read;

use http::{HeaderMap, HeaderValue, Request, Response};
use http_body_util::BodyExt;
use hyper::body::{Bytes, Frame, Incoming};
use proxy::Limits;

use super::client::{Body, bounded, full, streamed};
use super::fixture::{Fixture, NO_LIMITS};

async fn compressing(limits: Limits) -> Fixture {
    let mut site = Fixture::with_limits(limits).await;
    site.apply_keys(&[("compress", "true")]);
    site
}

fn text() -> String {
    "hello ".repeat(500)
}

/// Has `body` echoed as HTML to a client that accepts gzip, unless `fields` say otherwise.
async fn echo(site: &Fixture, fields: &[(&'static str, &'static str)], body: Body) -> Response<Incoming> {
    let defaults =
        [("accept-encoding", "gzip"), ("reply-content-type", "text/html; charset=utf-8"), ("reply-etag", "\"1\"")];
    let mut request = Request::post("http://a.test/reply").body(body).unwrap();
    for &(name, value) in defaults.iter().chain(fields) {
        request.headers_mut().insert(name, HeaderValue::from_static(value));
    }
    bounded(site.connect().await.http2().await.send_request(request)).await.unwrap()
}

fn decoder<'a>(coding: &str, data: &'a [u8]) -> Box<dyn Read + 'a> {
    match coding {
        "gzip" => Box::new(flate2::read::GzDecoder::new(data)),
        _ => Box::new(zstd::Decoder::new(data).unwrap()),
    }
}

#[tokio::test]
async fn client_gets_its_preferred_coding_with_matching_headers() {
    let site = compressing(NO_LIMITS).await;
    for (accepted, coding) in [("gzip, br, zstd", "zstd"), ("GZIP, zstd; q=0.5", "gzip"), ("*", "gzip")] {
        let fields = [("accept-encoding", accepted), ("reply-accept-ranges", "bytes"), ("reply-vary", "Cookie")];
        let (head, body) = echo(&site, &fields, full(&text())).await.into_parts();

        assert_eq!(head.headers["content-encoding"], coding);
        assert_eq!(head.headers["etag"], "W/\"1\"");
        assert_eq!(head.headers.get_all("vary").iter().count(), 2);
        assert!(!head.headers.contains_key("accept-ranges"));

        let data = bounded(body.collect()).await.unwrap().to_bytes();
        assert_eq!(std::io::read_to_string(decoder(coding, &data)).unwrap(), text());
    }

    let unmodified = echo(&site, &[("if-none-match", "W/\"1\""), ("reply-status", "304")], full("")).await;
    assert_eq!(unmodified.headers()["etag"], "W/\"1\"");
}

#[tokio::test]
async fn unsuitable_responses_pass_unchanged() {
    let site = compressing(NO_LIMITS).await;
    for field in [
        ("accept-encoding", "gzip;q=0, *"),
        ("cache-control", "no-transform"),
        ("reply-cache-control", "public, no-transform"),
        ("reply-content-encoding", "br"),
        ("reply-content-type", "image/png"),
        ("reply-content-type", "text/event-stream"),
        ("reply-content-type", "application/grpc+json"),
        ("reply-status", "206"),
    ] {
        let response = echo(&site, &[field], full(&text())).await;
        assert_eq!(response.headers()["etag"], "\"1\"", "{field:?}");
        assert_eq!(bounded(response.collect()).await.unwrap().to_bytes(), text(), "{field:?}");
    }

    assert!(!echo(&site, &[], full("small")).await.headers().contains_key("content-encoding"));
}

#[tokio::test]
async fn streamed_data_is_not_delayed_and_trailers_follow() {
    let mut site = compressing(NO_LIMITS).await;
    site.apply_keys(&[("protocol", "h2c")]);

    for coding in ["gzip", "zstd"] {
        let (sender, upload) = streamed();
        sender.unbounded_send(Ok(Frame::data(Bytes::from_static(b"first")))).unwrap();
        let mut body = echo(&site, &[("accept-encoding", coding)], upload).await.into_body();

        let mut data = Vec::new();
        while decoder(coding, &data).read_exact(&mut [0; 5]).is_err() {
            data.extend_from_slice(bounded(body.frame()).await.unwrap().unwrap().data_ref().unwrap());
        }

        let mut trailers = HeaderMap::new();
        trailers.insert("result", HeaderValue::from_static("ok"));
        sender.unbounded_send(Ok(Frame::trailers(trailers))).unwrap();
        let rest = bounded(body.collect()).await.unwrap();
        assert_eq!(rest.trailers().unwrap()["result"], "ok");

        data.extend_from_slice(&rest.to_bytes());
        assert_eq!(std::io::read_to_string(decoder(coding, &data)).unwrap(), "first");
    }
}

#[tokio::test]
async fn response_stays_uncompressed_while_memory_is_short() {
    let site = compressing(Limits { max_buffered_bytes: 1 << 20, ..NO_LIMITS }).await;
    let response = echo(&site, &[], full(&text())).await;

    assert_eq!(response.headers()["vary"], "Accept-Encoding");
    assert_eq!(bounded(response.collect()).await.unwrap().to_bytes(), text());
}
