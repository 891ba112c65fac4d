use model::grants::GrantChange;
use model::proxy::AcmeChallenge;
use model::{RouteSpec, RouteTls, SecretData, ServiceSpec, Timestamp};

use super::advice::Answer;
use super::plan::{BATCH_MAX, FailureKind, ORDERS_MAX, UNUSED_MAX, after_failed_removal, after_failure, after_success};
use super::*;
use crate::routes::certificates::x509::{CertificateError, check_replacement, inspect};
use crate::rules::admit::admit;
use crate::state::certificates::{AcmeAccount, AcmeOrder, AcmeSettings, DnsProvider, DnsRecord, DnsZone, Issued};
use crate::state::{ApplyError, codec};
use crate::test_fixture::{STACK, TestCluster, rolling, secret, stack};
use crate::users::deployer::Scope;

const HOST: &str = "shop.example.com";
const WILDCARD: &str = "*.example.com";
const KEY: &str = "hmac-sha256:orca:c2VjcmV0\n";
const DAY: Duration = Duration::from_secs(24 * 3600);

fn web(hosts: impl IntoIterator<Item = String>, tls: &RouteTls) -> model::Stack {
    let routes = hosts.into_iter().map(|host| RouteSpec { host, target: 80, tls: tls.clone(), ..RouteSpec::default() });
    stack([ServiceSpec { name: "shop_web".into(), routes: routes.collect(), ..rolling("web", |_| ()) }])
}

fn cluster(hosts: impl IntoIterator<Item = String>) -> TestCluster {
    let mut world = TestCluster::new(1);
    world.up(web(hosts, &RouteTls::Auto)).unwrap();
    world
}

fn issue(host: &str, now: Timestamp) -> Issued {
    ca::local::issue(&ca::local::new_ca(now).unwrap(), host, now).unwrap()
}

fn acme_record(now: Timestamp) -> HostCertificate {
    let directory = Some(AcmeSettings::default().directory_url().into());
    HostCertificate { issued: Some(Issued { directory, ..issue(HOST, now) }), ..HostCertificate::default() }
}

fn put(host: &str, record: HostCertificate, based_on: u64) -> Command {
    Command::ChangeCertificates(CertificateChange::Put { host: host.into(), record: Some(record.into()), based_on })
}

/// Plans as a leader that has no renewal information.
fn plan(state: &State, active: &BTreeSet<String>, now: Timestamp) -> Plan {
    plan::plan(state, active, &Advice::default(), now)
}

fn window(start: Timestamp) -> Answer {
    Answer::Window { window: start..start.plus(DAY), retry_after: None }
}

#[test]
fn advice_brings_a_renewal_forward_and_never_delays_it() {
    let mut world = cluster([HOST.into()]);
    let now = world.now;
    let record = acme_record(now);
    let issued = record.issued.clone().unwrap();
    world.apply([put(HOST, record, 0)]);
    assert_eq!(plan(&world.state, &BTreeSet::new(), now.plus(DAY)).ask, [HOST]);

    for (start, not_due, due) in [(10, 9, 11), (100, 59, 60)] {
        let mut advice = Advice::default();
        advice.record(HOST, &issued, window(now.plus(DAY * start)), now);
        advice.record(HOST, &issued, Answer::Failed { retry_after: Duration::ZERO }, now);

        let orders = |day| plan::plan(&world.state, &BTreeSet::new(), &advice, now.plus(DAY * day)).order.len();
        assert_eq!([not_due, due].map(orders), [0, 1], "window on day {start}");
    }
}

#[test]
fn requests_for_advice_honor_retry_after_within_bounds_and_back_off() {
    let now = Timestamp(1);
    let issued = issue(HOST, now);
    let after =
        |seconds| Answer::Window { window: now..now.plus(DAY), retry_after: Some(Duration::from_secs(seconds)) };
    let failed = |seconds| Answer::Failed { retry_after: Duration::from_secs(seconds) };

    let mut advice = Advice::default();
    for (answer, minutes) in [
        (after(0), 1),
        (after(600), 10),
        (after(u64::MAX), 24 * 60),
        (failed(0), 1),
        (failed(0), 2),
        (failed(3600), 60),
        (window(now), 6 * 60),
        (failed(0), 1),
        (Answer::NotOffered, 6 * 60),
    ] {
        advice.record(HOST, &issued, answer.clone(), now);
        assert_eq!(advice.ask_at(HOST, &issued).since(now).as_secs(), minutes * 60, "{answer:?}");
    }
}

