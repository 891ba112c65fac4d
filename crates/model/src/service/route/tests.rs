//! Tests for the syntax and validation of routes.

use super::*;
use crate::{NetworkMode, ServiceMode};

fn route(text: &str) -> RouteSpec {
    text.parse().unwrap()
}

#[test]
fn short_form_is_normalized() {
    let parsed = route("Shop.Example.com./Api/:8000");
    assert_eq!((parsed.name().as_str(), parsed.target), ("shop.example.com/Api", 8000));
    assert_eq!(route("*.localhost/:80").name(), "*.localhost");
    assert_eq!(route("a.org/x=1:y:80").path, "/x=1:y");
}

#[test]
fn long_form_sets_every_field() {
    let parsed = route(
        "host=*.a.org,path=/api,strip-path,target=81,protocol=h2c,key=k,certificate=c,allow-http=true,basic_auth=u,\
         allow=10.0.0.0/8,allow=::1,sticky-cookie,connect-timeout=2s,response-timeout=0,max-body-size=1k",
    );
    let expected = RouteSpec {
        host: "*.a.org".into(),
        path: "/api".into(),
        strip_path: true,
        target: 81,
        protocol: BackendProtocol::H2c,
        redirect: None,
        tls: RouteTls::Secrets { certificate: "c".into(), key: "k".into() },
        allow_http: true,
        basic_auth: Some("u".into()),
        allow: vec!["10.0.0.0/8".parse().unwrap(), "::1/128".parse().unwrap()],
        sticky_cookie: Some("orca_backend".into()),
        connect_timeout: Some(Duration::from_secs(2)),
        response_timeout: Some(Duration::ZERO),
        max_body_size: Some(1024),
        options: RouteOptions::default(),
    };
    assert_eq!(parsed, expected);
    assert_eq!(Vec::from_iter(parsed.secrets()), ["c", "k", "u"]);
    assert_eq!(route("host=a.org,redirect=https://b.org:8/").redirect.unwrap(), "https://b.org:8");
}

#[test]
fn invalid_routes_are_rejected_with_a_reason() {
    for (text, reason) in [
        ("a.org", "expected HOST"),
        ("https://a.org:80", "expected HOST"),
        ("a.org:0", "a port from 1"),
        ("a.org:65536", "a port from 1"),
        (":80", "needs a host"),
        ("a_b.org:80", "DNS name"),
        ("-a.org:80", "DNS name"),
        ("a..org:80", "DNS name"),
        ("é.org:80", "Punycode"),
        ("10.0.0.1:80", "IP address"),
        ("a.*.org:80", "first label"),
        ("*.com:80", "top-level"),
        ("a.org/x/../y:80", "segment"),
        ("a.org//x:80", "segment"),
        ("a.org//=:80", "segment"),
        ("a.org/x/=/y:80", "at the end"),
        ("host=a.org,path=/=,redirect=https://a.org", "itself"),
        ("a.org/x/*:80", "prefix"),
        ("a.org/x%2f:80", "use only"),
        ("host=a.org", "needs a target"),
        ("host=a.org,host=b.org", "twice"),
        ("host=a.org,port=80", "unknown key"),
        ("host=a.org,target=80,strip-path", "needs a path"),
        ("host=a.org,target=80,key=k", "both a certificate"),
        ("host=a.org,target=80,key=k,certificate=c,tls=off", "combined"),
        ("host=a.org,target=80,basic-auth=", "secret name"),
        ("host=a.org,target=80,allow=", "subnet"),
        ("host=a.org,target=80,sticky-cookie=a;b", "cookie name"),
        ("host=a.org,target=80,connect-timeout=0", "1ms"),
        ("host=a.org,target=80,response-timeout=25h", "24h"),
        ("host=a.org,target=80,redirect=https://b.org", "both a target"),
        ("host=a.org,redirect=https://b.org/\r\nx", "URL"),
        ("host=a.org,redirect=https://a.org/", "itself"),
    ] {
        let error = text.parse::<RouteSpec>().unwrap_err();
        assert!(error.reason.contains(reason), "{text}: {error}");
    }
}

