//! The maintenance page.

use model::{Maintenance, SecretData};

use super::fixture::Fixture;

fn apply_maintenance(site: &mut Fixture, allow: &str) {
    site.config.services[0].route_state.maintenance =
        Some(Maintenance { allow: vec![allow.parse().unwrap()], by_deployer: false });
    site.apply();
}

#[tokio::test]
async fn only_allowed_clients_reach_the_tasks_and_count_for_a_canary() {
    let mut site = Fixture::new().await;
    site.apply_canary(1, 2, 1, 100);

    apply_maintenance(&mut site, "10.0.0.0/8");
    let reply = site.get_with("X-Forwarded-For: 10.0.0.1").await;
    assert_eq!(reply.status, 503);
    assert_eq!(reply.header("cache-control"), Some("no-store"));
    assert!(reply.body.contains("<h1>Down for maintenance"));

    apply_maintenance(&mut site, "127.0.0.0/8");
    assert_eq!(site.get("/").await.backend(), 2);
    site.expect_canary([0, 1, 0, 0, 0]).await;
}

#[tokio::test]
async fn own_page_also_shows_while_no_task_serves() {
    let mut site = Fixture::new().await;
    site.host("a.test").public_files.insert("page".into(), SecretData::new(b"<p>Soon".to_vec()));
    site.apply_keys(&[("maintenance_page", "page")]);
    assert_eq!(site.get("/fail").await.body, "");

    for (backends, status) in [(&[3][..], 502), (&[], 503)] {
        site.apply_backends(backends);
        let reply = site.get("/").await;
        assert_eq!(reply.status, status);
        assert_eq!(reply.body, "<p>Soon");
    }

    site.apply_backends(&[1]);
    apply_maintenance(&mut site, "10.0.0.0/8");
    assert_eq!(site.get("/").await.body, "<p>Soon");
}
