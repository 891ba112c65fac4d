//! Tests the routes of a node that has both projects and services of the swarm.

use std::collections::BTreeMap;
use std::sync::Arc;

use model::proxy::{ProxyConfig, RelayConfig, RoutedService};
use model::{Assignments, EndpointMode, NodeId, RouteSpec, ServiceEndpoint, ServiceId};

use super::{ProtectedRoutes, with_projects};
use crate::network::tests::endpoint;
use crate::proxy::config::{LocalFacts, proxy_config};

/// Returns the assignments of one service. A route whose name ends with `!` is protected.
fn side(mode: EndpointMode, names: &str) -> Arc<Assignments> {
    let route = |name: &str| RouteSpec {
        basic_auth: name.ends_with('!').then(|| format!("{mode:?}")),
        ..RouteSpec::named(name.trim_end_matches('!'))
    };
    let service = ServiceId::from_random(1 + u128::from(mode == EndpointMode::Container));
    let routes = names.split_whitespace().map(route).collect();

    let endpoint = ServiceEndpoint { service, routes, ..endpoint(mode, Vec::new()) };
    Arc::new(Assignments { endpoints: [(service, endpoint)].into(), ..Assignments::default() })
}

#[derive(Default)]
struct Node {
    records: ProtectedRoutes,
    config: ProxyConfig,
    warnings: String,
    now: model::Timestamp,
    default_host: String,
}

impl Node {
    /// Gives the node these routes, and returns the names that it closes.
    fn assign(&mut self, swarm: &str, project: &str) -> Vec<String> {
        let projects = side(EndpointMode::Container, project);
        let mut swarm = side(EndpointMode::Vip, swarm);
        Arc::make_mut(&mut swarm).edge.default_host.clone_from(&self.default_host);
        let served = with_projects(&swarm, &projects, NodeId::from_random(1));
        self.records = self.records.updated(&served, &projects, true, self.now);
        self.warnings = self.records.warnings(&served, &projects, self.now).into_values().collect();

        let services = served.endpoints.keys().map(|id| RoutedService {
            id: *id,
            name: String::new(),
            routes: Vec::new(),
            route_state: Default::default(),
            backends: Vec::new(),
            canary: None,
        });
        let relay = Box::new(RelayConfig { hosts: ["a.test".into()].into(), ..RelayConfig::default() });
        let config = ProxyConfig { services: services.collect(), relay, ..ProxyConfig::default() };

        self.config = self.records.close(&served, config);
        self.config.services.iter().flat_map(|it| &it.routes).map(RouteSpec::name).collect()
    }
}

#[test]
fn path_closes_when_its_requests_pass_to_the_other_side() {
    for (before, after, closed) in [
        (["", "a.test a.test/x!"], ["a.test", "a.test a.test/x!"], "a.test/x"),
        (["", "a.test a.test/x!"], ["a.test", ""], "a.test/x"),
        (["a.test/x!", "a.test"], ["", "a.test"], "a.test/x"),
        (["*.test", "a.test!"], ["*.test", ""], "a.test"),
        (["*.test/x", "a.test!"], ["*.test/x", ""], "a.test"),
        (["a.test!", "*.test"], ["", "*.test"], "a.test"),
        (["", "*.test a.test/x!"], ["a.test/y", "*.test a.test/x!"], "a.test/x"),
    ] {
        let mut node = Node::default();
        assert!(node.assign(before[0], before[1]).is_empty(), "{before:?}");
        for _ in 0..2 {
            assert_eq!(node.assign(after[0], after[1]), [closed], "{before:?} to {after:?}");
            assert!(node.warnings.contains(closed), "{}", node.warnings);
        }
    }
}

#[test]
fn default_host_does_not_serve_a_host_that_had_a_protected_path() {
    for (before, after) in [
        (["a.test", "old.test old.test/x!"], ["a.test", ""]),
        (["", "a.test old.test/x!"], ["", "a.test"]),
        (["old.test/x!", "a.test"], ["", "a.test"]),
    ] {
        let mut node = Node { default_host: "a.test".into(), ..Node::default() };
        assert!(node.assign(before[0], before[1]).is_empty(), "{before:?}");
        assert_eq!(node.assign(after[0], after[1]), ["old.test/x"], "{before:?}");
        assert!(node.assign(&format!("{} old.test/x", after[0]), after[1]).is_empty(), "{before:?}");
    }
}

#[test]
fn path_is_open_only_while_it_is_declared() {
    let mut node = Node::default();
    node.assign("a.test/x!", "a.test");

    assert!(node.assign("", "a.test a.test/x").is_empty());
    assert_eq!(node.assign("", "a.test"), ["a.test/x"]);
}

#[test]
fn manager_decides_about_a_path_that_stays_with_its_services() {
    let mut node = Node::default();
    node.assign("a.test a.test/x!", "a.test");

    assert!(node.assign("a.test", "a.test").is_empty());
    assert!(node.assign("a.test/y", "a.test").is_empty());
    assert_eq!(node.assign("", "a.test"), ["a.test/x"]);
}

