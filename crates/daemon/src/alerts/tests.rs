use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use manager::nodes::worker_input::alerts::bound;
use model::{
    Alert, AlertFilter, AlertKind, AlertRecord, AlertSilence, AlertTarget, AlertTargetKind, Alerts, Timestamp,
};
use proptest::prelude::*;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};

use super::backlog::Refusals;
use super::message::{CHAT_MAX, Message};
use super::tracker::{Delivery, PER_KIND_MAX, PER_OWNER_MAX, Round, Tracker};
use super::transport;

const STEP: Duration = Duration::from_secs(5);
const HOUR: u64 = 3600;

/// A leader with the default delay of a minute, and one target of each kind in use, named after the kind.
#[derive(Default)]
struct World {
    settings: Alerts,
    tracker: Tracker,
    now: Timestamp,
    is_stalled: bool,
    is_slack_down: bool,
    received: Vec<Delivery>,
}

impl World {
    fn new() -> Self {
        let mut world = Self::default();
        for name in ["webhook", "slack", "alertmanager", "heartbeat"] {
            world.settings.targets.insert(name.into(), AlertTarget::new(name.parse().unwrap(), "http://a"));
        }
        world
    }

    fn step(&mut self, found: &[Alert]) -> Vec<Delivery> {
        self.now = self.now.plus(STEP);
        let round = Round { settings: &self.settings, now: self.now, elapsed: STEP, is_working: !self.is_stalled };
        self.tracker.step(round, found.to_vec())
    }

    fn run(&mut self, seconds: u64, found: &[Alert]) {
        for _ in 0..seconds / STEP.as_secs() {
            for delivery in self.step(found) {
                if self.is_slack_down && delivery.target == "slack" {
                    self.tracker.finish(delivery, Err("refused".into()), self.now);
                } else {
                    self.received.push(delivery.clone());
                    self.tracker.finish(delivery, Ok(Refusals::new()), self.now);
                }
            }
        }
    }

    fn silence(&mut self, seconds: u64, filter: AlertFilter) {
        let until = self.now.plus(Duration::from_secs(seconds));
        self.settings.silences.push(AlertSilence { filter, until, ..AlertSilence::default() });
    }

    fn count(&self, target: &str) -> usize {
        self.received.iter().filter(|it| it.target == target).count()
    }

    fn records(&self, target: &str) -> Vec<&AlertRecord> {
        self.received.iter().filter(|it| it.target == target).flat_map(|it| &it.records).collect()
    }

    fn statuses(&self, target: &str) -> Vec<&'static str> {
        self.records(target).into_iter().map(AlertRecord::status).collect()
    }
}

#[test]
fn manager_that_was_cut_off_does_not_report_a_quorum_that_has_returned() {
    let lost = Alert::new(AlertKind::Quorum, "", "The quorum is lost".into(), String::new());
    let mut world = World { is_slack_down: true, ..World::new() };
    world.run(65, &[lost]);

    world.is_slack_down = false;
    world.run(HOUR, &[]);
    assert_eq!(world.count("slack"), 0);
    assert_eq!(world.statuses("webhook"), ["firing", "resolved"]);
}

fn service(stack: &str, number: usize) -> Alert {
    let name = format!("{stack}_{number}");
    Alert { stack: stack.into(), ..Alert::new(AlertKind::Service, &name, name.clone(), String::new()) }
}

fn web() -> Alert {
    service("shop", 0)
}

#[test]
fn brief_problem_is_not_sent_unless_it_is_a_failed_job_or_release() {
    for (kind, expected) in [(AlertKind::Service, 0), (AlertKind::Job, 2), (AlertKind::Release, 2)] {
        let mut world = World::new();
        world.run(55, &[Alert { kind, ..web() }]);
        world.run(HOUR, &[]);
        assert_eq!(world.count("webhook"), expected, "{kind}");
    }
}

#[test]
fn crash_loop_is_one_alert_although_it_is_mostly_healthy() {
    let mut world = World::new();
    for _ in 0..10 {
        world.run(5, &[web()]);
        world.run(200, &[]);
    }
    assert_eq!(world.statuses("webhook"), ["firing"]);

    world.run(HOUR, &[]);
    assert_eq!(world.statuses("webhook"), ["firing", "resolved"]);
}