#[test]
fn server_that_calls_every_certificate_due_causes_no_series_of_orders() {
    let now = Timestamp(1).plus(DAY * 10);
    let mut advice = Advice::default();
    let first = issue(HOST, now);
    advice.record(HOST, &first, window(Timestamp(1)), now);
    assert_eq!(advice.renew_at(HOST, &first), now);

    let second = issue(HOST, now.plus(Duration::from_secs(20)));
    assert_eq!(advice.renew_at(HOST, &second), second.renew_at());
    advice.record(HOST, &second, window(Timestamp(1)), second.issued_at);
    assert_eq!(advice.renew_at(HOST, &second), second.issued_at.plus(DAY / 4));
}

#[test]
fn renewal_is_due_after_two_thirds_or_a_change_of_directory() {
    let mut world = cluster([HOST.into()]);
    let now = world.now;
    let idle = BTreeSet::new();
    world.apply([put(HOST, acme_record(now), 0)]);
    let waiting = Plan { ask: vec![HOST.into()], wake_at: Some(now.plus(DAY * 60)), ..Plan::default() };
    assert_eq!(plan(&world.state, &idle, now.plus(DAY)), waiting);
    assert_eq!(plan(&world.state, &idle, now.plus(DAY * 60)).order, [HOST]);

    let late = put(HOST, acme_record(now), world.state.version);
    let directory = Some("https://other/".into());
    world.apply([Command::ChangeCertificates(CertificateChange::SetAcme { directory, email: None, ca: None })]);
    assert_eq!(plan(&world.state, &idle, now).order, [HOST]);
    assert!(world.state.host_credentials(HOST).certificate.is_some());
    assert!(matches!(world.try_apply([late]), Err(ApplyError::Stale { .. })));
}

/// Deploys the host with a certificate from secrets, and returns that certificate.
fn deploy_own(world: &mut TestCluster) -> Option<KeyedCertificate> {
    let pair = issue(HOST, world.now).pair;
    let secrets = vec![secret("chain", &pair.chain), secret("key", str::from_utf8(pair.key.reveal()).unwrap())];
    let tls = RouteTls::Secrets { certificate: "chain".into(), key: "key".into() };

    world.up(model::Stack { secrets, ..web([HOST.into()], &tls) }).unwrap();
    world.converge();
    Some(world.state.user_certificate("chain", "key").unwrap())
}

/// Deploys the host without secrets, and returns the certificate that then serves it.
fn deploy(world: &mut TestCluster, tls: &RouteTls) -> Option<KeyedCertificate> {
    let mut stack = web([HOST.into()], tls);
    // A site without TLS may not start to redirect before it has a certificate.
    stack.services[0].routes[0].allow_http = *tls != RouteTls::Off;

    world.up(stack).unwrap();
    world.converge();
    world.state.host_credentials(HOST).certificate
}

#[test]
fn own_certificate_serves_until_its_successor_is_issued() {
    let mut world = TestCluster::new(1);
    let own = deploy_own(&mut world);
    assert_eq!(deploy(&mut world, &RouteTls::Local), own);
    assert_eq!(deploy(&mut world, &RouteTls::Auto), own);
    assert_eq!(plan(&world.state, &BTreeSet::new(), world.now).order, [HOST]);

    let failed = after_failure(&world.state.certificates.hosts[HOST], FailureKind::Rejected, "no", world.now);
    world.apply([put(HOST, failed.clone(), u64::MAX)]);
    let mut without_secrets = world.state.clone();
    without_secrets.secrets.clear();
    assert_eq!(without_secrets.host_credentials(HOST).certificate, own);
    assert!(without_secrets.certificate_status(HOST).unwrap().expires_at > world.now);

    let issued = acme_record(world.now).issued.unwrap();
    world.apply([put(HOST, after_success(&failed, issued.clone()), u64::MAX)]);
    assert_eq!(world.state.host_credentials(HOST).certificate.as_ref(), Some(&issued.pair));

    // The second change needs no order.
    deploy_own(&mut world);
    assert_eq!(deploy(&mut world, &RouteTls::Auto), Some(issued.pair));
}

#[test]
fn own_certificate_does_not_outlive_its_https_route() {
    let mut world = TestCluster::new(1);
    deploy_own(&mut world);
    deploy(&mut world, &RouteTls::Auto);

    deploy(&mut world, &RouteTls::Off);

    assert_eq!(deploy(&mut world, &RouteTls::Auto), None);
}

#[test]
fn expired_or_future_certificate_replaces_no_valid_one() {
    let day = |number| Timestamp(1).plus(DAY * number);
    let [expired, valid, future] = [10, 200, 400].map(|number| issue(HOST, day(number)).pair);
    let check = |serving, next| check_replacement(serving, next, HOST, day(201));

    assert_eq!(check(Some(&valid), &expired), Err(CertificateError::NotCurrent));
    assert_eq!(check(Some(&valid), &future), Err(CertificateError::NotCurrent));
    assert_eq!(check(Some(&valid), &valid), Ok(()));
    assert_eq!(check(Some(&expired), &expired), Ok(()));
    assert_eq!(check(None, &expired), Ok(()));
}

