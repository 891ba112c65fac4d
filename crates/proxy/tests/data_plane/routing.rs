//! Host and path matching, redirects and forwarding headers.

use model::RouteTls;

use super::fixture::Fixture;

#[tokio::test]
async fn wildcard_serves_what_an_exact_host_does_not() {
    let mut site = Fixture::new().await;
    site.add("*.test", "", 2);
    site.add("b.test", "/only", 1);
    site.apply();
    let mut client = site.connect().await;
    for (host, backend) in [("a.test", 1), ("A.Test.:8080", 1), ("b.test", 2), ("c.test", 2)] {
        assert_eq!(client.get(host, "/").await.backend(), backend, "{host}");
    }

    assert_eq!(client.get("b.test", "/only").await.backend(), 1);

    for host in ["test", ".test", "x.c.test", "a.test..", "[::1]:80"] {
        assert_eq!(client.get(host, "/").await.status, 404, "{host}");
    }
    assert_eq!(site.proxy.counters().unrouted_requests, 5);
}

#[tokio::test]
async fn longest_prefix_of_whole_segments_wins() {
    let mut site = Fixture::new().await;
    site.add("a.test", "/api", 2).strip_path = true;
    site.add("a.test", "/api/v1", 1);
    site.add("a.test", "/café", 2);
    site.apply();

    for (path, backend, forwarded) in [
        ("/apis", 1, "/apis"),
        ("/API", 1, "/API"),
        ("/api", 2, "/"),
        ("/api?q=/../", 2, "/?q=/../"),
        ("/api/a%2Fb//c", 2, "/a%2Fb//c"),
        ("/api/v1/x", 1, "/api/v1/x"),
        ("/caf%C3%a9", 2, "/caf%C3%a9"),
        ("http://a.test/api/x", 2, "/x"),
        ("http://a.test?q", 1, "/?q"),
    ] {
        let reply = site.get(path).await;
        assert_eq!((reply.backend(), reply.body.split(' ').nth(1).unwrap()), (backend, forwarded), "{path}");
    }
    assert!(site.get("/api/x").await.body.contains("x-forwarded-prefix=/api\n"));
}

#[tokio::test]
async fn path_variants_cannot_bypass_a_restricted_route() {
    let mut site = Fixture::new().await;
    site.add("a.test", "/admin", 1).allow = vec!["10.0.0.0/8".parse().unwrap()];
    site.apply();
    let paths = r"/x/../admin /./admin /x/%2e%2E/admin /x/..;/admin /x%2f..%2fadmin //admin /%61dmin /admin%2fx
        /%2fadmin /admin;x /;x/admin /;a%2fb/admin /admin\x /admin%5cx /admin%00 /ADMIN /admin/.. *
        //x/admin /\x/admin ///x\admin /admin%20 /%09admin /admin%c2%a0 /admin%3fx /admin%23 /x/..%20/admin";
    for path in paths.split_whitespace() {
        assert_eq!(site.get(path).await.status, 400, "{path}");
    }

    for path in ["/admin", "/admin//x", "/admin#x", "http://a.test/admin"] {
        assert_eq!(site.get(path).await.status, 403, "{path}");
    }
    assert_eq!(site.first.lock().accepted, 0);
}

#[tokio::test]
async fn exact_route_gets_only_its_own_path() {
    let mut site = Fixture::new().await;
    for path in ["/=", "/hook/=", "/docs//="] {
        site.add("a.test", path, 2);
    }
    site.apply();

    for (backend, paths) in [(2, "/ /hook /hook?q /docs/"), (1, "/x /hook/ /hook/x /hook/= /docs /docs/x")] {
        for path in paths.split(' ') {
            assert_eq!(site.get(path).await.backend(), backend, "{path}");
        }
    }
}

#[tokio::test]
async fn exact_route_neither_opens_nor_protects_other_paths() {
    let mut site = Fixture::new().await;
    for (host, path) in [("b.test", "/="), ("b.test", "/stats/="), ("*.test", "/admin")] {
        site.add(host, path, 1).allow = vec!["10.0.0.0/8".parse().unwrap()];
    }
    site.add("*.test", "", 1);
    site.add("b.test", "/admin/=", 1);
    site.apply();

    for (status, paths) in [
        (200, "/admin /stats/x"),
        (403, "/ /stats /admin/ /admin/x"),
        (400, "//x /stats/ /STATS /stats;x /%73tats /stats/x/.. /admin%2fx"),
    ] {
        for path in paths.split(' ') {
            assert_eq!(site.connect().await.get("b.test", path).await.status, status, "{path}");
        }
    }
}

#[tokio::test]
async fn ambiguous_host_is_rejected() {
    let site = Fixture::new().await;
    for request in [
        "GET / HTTP/1.1",
        "GET / HTTP/1.1\nHost: a.test\nHost: b.test",
        "GET http://a.test/ HTTP/1.1\nHost: b.test",
        "GET http://b.test/ HTTP/1.1\nHost: a.test",
        "GET http://b.test@a.test/ HTTP/1.1",
        "GET / HTTP/1.1\nHost: a.test:@b",
        "GET / HTTP/1.1\nHost: a.test, b.test",
    ] {
        assert_eq!(site.send(&format!("{request}\n\n")).await.status, 400, "{request}");
    }
    assert_eq!(site.send("CONNECT a.test:22 HTTP/1.1\n\n").await.status, 405);
}

#[tokio::test]
async fn forwarding_headers_cannot_be_forged_or_removed() {
    let site = Fixture::new().await;
    let names = "X-Forwarded-For X_Forwarded_For X.Real.IP Forwarded X-Forwarded-User Proxy X-Original-URL Hop";
    let forged: String = names.split(' ').map(|name| format!("{name}: forged\n")).collect();
    let reply = site.get_with(&format!("{forged}Api_Key: 1\nConnection: Hop, X-Forwarded-For, X-Real-IP, Host")).await;
    let mut fields: Vec<_> = reply.body.trim().lines().skip(1).collect();
    fields.sort_unstable();

    let port = site.http.local_addr().unwrap().port();
    let expected = format!(
        "api_key=1 host=a.test x-forwarded-for=127.0.0.1 x-forwarded-host=a.test x-forwarded-port={port} \
         x-forwarded-proto=http x-real-ip=127.0.0.1"
    );
    assert_eq!(fields.join(" "), expected);
}

#[tokio::test]
async fn redirects_keep_path_and_query() {
    let mut site = Fixture::new().await;
    site.route().tls = RouteTls::Auto;
    site.add("a.test", "/old", 1).redirect = Some("https://b.test/".into());
    site.apply();
    assert_eq!(site.get("/x?q").await.header("location"), Some("https://a.test/x?q"));

    let reply = site.get("/old/x?q").await;
    assert_eq!((reply.status, reply.header("location")), (308, Some("https://b.test/old/x?q")));
    site.config.ports.https = 8443;
    site.apply();
    assert_eq!(site.get("/").await.header("location"), Some("https://a.test:8443/"));

    site.route().allow_http = true;
    site.apply();
    assert_eq!(site.get("/").await.status, 200);
    assert_eq!(site.proxy.route_stats()[0].counts.responses, [0, 1, 2, 0, 0]);
}
