use proptest::prelude::*;

use super::*;

fn id(n: u8) -> ContainerId {
    ContainerId::from_random([n; 32])
}

fn network(n: u8) -> NetworkId {
    NetworkId::from_random(n.into())
}

fn ip(text: &str) -> IpAddr {
    text.parse().unwrap()
}

/// Returns tables in which container 1 is on `front` and `back`, container 2 only on `front`, and container 3 only on
/// the internal `back`.
fn tables() -> Tables {
    let mut front = Zone::new("app_front", "10.1.0.0/24".parse().unwrap(), None);
    front.add("web", ip("10.1.0.2"));
    for task in ["10.1.0.5", "10.1.0.6", "10.1.0.7"] {
        front.add_task("web", ip(task));
    }
    front.set_reverse(ip("10.1.0.5"), "web-1.app_front");
    let mut back = Zone::new("app_back", "10.2.0.0/24".parse().unwrap(), "fd00:2::/64".parse().ok());
    back.add("web", ip("fd00:2::9"));
    back.set_reverse(ip("fd00:2::9"), "web.app_back");
    back.add("db", ip("10.2.0.5"));
    back.add("web", ip("10.2.0.9"));
    let asker = |networks: &[u8], forward| Asker {
        netns: PathBuf::new(),
        networks: networks.iter().map(|&n| network(n)).collect(),
        forward,
        servers: Vec::new(),
        links: BTreeMap::new(),
    };
    Tables {
        zones: [(network(1), front), (network(2), back)].into(),
        askers: [(id(1), asker(&[1, 2], true)), (id(2), asker(&[1], true)), (id(3), asker(&[2], false))].into(),
    }
}

fn ask(asker: u8, name: &str, kind: Kind) -> Outcome {
    lookup(&tables(), id(asker), name, kind, 0)
}

fn address(text: &str) -> Outcome {
    Outcome::Addresses(vec![ip(text)])
}

#[test]
fn what_has_come_to_tables_makes_the_new_ones_of_the_old() {
    let before = tables();
    let mut after = tables();
    let asker = after.askers[&id(1)].clone();
    after.askers.insert(id(4), asker);
    let front = after.zones.get_mut(&network(1)).unwrap();
    front.add("late", ip("10.1.0.8"));
    // An existing name gains an address.
    front.add("web", ip("10.1.0.3"));
    after.zones.insert(network(3), Zone::new("app_late", "10.3.0.0/24".parse().unwrap(), None));
    let more = after.beyond(&before).unwrap();
    assert_eq!((more.askers.len(), more.zones[&network(1)].names.len()), (1, 2), "{more:?}");
    let mut made = before.clone();
    made.extend(more);
    assert_eq!(made, after);
    // A removal cannot be expressed incrementally and needs the full tables.
    assert_eq!(before.beyond(&after), None);
    for change in [
        (|tables| drop(tables.askers.remove(&id(4)))) as fn(&mut Tables),
        |tables| drop(tables.zones.remove(&network(3))),
        |tables| drop(tables.zones.get_mut(&network(1)).unwrap().names.remove("late")),
        |tables| tables.zones.get_mut(&network(2)).unwrap().network = "other".into(),
    ] {
        let mut less = after.clone();
        change(&mut less);
        assert_eq!(less.beyond(&after), None);
    }
}

#[test]
fn the_asker_decides_what_a_name_means() {
    assert_eq!(ask(1, "web", Kind::A), address("10.1.0.2"));
    assert_eq!(ask(3, "web", Kind::A), address("10.2.0.9"));
    assert_eq!(ask(3, "web", Kind::Aaaa), address("fd00:2::9"));
    assert_eq!(ask(1, "web", Kind::Aaaa), address("fd00:2::9"), "the first network with an AAAA record must win");
    assert_eq!(ask(1, "db", Kind::A), address("10.2.0.5"));
    assert_eq!(ask(2, "db", Kind::A), Outcome::Forward);
    assert_eq!(ask(9, "web", Kind::A), Outcome::Refused);
}

#[test]
fn a_link_is_the_askers_own_name_for_another() {
    let mut tables = tables();
    let links = [("database".to_owned(), "DB".to_owned()), ("gone".to_owned(), "nobody".to_owned())];
    tables.askers.get_mut(&id(1)).unwrap().links = links.into();
    let ask = |asker, name| lookup(&tables, id(asker), name, Kind::A, 0);
    assert_eq!(ask(1, "Database"), address("10.2.0.5"));
    assert_eq!(ask(3, "database"), Outcome::NxDomain, "other containers must not see the link");
    assert_eq!(ask(1, "gone"), Outcome::Forward);
}

#[test]
fn names_have_no_case_and_may_be_qualified() {
    assert_eq!(ask(1, "WeB.", Kind::A), address("10.1.0.2"));
    assert_eq!(ask(1, "web.APP_back", Kind::A), address("10.2.0.9"));
    assert_eq!(ask(2, "web.app_back", Kind::A), Outcome::Forward);
}