#[test]
fn work_is_bounded_and_failing_hosts_go_last() {
    let public = (0..=ORDERS_MAX).map(|n| format!("{n}.example.com"));
    let mut world = cluster(public.chain((0..=BATCH_MAX).map(|n| format!("{n}.localhost"))));
    let failed = after_failure(&HostCertificate::default(), FailureKind::Rejected, "no", world.now);
    world.apply([put("0.example.com", failed, 0)]);
    let due = plan(&world.state, &["1.example.com".into()].into(), world.now.plus(DAY));
    assert_eq!(due.order, Vec::from_iter((2..=ORDERS_MAX).map(|n| format!("{n}.example.com"))));
    assert_eq!(due.issue.len(), BATCH_MAX);
}

#[test]
fn unused_certificates_are_bounded_and_expire() {
    let mut world = cluster([]);
    let record = acme_record(world.now);
    world.apply((0..UNUSED_MAX + 3).map(|n| put(&format!("{n}.example.com"), record.clone(), 0)));
    let deleted = |days| plan(&world.state, &BTreeSet::new(), world.now.plus(DAY * days)).delete.len();
    assert_eq!([89, 90].map(deleted), [3, UNUSED_MAX + 3]);
    assert_eq!(world.state.host_credentials("0.example.com").certificate, None);
}

#[test]
fn failed_challenges_alternate_and_back_off() {
    let mut record = HostCertificate::default();
    let now = Timestamp(1);
    for (attempt, minutes) in [0, 2, 8, 32, 128, 360].into_iter().enumerate() {
        record = after_failure(&record, FailureKind::Validation, &format!("\x1b{attempt}"), now);
        assert_eq!(record.prefers_tls_alpn, attempt % 2 == 0);
        assert_eq!(record.failure.as_ref().unwrap().retry_at.since(now).as_secs(), minutes * 60);
    }
    assert_eq!(record.failure.unwrap().reason, "?5; before that, ?4");
}

#[test]
fn failed_challenges_do_not_count_against_the_next_order() {
    let fail = |record, kind, times| (0..times).fold(record, |it, _| after_failure(&it, kind, "no", Timestamp(1)));
    let outage = FailureKind::Unavailable { retry_after: Duration::ZERO };
    let mut record = fail(HostCertificate::default(), FailureKind::Validation, 9);
    record.order =
        Some(AcmeOrder { account: "a".into(), url: "b".into(), key: SecretData::default(), challenge: None });
    assert_eq!([9, 10].map(|times| fail(record.clone(), outage, times).order.is_some()), [true, false]);
}

#[test]
fn unusable_certificates_have_a_reason() {
    let pair = issue("*.example.com", Timestamp(1)).pair;
    assert!(inspect(&pair, HOST).unwrap().0.starts_with("Orca Local CA"));
    for host in ["example.com", "a.b.example.com"] {
        assert!(matches!(inspect(&pair, host), Err(CertificateError::WrongName { .. })), "{host}");
    }
    let error = |chain: &str, key| inspect(&KeyedCertificate { chain: chain.into(), key }, HOST).unwrap_err();
    assert_eq!(error("garbage", pair.key.clone()), CertificateError::Certificate);
    assert_eq!(error(&pair.chain, SecretData::default()), CertificateError::Key);
    assert_eq!(error(&pair.chain, issue(HOST, Timestamp(1)).pair.key), CertificateError::KeyMismatch);
}

#[test]
fn deployer_gets_local_certificates_only_for_local_names() {
    let mut world = TestCluster::new(1);
    for (host, is_allowed) in [("shop.localhost", true), (HOST, false)] {
        let command = world.apply_command(web([host.into()], &RouteTls::Local), |_| ());
        let result = admit(&world.state, &Scope([STACK.into()].into()), &mut [command], world.now);
        assert_eq!(result.is_ok(), is_allowed, "{result:?}");
    }
}