#[test]
fn path_closes_if_its_project_was_removed_before_the_stack_came() {
    let mut node = Node::default();
    node.assign("", "a.test a.test/x!");
    node.assign("", "");

    assert_eq!(node.assign("a.test", ""), ["a.test/x"]);
}

#[test]
fn route_that_overrides_the_rules_of_the_other_side_gets_a_warning() {
    for (swarm, project, warning) in [
        ("a.test", "a.test!", "rules for a.test from"),
        ("a.test/api", "a.test!", "rules for a.test/api from"),
        ("a.test", "*.test *.test/x!", "rules for a.test/x from"),
        ("*.test *.test/x!", "a.test", "rules for a.test/x from"),
        ("a.test!", "a.test", "gets them back"),
        ("a.test a.test/x!", "a.test a.test/x!", "gets them back"),
    ] {
        let mut node = Node::default();
        node.assign(swarm, project);
        assert!(node.warnings.contains(warning), "{swarm} and {project}: {}", node.warnings);
    }

    let mut node = Node::default();
    node.assign("*.test", "a.test!");
    assert_eq!(node.warnings, "");
}

#[test]
fn ended_route_is_a_reason_to_warn_for_a_day() {
    for (before, after) in [
        (["", "a.test!"], ["a.test", ""]),
        (["", "*.test *.test/x!"], ["a.test", ""]),
        (["*.test!", ""], ["", "a.test"]),
        (["", "a.test!"], ["a.test! a.test/api", ""]),
    ] {
        let mut node = Node::default();
        node.assign(before[0], before[1]);
        node.assign("", "");

        node.assign(after[0], after[1]);
        assert!(node.warnings.contains("has had access rules for a.test"), "{before:?}: {}", node.warnings);

        node.now = node.now.plus(std::time::Duration::from_secs(24 * 60 * 60));
        node.assign(after[0], after[1]);
        assert_eq!(node.warnings, "");
    }
}

#[test]
fn relayed_connections_name_the_closed_paths() {
    let mut node = Node::default();
    node.assign("a.test b.test", "a.test/x! b.test/x!");
    assert_eq!(node.config.relay.hosts, ["a.test".into()].into());
    assert_eq!(node.config.relay.closed, ["a.test/x".into()].into());
}

#[test]
fn routes_that_close_nothing_are_forgotten_first() {
    let mut node = Node::default();
    node.assign("a.test/x! b.test", "a.test");
    node.assign(&String::from_iter((0..2000).map(|number| format!("b.test/{number}! "))), "a.test b.test");

    assert_eq!(node.assign("b.test", "a.test"), ["a.test/x"]);
    assert_eq!(node.records.0.len(), 1024);
}

#[test]
fn outage_of_the_swarm_returns_no_protected_path_to_a_project() {
    let mut swarm = Assignments::clone(&side(EndpointMode::Vip, "a.test! b.test c.test!"));
    swarm.endpoints.values_mut().for_each(|it| it.backends.clear());
    let projects = side(EndpointMode::Container, "a.test a.test/x b.test c.test!");

    let served = with_projects(&Arc::new(swarm), &projects, NodeId::from_random(1));
    let kept = served.endpoints[&ServiceId::from_random(2)].routes.iter().map(RouteSpec::name);
    assert_eq!(Vec::from_iter(kept), ["b.test", "c.test"]);
}

#[test]
fn path_that_the_swarm_has_closed_takes_no_host_from_a_project() {
    let mut swarm = Assignments::clone(&side(EndpointMode::Vip, "*.test"));
    for service in swarm.endpoints.values_mut() {
        service.routes.extend(["a.test/x", "a.test/y", "a.test/z"].map(|name| service.routes[0].closed(name)));
    }
    let node = NodeId::from_random(1);
    let served =
        with_projects(&Arc::new(swarm), &side(EndpointMode::Container, "a.test a.test/x! a.test/y a.test/z/1"), node);

    let local = LocalFacts { node, ingress_device: String::new(), enforces_firewall: false, statuses: [].into() };
    let routes = proxy_config(&served, local).services.into_iter().flat_map(|service| service.routes);
    let routes = BTreeMap::from_iter(routes.map(|route| (route.name(), route.is_closed())));
    let expected = ["*.test", "a.test", "a.test/x", "a.test/y", "a.test/z", "a.test/z/1"];
    assert_eq!(routes, expected.map(|name| (name.to_owned(), name == "a.test/z")).into());
}

#[test]
fn one_warning_of_a_service_hides_no_other() {
    let mut node = Node::default();
    node.assign("a.test a.test/y", "a.test a.test/x! a.test/y!");

    for expected in ["keeps a.test/x closed", "rules for a.test/y", "gets them back"] {
        assert!(node.warnings.contains(expected), "{}", node.warnings);
    }
}

