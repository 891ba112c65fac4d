//! Setting and removing response headers.

use super::fixture::Fixture;

#[tokio::test]
async fn rules_apply_to_the_responses_of_tasks_and_of_the_proxy() {
    let mut site = Fixture::new().await;
    site.apply_keys(&[("response_headers", "A: new"), ("remove_response_headers", "Backend")]);

    let reply = site.send("GET /reply HTTP/1.1\nHost: a.test\nReply-A: stale\nReply-A: stale\n\n").await;
    assert_eq!(reply.header("a"), Some("new"));
    assert_eq!(reply.header("backend"), None);
    assert!(!reply.head.contains("stale"));

    for (key, value, status) in [("redirect", "https://b.test", 308), ("allow", "10.0.0.1", 403)] {
        site.apply_keys(&[(key, value)]);
        let reply = site.get("/").await;
        assert_eq!(reply.status, status);
        assert_eq!(reply.header("a"), Some("new"));
    }
}

#[tokio::test]
async fn errors_of_the_proxy_do_not_become_cacheable() {
    let mut site = Fixture::new().await;
    site.apply_keys(&[("response_headers", "Cache-Control: max-age=9")]);
    assert_eq!(site.get("/").await.header("cache-control"), Some("max-age=9"));

    site.apply_backends(&[]);
    assert_eq!(site.get("/").await.header("cache-control"), Some("no-store"));
}