#[test]
fn problem_that_keeps_returning_stops_causing_messages() {
    let mut world = World::new();
    for _ in 0..50 {
        world.run(90, &[web()]);
        world.run(90, &[]);
    }
    assert_eq!(world.statuses("webhook"), ["firing", "resolved", "firing"]);
}

#[test]
fn warning_is_sent_again_only_when_it_first_becomes_critical() {
    let mut world = World::new();
    for is_critical in [false, true, false, true] {
        world.run(HOUR, &[Alert { is_critical, text: format!("{:?}", world.now), ..web() }]);
    }
    let severities = Vec::from_iter(world.records("webhook").iter().map(|it| it.alert.severity()));
    assert_eq!(severities, ["warning", "critical"]);
}

#[test]
fn silence_holds_back_only_its_alerts_until_it_ends() {
    let mut world = World::new();
    world.silence(HOUR, AlertFilter { stack: Some("shop".into()), ..AlertFilter::default() });
    world.run(600, &[web(), service("shop", 1), service("blog", 0)]);
    world.run(HOUR, &[web(), service("blog", 0)]);

    let titles = Vec::from_iter(world.records("webhook").iter().map(|it| it.alert.title.clone()));
    assert_eq!(titles, ["blog_0", "shop_0"]);
}

#[test]
fn failing_target_is_recorded_and_learns_what_it_missed() {
    let mut world = World { is_slack_down: true, ..World::new() };
    world.run(120, &[web()]);
    world.run(HOUR, &[]);
    assert_eq!(world.statuses("webhook"), ["firing", "resolved"]);
    assert_eq!(world.tracker.log.failures["slack"].error, "refused");

    world.is_slack_down = false;
    world.run(300, &[]);
    assert_eq!(world.statuses("slack"), ["resolved"]);
    assert!(world.tracker.log.failures.is_empty());
}

#[test]
fn refused_recipient_is_reported_and_catches_up_without_duplicates() {
    let mut world = World::default();
    world.settings.targets.insert("mail".into(), AlertTarget::new(AlertTargetKind::Smtp, "smtp://a"));
    let mut inboxes = BTreeMap::<&str, Vec<String>>::new();
    let mut run = |world: &mut World, found: &[Alert], is_bob_refused: bool| {
        for _ in 0..HOUR / STEP.as_secs() {
            for delivery in world.step(found) {
                let mut reached = vec!["alice", "bob"];
                reached.retain(|name| delivery.recipient.as_deref().is_none_or(|only| only == *name));
                reached.retain(|name| !is_bob_refused || *name != "bob");
                for name in &reached {
                    inboxes.entry(*name).or_default().extend(delivery.records.iter().map(|it| it.alert.title.clone()));
                }

                let refusals = Refusals::from_iter(is_bob_refused.then(|| ("bob".into(), "550".into())));
                let result = if reached.is_empty() { Err("550".into()) } else { Ok(refusals) };
                world.tracker.finish(delivery, result, world.now);
            }
        }
    };

    let both = [web(), service("shop", 1)];
    run(&mut world, &both[..1], true);
    run(&mut world, &both, true);
    assert_eq!(world.tracker.log.failures["mail"].error, "cannot send to bob: 550");
    assert!(world.tracker.log.records.iter().all(|record| record.pending.is_empty()));

    run(&mut world, &both, false);
    assert!(world.tracker.log.failures.is_empty());
    assert_eq!(inboxes["alice"], ["shop_0", "shop_1"]);
    assert_eq!(inboxes["bob"], ["shop_0", "shop_1"]);
}

/// Serves SMTP sessions, refuses `bob`, and reports the recipient of each mail that it accepts.
async fn serve_mail(listener: tokio::net::TcpListener, accepted: std::sync::mpsc::Sender<String>) {
    loop {
        let mut socket = BufReader::new(listener.accept().await.unwrap().0);
        let mut reply = "220 mail\r\n";
        let mut recipient = String::new();
        let mut line = String::new();
        while socket.write_all(reply.as_bytes()).await.is_ok() && socket.read_line(&mut line).await.unwrap_or(0) > 0 {
            reply = match line.trim_end() {
                "RCPT TO:<bob@example.com>" => "550 unknown user\r\n",
                "DATA" => "354 go on\r\n",
                "." => accepted.send(recipient.clone()).map(|()| "250 ok\r\n").unwrap(),
                _ if reply.starts_with("354") || reply.is_empty() => "",
                other => {
                    recipient = other.strip_prefix("RCPT TO:").map_or(recipient, str::to_owned);
                    "250 ok\r\n"
                }
            };
            line.clear();
        }
    }
}