#[test]
fn closure_of_the_swarm_applies_to_a_project_only_if_that_lacks_the_rules() {
    let node = NodeId::from_random(1);
    let now = model::Timestamp::default();

    for (project, knows_rules, is_closed) in [
        ("a.test!", true, false),
        ("a.test!", false, true),
        ("a.test", true, true),
        ("a.test/y!", true, true),
        ("", true, true),
    ] {
        let mut swarm = Assignments::clone(&side(EndpointMode::Vip, "*.test"));
        swarm.endpoints.values_mut().for_each(|it| it.routes.push(it.routes[0].closed("a.test/x")));
        if knows_rules {
            let route = RouteSpec { basic_auth: Some("Container".into()), ..RouteSpec::named("a.test/x") };
            swarm.ended_routes = Arc::new([(route.name(), model::EndedRoute { route, ended_at: now })].into());
        }

        let projects = side(EndpointMode::Container, project);
        let served = with_projects(&Arc::new(swarm), &projects, node);
        let records = ProtectedRoutes::default().updated(&served, &projects, true, now);
        let local = LocalFacts { node, ingress_device: String::new(), enforces_firewall: false, statuses: [].into() };
        let config = records.close(&served, proxy_config(&served, local));

        let closed = config.services.iter().flat_map(|it| &it.routes).filter(|it| it.is_closed());
        assert_eq!(closed.count(), usize::from(is_closed), "{project}, {knows_rules}");
    }
}

impl Node {
    /// Gives the node a deployer's routes, without grants. Returns all its routes, with `-` before a closed one and
    /// `+` before the deployer's.
    fn claim(&mut self, deployer: &str, project: &str) -> String {
        let mut swarm = Assignments::clone(&side(EndpointMode::Vip, deployer));
        for service in swarm.endpoints.values_mut() {
            service.route_state.ungranted_hosts = service.routes.iter().map(|it| it.host.clone()).collect();
            swarm.hosts.extend(service.routes.iter().map(|it| (it.host.clone(), Default::default())));
        }

        let node = NodeId::from_random(1);
        let projects = side(EndpointMode::Container, project);
        let served = with_projects(&Arc::new(swarm), &projects, node);
        let local = LocalFacts { node, ingress_device: String::new(), enforces_firewall: false, statuses: [].into() };
        self.records = self.records.updated(&served, &projects, true, self.now);
        self.warnings = self.records.warnings(&served, &projects, self.now).into_values().collect();
        self.config = self.records.close(&served, proxy_config(&served, local));

        let mut names = Vec::new();
        for service in &self.config.services {
            let owner = if projects.endpoints.contains_key(&service.id) { "" } else { "+" };
            let mark = |route: &RouteSpec| if route.is_closed() { "-" } else { owner };
            names.extend(service.routes.iter().map(|route| format!("{}{}", mark(route), route.name())));
        }
        names.sort();
        names.join(" ")
    }
}

#[test]
fn deployer_without_a_grant_gets_no_request_for_the_host_of_a_project() {
    for (deployer, project, routes) in [
        ("a.test b.test", "a.test!", "+b.test a.test"),
        ("a.test! a.test/x!", "a.test", "a.test"),
        ("a.test", "a.test/x", "a.test/x"),
        ("a.test/x", "*.test", "*.test"),
        ("*.test", "*.test/x a.test/y", "*.test/x a.test/y"),
        ("*.test *.test/y", "a.test/x b.test", "+*.test +*.test/y -a.test a.test/x b.test"),
    ] {
        let mut node = Node::default();
        assert_eq!(node.claim(deployer, project), routes, "{deployer} and {project}");
        assert!(node.warnings.contains("for a Compose project"), "{deployer} and {project}: {}", node.warnings);
        assert!(!node.warnings.contains("also"), "{}", node.warnings);
    }
}

#[test]
fn kept_host_is_not_relayed_and_has_no_key_of_the_deployer() {
    let mut node = Node::default();
    node.claim("a.test/x b.example", "*.test");

    assert!(node.config.hosts.keys().eq(["b.example"]));
    assert!(node.config.relay.hosts.iter().eq(["b.example"]));
    assert!(node.config.relay.project_routes.contains("a.test/x"));
}

#[test]
fn only_the_project_closes_paths_of_a_host_without_a_grant() {
    let mut node = Node::default();
    node.claim("a.test a.test/x!", "");

    assert_eq!(node.claim("", "a.test a.test/y!"), "a.test a.test/y");
    assert_eq!(node.claim("a.test", ""), "+a.test -a.test/y");
}

#[test]
fn deployer_with_a_path_does_not_share_the_host_with_a_project_during_an_outage() {
    for is_down in [false, true] {
        let mut swarm = Assignments::clone(&side(EndpointMode::Vip, "a.test"));
        let admin = swarm.endpoints.values_mut().next().unwrap();
        let routes = vec![RouteSpec::named("a.test/blog")];
        let mut blog = ServiceEndpoint { service: ServiceId::from_random(3), routes, ..admin.clone() };
        blog.route_state.ungranted_hosts.insert("a.test".into());
        admin.backends.retain(|_| !is_down);
        swarm.endpoints.insert(blog.service, blog.clone());

        let served = with_projects(&Arc::new(swarm), &side(EndpointMode::Container, "a.test"), NodeId::from_random(1));
        assert_eq!(super::KeptHosts::of(&served).withholds(&blog, &blog.routes[0]), is_down);
    }
}