#[test]
fn commands_and_state_round_trip() {
    let mut world = cluster([HOST.into()]);
    let now = world.now;
    let text = String::from;
    let pair = issue(HOST, now).pair;
    let record = |challenge| HostCertificate {
        order: Some(AcmeOrder {
            account: text("a"),
            url: text("b"),
            key: pair.key.clone(),
            challenge: Some(challenge),
        }),
        retained: Some(pair.clone()),
        dns_records: vec![DnsRecord { zone: text("n"), name: text("o"), value: text("p"), failures: 1, retry_at: now }],
        ..after_failure(&acme_record(now), FailureKind::Validation, "c", now)
    };

    let changes = [
        CertificateChange::SetAcme { directory: Some(text("d")), email: Some(text("")), ca: None },
        CertificateChange::SetAccount(AcmeAccount {
            directory: text("e"),
            url: text("f"),
            email: text("g"),
            key: pair.key.clone(),
        }),
        CertificateChange::CreateLocalCa(pair.clone()),
        CertificateChange::Renew(text(HOST)),
        CertificateChange::Put { host: text("i"), record: None, based_on: u64::MAX },
    ];

    let mut commands = changes.map(Command::ChangeCertificates).to_vec();
    commands.push(set_zone(Some(zone(KEY))));
    commands.push(put("j", record(AcmeChallenge::TlsAlpn(pair.clone())), u64::MAX));
    commands.push(put("k", record(AcmeChallenge::Http { token: text("l"), key_authorization: text("m") }), u64::MAX));
    world.apply(commands);
    assert_eq!(codec::decode_state(&codec::encode_state(&world.state)).unwrap().certificates, world.state.certificates);
}

fn zone(key: &str) -> DnsZone {
    DnsZone {
        provider: DnsProvider::Server("ns.example.com:5353".into()),
        credentials: SecretData::new(key.into()),
        delegate: Some("acme.example.net".into()),
        resolvers: vec!["::1".into()],
        timeout_seconds: 1,
        delay_seconds: 2,
    }
}

fn set_zone(zone: Option<DnsZone>) -> Command {
    Command::ChangeCertificates(CertificateChange::SetZone { name: "example.com".into(), zone: zone.map(Box::new) })
}

#[test]
fn invalid_zones_are_rejected_without_quoting_the_key() {
    assert_eq!(check_zone("example.com", &zone(KEY)), Ok(()));
    for name in ["", "com", "shop.test", WILDCARD, "a;b.com"] {
        assert!(check_zone(name, &zone(KEY)).is_err(), "{name}");
    }
    for key in ["c2VjcmV0", "hmac-md5:orca:c2VjcmV0", "hmac-sha256:orca:", "hmac-sha256:orca:c2VjcmV0!"] {
        assert!(!check_zone("example.com", &zone(key)).unwrap_err().contains("c2VjcmV0"));
    }
}

#[test]
fn wildcard_needs_a_zone_for_as_long_as_it_exists() {
    let mut world = TestCluster::new(1);
    world.apply([set_zone(Some(zone(KEY)))]);
    let error = world.up(web(["*.badexample.com".into()], &RouteTls::Auto)).unwrap_err();
    assert!(error.to_string().contains("DNS challenge"), "{error}");

    world.up(web([WILDCARD.into()], &RouteTls::Auto)).unwrap();
    assert!(world.state.granted_dns_zone(WILDCARD).is_some());
    assert!(matches!(world.try_apply([set_zone(None)]), Err(ApplyError::Invalid { .. })));
}

#[test]
fn deployer_uses_a_zone_only_while_it_has_a_grant() {
    let scope = Scope([STACK.into()].into());
    let reset = || GrantChange { stack: STACK.into(), reset: true, ..GrantChange::default() };
    for host in [HOST, WILDCARD] {
        let mut world = TestCluster::new(1);
        world.apply([set_zone(Some(zone(KEY)))]);
        let mut commands = [world.apply_command(web([host.into()], &RouteTls::Auto), |_| ())];
        let refused = admit(&world.state, &scope, &mut commands.clone(), world.now);
        assert!(format!("{refused:?}").contains("DNS zone"), "{refused:?}");

        let add = vec![format!("route {host}").parse().unwrap()];
        world.apply([Command::ChangeGrants(Box::new(GrantChange { add, ..reset() }))]);
        admit(&world.state, &scope, &mut commands, world.now).unwrap();
        world.apply(commands);
        assert!(world.state.granted_dns_zone(host).is_some());

        world.apply([Command::ChangeGrants(Box::new(reset()))]);
        assert_eq!(world.state.granted_dns_zone(host), None);
    }
}

#[test]
fn dns_records_outlive_their_route_and_do_not_block_orders() {
    let with = |record| HostCertificate { dns_records: vec![record], ..HostCertificate::default() };
    let idle = BTreeSet::new();
    for routed in [vec![], vec![HOST.to_owned()]] {
        let mut world = cluster(routed.clone());
        let now = world.now;
        world.apply([put(HOST, with(DnsRecord::default()), 0)]);
        assert_eq!(plan(&world.state, &[HOST.into()].into(), now), Plan::default());
        assert_eq!(plan(&world.state, &idle, now), Plan { clean: vec![HOST.into()], ..Plan::default() });

        let stuck = after_failed_removal(&DnsRecord::default(), now).unwrap();
        let wake_at = Some(stuck.retry_at);
        world.apply([put(HOST, with(stuck), u64::MAX)]);
        assert_eq!(plan(&world.state, &idle, now), Plan { order: routed, wake_at, ..Plan::default() });
    }
}