#[tokio::test]
async fn mail_reaches_the_recipients_that_the_server_accepts() {
    let listener = tokio::net::TcpListener::bind(std::net::SocketAddr::from(([127, 0, 0, 1], 0))).await.unwrap();
    let url = format!("smtp+insecure://{}", listener.local_addr().unwrap());
    let (sender, accepted) = std::sync::mpsc::channel();
    tokio::spawn(serve_mail(listener, sender));

    let to = ["alice@example.com", "bob@example.com", "broken", "carol@example.com"].map(String::from).to_vec();
    let target = AlertTarget { from: "orca@example.com".into(), to, ..AlertTarget::new(AlertTargetKind::Smtp, &url) };
    let message = Message { cluster: "c".into(), sender: "n".into(), now: Timestamp(1), records: Vec::new() };
    let send = |only| transport::send(&target, only, &message, Default::default());

    let refusals = send(None).await.unwrap();
    assert_eq!(Vec::from_iter(refusals.keys()), ["bob@example.com", "broken"]);
    assert!(send(Some("bob@example.com")).await.unwrap_err().contains("unknown user"));
    assert_eq!(Vec::from_iter(accepted.try_iter()), ["<alice@example.com>", "<carol@example.com>"]);
}

#[test]
fn port_465_needs_smtps() {
    let check = |url| AlertTarget::new(AlertTargetKind::Smtp, url).check_port();

    assert!(check("smtp://mail:465").unwrap_err().contains("smtps://"));
    assert_eq!(["smtps://mail:465", "smtp://mail:2465"].map(check), [Ok(()), Ok(())]);
}

#[test]
fn recovery_during_a_slow_delivery_is_still_sent() {
    let mut world = World::new();
    let slow = world.step(&[Alert { kind: AlertKind::Job, ..web() }]);
    world.run(120, &[]);
    assert!(world.received.is_empty());

    for delivery in slow {
        world.tracker.finish(delivery, Ok(Refusals::new()), world.now);
    }
    world.run(120, &[]);
    assert_eq!(world.statuses("webhook"), ["resolved"]);
}

#[test]
fn alertmanager_is_refreshed_without_writes_and_heartbeats_need_a_working_leader() {
    let mut world = World::new();
    world.run(120, &[web()]);
    let log = world.tracker.log.clone();
    world.received.clear();

    world.run(600, &[web()]);
    world.is_stalled = true;
    world.run(600, &[web()]);
    assert_eq!(["webhook", "heartbeat", "alertmanager"].map(|name| world.count(name)), [0, 10, 20]);
    assert_eq!(world.tracker.log, log);
}

#[test]
fn flood_is_bounded_and_displaces_no_other_stack() {
    let mut world = World::new();
    let mut found = Vec::from_iter((0..100).map(|number| service("flood", number)));
    found.push(web());
    world.run(180, &found);
    assert_eq!(world.count("webhook"), 2);
    assert_eq!(world.tracker.log.records.len(), PER_OWNER_MAX + 2);
    assert!(world.records("webhook").iter().any(|it| it.alert == web()));

    found.extend((0..100).map(|number| service(&number.to_string(), 0)));
    world.run(120, &found);
    assert_eq!(world.tracker.log.records.len(), PER_KIND_MAX);
}

