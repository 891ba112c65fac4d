//! Rate limits.

use super::fixture::Fixture;

#[tokio::test]
async fn limit_survives_a_new_table_and_is_not_held_against_a_canary() {
    let mut site = Fixture::new().await;
    site.add("b.test", "", 2).set("rate_limit", "1/24h").unwrap();
    site.apply_keys(&[("rate_limit", "1/24h")]);
    assert_eq!(site.get("/").await.status, 200);

    site.apply_canary(1, 2, 1, 100);
    let reply = site.get_with("X-Forwarded-For: 10.0.0.1").await;
    assert_eq!(reply.status, 429);
    assert!(reply.header("retry-after").unwrap().parse::<u32>().unwrap() > 0);
    assert_eq!(site.connect().await.get("b.test", "/").await.status, 200);

    site.apply_keys(&[("rate_limit", "1/s")]);
    assert_eq!(site.get("/").await.status, 200);
    site.expect_canary([0, 1, 0, 0, 0]).await;
}