#[test]
fn a_known_name_never_leaves_for_another_type() {
    for kind in [Kind::Aaaa, Kind::Other, Kind::Ptr] {
        assert_eq!(ask(2, "web", kind), Outcome::Addresses(vec![]), "{kind:?}");
    }
}

#[test]
fn internal_containers_are_not_forwarded() {
    assert_eq!(ask(3, "example.com", Kind::A), Outcome::NxDomain);
    assert_eq!(ask(1, "example.com", Kind::A), Outcome::Forward);
    assert_eq!(ask(1, "unknown", Kind::A), Outcome::Forward);
    assert_eq!(ask(1, "tasks.unknown", Kind::A), Outcome::NxDomain);
    assert_eq!(ask(1, "tasks.unknown.app_front", Kind::A), Outcome::NxDomain);
    assert_eq!(ask(1, "tasks.example.com", Kind::A), Outcome::Forward);
}

#[test]
fn reverse_names_stay_inside_the_subnet() {
    assert_eq!(ask(1, "5.0.1.10.in-addr.arpa", Kind::Ptr), Outcome::Name("web-1.app_front".into()));
    assert_eq!(ask(1, "99.0.1.10.in-addr.arpa.", Kind::Ptr), Outcome::NxDomain);
    assert_eq!(ask(1, "8.8.8.8.in-addr.arpa", Kind::Ptr), Outcome::Forward);
    assert_eq!(ask(3, "5.0.1.10.in-addr.arpa", Kind::Ptr), Outcome::NxDomain);
    let six = |last: char| format!("{last}.{}2.0.0.0.0.0.d.f.ip6.arpa", "0.".repeat(23));
    assert_eq!(ask(1, &six('9'), Kind::Ptr), Outcome::Name("web.app_back".into()));
    assert_eq!(ask(1, &six('8'), Kind::Ptr), Outcome::NxDomain);
    assert_eq!(ask(2, &six('9'), Kind::Ptr), Outcome::Forward);
    assert_eq!(ask(1, "9.ip6.arpa", Kind::Ptr), Outcome::Forward);
}

#[test]
fn a_port_is_found_at_whoever_a_name_means() {
    let mut tables = tables();
    let front = tables.zones.get_mut(&network(1)).unwrap();
    front.set_reverse(ip("10.1.0.2"), "web.app_front");
    front.set_reverse(ip("10.1.0.6"), "web-2.app_front");
    front.add_port("web", "http", Protocol::Tcp, 8080);
    let ask = |asker, name, kind| lookup(&tables, id(asker), name, kind, 0);
    let places = |found: &[(&str, &str)], port| {
        let place = |(name, address): &(&str, &str)| Place { name: (*name).into(), port, addresses: vec![ip(address)] };
        Outcome::Places(found.iter().map(place).collect())
    };
    let itself = places(&[("web.app_front", "10.1.0.2")], 8080);
    for name in ["_http._tcp.web", "_HTTP._tcp.web.app_front.", "_8080._tcp.web"] {
        assert_eq!(ask(1, name, Kind::Srv), itself, "{name}");
    }
    let tasks = places(&[("web-1.app_front", "10.1.0.5"), ("web-2.app_front", "10.1.0.6")], 8080);
    assert_eq!(ask(1, "_http._tcp.tasks.web", Kind::Srv), tasks);
    assert_eq!(ask(1, "_53._udp.web", Kind::Srv), places(&[("web.app_front", "10.1.0.2")], 53));
    for name in ["_http._udp.web", "_80._any.web", "_ftp._tcp.web"] {
        assert_eq!(ask(1, name, Kind::Srv), Outcome::NxDomain, "{name}");
    }
    assert_eq!(ask(1, "_http._tcp.web", Kind::A), Outcome::Addresses(vec![]));
    assert_eq!(ask(1, "_ldap._tcp.example.com", Kind::Srv), Outcome::Forward);
    assert_eq!(ask(3, "_http._tcp.nobody", Kind::Srv), Outcome::NxDomain);
}

#[test]
fn answers_rotate() {
    let tables = tables();
    let first = |rotation| match lookup(&tables, id(1), "tasks.web", Kind::A, rotation) {
        Outcome::Addresses(list) => list[0],
        other => panic!("{other:?}"),
    };
    assert_eq!(
        [first(0), first(1), first(2), first(3)].map(|a| match a {
            IpAddr::V4(a) => a.octets()[3],
            IpAddr::V6(_) => 0,
        }),
        [5, 6, 7, 5]
    );
}

proptest! {
    #[test]
    fn no_name_panics(name: String, rotation: usize) {
        for kind in [Kind::A, Kind::Ptr] {
            let outcome = lookup(&tables(), id(3), &name, kind, rotation);
            prop_assert!(outcome != Outcome::Forward);
        }
    }
}