#[test]
fn slack_text_has_whole_entities_and_commands_that_can_be_pasted() {
    let slack = |text: String| {
        let mut world = World::new();
        world.run(5, &[bound(Alert::new(AlertKind::Job, "a", "a".to_owned(), text))]);
        let records = world.tracker.log.records;
        let message = Message { cluster: "c".into(), sender: "n1".into(), now: world.now, records };
        message.slack()["text"].as_str().unwrap().to_owned()
    };

    let text = slack("ssh root@host1 && <@U1> @all x@here".into());
    assert!(text.contains("ssh root@host1 &amp;&amp; &lt;@\u{200b}U1&gt; @\u{200b}all x@\u{200b}here"), "{text}");

    for padding in 0..5 {
        let text = slack(" ".repeat(padding) + &"&".repeat(CHAT_MAX));
        assert_eq!(text.matches('&').count(), text.matches("&amp;").count());
    }
}

#[test]
fn hostile_text_adds_no_header_and_mentions_nobody() {
    let hostile = "é\r\nBcc: eve@example.com\r\n\r\n<!channel> @everyone [a](http://b) ".repeat(500);
    let mut world = World::new();
    world.run(5, &[bound(Alert::new(AlertKind::Job, "a", hostile.clone(), hostile))]);
    let message =
        Message { cluster: "c".into(), sender: "n1".into(), now: world.now, records: world.tracker.log.records };

    let slack = message.slack();
    let text = slack["text"].as_str().unwrap();
    assert!(text.len() <= CHAT_MAX);
    for active in ["<!", "@everyone", "]("] {
        assert!(!text.contains(active), "{text}");
    }

    let ntfy = AlertTarget::new(AlertTargetKind::Ntfy, "http://a/topic");
    assert!(transport::request(&ntfy, &message).unwrap().headers()["x-title"].to_str().is_ok());

    let smtp = AlertTarget { from: "a@example.com".into(), to: vec!["b@example.com".into()], ..ntfy };
    let headers = transport::mail(&smtp, &message).unwrap().headers().to_string();
    assert!(!headers.contains("\nBcc:"), "{headers}");
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]

    /// Each number is the length of one leader's term, in seconds.
    #[test]
    fn alert_and_recovery_are_sent_once_one_leader_has_seen_them_last(
        failing in prop::collection::vec(5..100u64, 1..6),
        healthy in prop::collection::vec(5..100u64, 1..6)
    ) {
        let mut world = World::new();
        let delay = world.settings.delay.as_secs();
        let mut expected: &[&str] = &[];

        for seconds in failing {
            world.tracker = Tracker::resume(world.tracker.log.clone());
            world.run(seconds, &[web()]);
            // The first step only starts the timer.
            if seconds >= delay + STEP.as_secs() {
                expected = &["firing"];
            }
            prop_assert_eq!(world.statuses("webhook"), expected);
        }

        for seconds in healthy {
            world.tracker = Tracker::resume(world.tracker.log.clone());
            world.run(seconds, &[]);
            if seconds >= delay && !expected.is_empty() {
                expected = &["firing", "resolved"];
            }
            prop_assert_eq!(world.statuses("webhook"), expected);
        }
    }

    #[test]
    fn targets_end_up_with_the_truth_and_get_nothing_twice(
        phases in prop::collection::vec((0..8usize, 5..200u64, 0..6u8), 1..20)
    ) {
        let mut world = World::new();
        let mut found = Vec::new();
        for (problems, seconds, fault) in phases {
            match fault {
                0 | 1 => world.tracker = Tracker::resume(world.tracker.log.clone()),
                2 => world.is_slack_down = !world.is_slack_down,
                3 => world.silence(150, AlertFilter::default()),
                _ => {}
            }
            found = Vec::from_iter((0..3usize).filter(|bit| problems & (1usize << *bit) != 0).map(|it| service("a", it)));
            world.run(seconds, &found);
        }
        world.is_slack_down = false;
        world.run(HOUR, &found);

        for target in ["webhook", "slack"] {
            let mut seen = BTreeSet::new();
            let mut believed = BTreeMap::new();
            for record in world.records(target) {
                prop_assert!(seen.insert((&record.alert.key, record.since, record.status())), "repeated");
                let was_firing = believed.insert(&record.alert.key, record.is_firing()) == Some(true);
                prop_assert!(!was_firing || !record.is_firing(), "fired twice without a recovery");
            }

            believed.retain(|_, is_firing| *is_firing);
            prop_assert_eq!(Vec::from_iter(believed.into_keys()), Vec::from_iter(found.iter().map(|it| &it.key)));
        }
    }
}