#[test]
fn long_form_sets_every_option() {
    let parsed = route(
        "host=a.org,target=80,\"response-headers=A: b, c=d\",response-headers=E:f,remove-response-headers=Server,\
         compress,rate-limit=5/m,rate-burst=2,forward-auth=sso?a=b,forward-auth-headers=Remote-User,\
         request-buffer=1k,protocol=https,backend-ca=ca,backend-name=web,maintenance-page=page,\
         answers-forward-auth=/check,public",
    );

    let expected = RouteOptions {
        response_headers: [("a".into(), "b, c=d".into()), ("e".into(), "f".into())].into(),
        remove_response_headers: ["server".into()].into(),
        compress: true,
        rate_limit: Some(RequestRate { requests: 5, period: Duration::from_secs(60) }),
        rate_burst: Some(2),
        forward_auth: Some(ForwardAuth { service: "sso".into(), query: "a=b".into() }),
        forward_auth_headers: ["remote-user".into()].into(),
        request_buffer: Some(1024),
        backend_ca: Some("ca".into()),
        backend_name: Some("web".into()),
        backend_insecure: false,
        answers_forward_auth: Some("/check".into()),
        maintenance_page: Some("page".into()),
        public: true,
    };
    assert_eq!(parsed.options, expected);
    assert_eq!(Vec::from_iter(parsed.secrets()), ["ca", "page"]);
}

#[test]
fn query_of_a_protected_route_is_added_to_the_path_of_the_check() {
    for (auth, path, target) in [("sso", "/a?b", "/a?b"), ("sso?c=d", "/a", "/a?c=d"), ("sso?c=d", "/a?b", "/a?b&c=d")]
    {
        let parsed: ForwardAuth = auth.parse().unwrap();
        assert_eq!(parsed.request_target(path), target);
        assert_eq!(parsed.to_string(), auth);
    }
}

#[test]
fn invalid_options_are_rejected_with_a_reason() {
    for (text, reason) in [
        ("response-headers=a: b\r\nc: d", "one line"),
        ("response-headers=a b: c", "invalid header name"),
        ("response-headers=a: b,response-headers=A: c", "twice"),
        ("response-headers=Content-Length: 0", "manages the header"),
        ("rate-limit=5", "REQUESTS/PERIOD"),
        ("rate-limit=0/s", "must allow 1"),
        ("rate-limit=1/25h", "24h"),
        ("rate-burst=1", "needs a rate_limit"),
        ("forward-auth=http://169.254.169.254/", "SERVICE[?QUERY]"),
        ("forward-auth=sso/check", "answers_forward_auth"),
        ("forward-auth=sso?a b", "percent-encoded"),
        ("answers-forward-auth=true", "must be the path"),
        ("answers-forward-auth=/a#b", "percent-encoded"),
        ("forward-auth=sso,forward-auth-headers=Transfer-Encoding", "manages the header"),
        ("forward-auth-headers=a", "needs forward_auth"),
        ("request-buffer=1g", "64m"),
        ("protocol=https", "either backend_ca"),
        ("protocol=https,backend-ca=ca,backend-insecure", "either backend_ca"),
        ("protocol=https,backend-ca=ca", "backend_name"),
        ("backend-ca=ca", "need protocol https"),
    ] {
        let error = format!("host=a.org,target=80,{text}").parse::<RouteSpec>().unwrap_err();
        assert!(error.reason.contains(reason), "{text}: {error}");
    }
}

#[test]
fn url_omits_default_ports() {
    let ports = ProxyPorts { http: 8080, https: 443 };
    assert_eq!(route("a.org/x:1").url(ports), "https://a.org/x");
    assert_eq!(route("host=a.org,target=1,tls=off").url(ports), "http://a.org:8080");
}

#[test]
fn routes_must_agree_with_each_other_and_the_service() {
    let first_invalid = |change: fn(&mut ServiceSpec)| {
        let routes = vec![route("a.org:80"), route("a.org/x:81")];
        let mut spec = ServiceSpec { routes, network: NetworkMode::Networks(Vec::new()), ..ServiceSpec::default() };
        change(&mut spec);
        spec.validate_routes().err().map(|(index, _)| index)
    };
    assert_eq!(first_invalid(|_| ()), None);
    assert_eq!(first_invalid(|it| it.routes[1].path.clear()), Some(1));
    assert_eq!(first_invalid(|it| it.routes[1].tls = RouteTls::Off), Some(1));
    assert_eq!(first_invalid(|it| it.routes[1].host = "A.org".into()), Some(1));
    assert_eq!(first_invalid(|it| it.mode = ServiceMode::GlobalJob), Some(0));
    assert_eq!(first_invalid(|it| it.network = NetworkMode::Host), Some(0));
    assert_eq!(first_invalid(|it| it.routes.extend((0..999).map(|n| route(&format!("a.org/{n}:1"))))), Some(1000));
}

#[test]
fn only_hosts_under_localhost_may_have_underscores() {
    super::validate::check_host("my_shop.localhost").unwrap();
    super::validate::check_host("my_shop.example.com").unwrap_err();
}
