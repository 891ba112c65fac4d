//! Request buffering.

use proxy::Limits;

use super::fixture::{Fixture, NO_LIMITS, SHORT, eventually};

const POST: &str = "POST / HTTP/1.1\nHost: a.test\n";

#[tokio::test]
async fn task_is_chosen_only_when_the_body_is_complete() {
    let mut site = Fixture::new().await;
    site.apply_keys(&[("request_buffer", "4")]);
    let mut client = site.connect().await;
    assert_eq!(client.send(&format!("{POST}Transfer-Encoding: chunked\nExpect: 100-continue\n\n")).await.status, 100);
    client.write("2\nab\n").await;

    site.apply_backends(&[2]);
    let reply = client.send("2\ncd\n0\n\n").await;

    assert_eq!(reply.backend(), 2);
    assert!(reply.body.contains("content-length=4\n"), "{}", reply.body);
    assert!(reply.body.ends_with("\nabcd"), "{}", reply.body);
    assert_eq!(site.first.lock().accepted, 0);
}

#[tokio::test]
async fn rest_of_a_longer_body_streams() {
    let mut site = Fixture::new().await;
    site.apply_keys(&[("request_buffer", "2")]);
    let mut client = site.connect().await;

    client.write(&format!("{POST}Content-Length: 5\n\nabc")).await;
    eventually(|| site.first.lock().paths.len() == 1).await;
    assert!(client.send("de").await.body.ends_with("\nabcde"));
}

#[tokio::test]
async fn stalled_upload_reaches_no_task() {
    let mut site = Fixture::with_limits(Limits { stall_timeout: SHORT, ..NO_LIMITS }).await;
    site.apply_keys(&[("request_buffer", "1k")]);

    let mut client = site.connect().await;
    client.write(&format!("{POST}Content-Length: 5\n\nabc")).await;
    client.closed().await;
    assert_eq!(site.first.lock().accepted, 0);
}

#[tokio::test]
async fn memory_is_bounded_and_returned() {
    let mut site = Fixture::with_limits(Limits { max_buffered_bytes: 4000, ..NO_LIMITS }).await;
    site.apply_keys(&[("request_buffer", "1m")]);
    site.apply_canary(1, 2, 1, 100);

    for (bytes, status) in [(3000, 503), (400, 200), (400, 200), (400, 200)] {
        let request = format!("{POST}Content-Length: {bytes}\n\n{}", "x".repeat(bytes));
        assert_eq!(site.send(&request).await.status, status);
    }
    site.expect_canary([0, 3, 0, 0, 0]).await;
}
