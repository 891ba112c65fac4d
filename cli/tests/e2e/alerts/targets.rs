//! Tests that an alert and its recovery reach each kind of target, in the format that the target's service documents.

use model::{Timestamp, rfc3339};
use serde_json::Value;

use super::receivers::{Inbox, Message, Security};
use super::words;
use crate::support::Node;
use crate::syslog::write_certificates;

/// What the messages are about. The webhook's body has the exact title.
struct Problem<'a> {
    node: &'a Node,
    title: String,
}

impl Problem<'_> {
    fn headline(&self, state: &str) -> String {
        format!("{state}: {}", self.title)
    }
}

#[test]
fn alert_and_recovery_reach_each_kind_of_target() {
    let node = Node::start().with_busybox();
    node.ok(&words("alert delay 1s"));

    let password = format!("--password-file {}", node.file("password", "hunter2\n").display());
    let webhook = add_http(&node, "webhook", "/hook?team=ops", &format!("--user ann {password}"));
    let slack = add_http(&node, "slack", "/services/T0/B0/token", "");
    let ntfy = add_http(&node, "ntfy", "/orca", &password);
    let alertmanager = add_http(&node, "alertmanager", "", "");
    let heartbeat = add_http(&node, "heartbeat", "/ping/id", "");
    let mail = add_smtp(&node);

    let service = "{image: busybox, command: sleep 1000, stop_grace_period: 0s, \
                   healthcheck: {test: 'false', interval: 200ms, retries: 1}}";
    let file = node.file("compose.yml", &format!("name: app\nservices: {{web: {service}}}"));
    node.ok(&["up", "-d", "-f", file.to_str().unwrap()]);

    let fired = receive(&node, &webhook, |it| it.json()["alerts"][0]["severity"] == "critical");
    let problem = Problem { node: &node, title: fired.json()["alerts"][0]["title"].as_str().unwrap().to_owned() };
    assert!(problem.title.contains("web"), "{}", problem.title);
    check_webhook(&problem, &fired);
    check_slack(&problem, &slack, "CRITICAL");
    check_ntfy(&problem, &ntfy, "CRITICAL", "high");
    check_mail(&problem, &mail, "CRITICAL");
    let labels = check_alertmanager(&problem, &alertmanager);

    node.ok(&["down", "-f", file.to_str().unwrap()]);
    let resolved = receive(&node, &webhook, |it| it.json()["alerts"][0]["status"] == "resolved").json();
    assert_eq!(resolved["alerts"][0]["key"], fired.json()["alerts"][0]["key"]);
    assert!(time(&resolved["alerts"][0]["since"]) <= time(&resolved["alerts"][0]["resolvedAt"]));
    check_slack(&problem, &slack, "RESOLVED");
    check_ntfy(&problem, &ntfy, "RESOLVED", "default");
    check_mail(&problem, &mail, "RESOLVED");

    // Alertmanager identifies an alert by its labels, and resolves it once it has ended.
    let ended = receive(&node, &alertmanager, |it| it.json()[0]["endsAt"] == resolved["alerts"][0]["resolvedAt"]);
    assert_eq!(ended.json()[0]["labels"], labels);

    node.wait_for("the heartbeat repeats", || heartbeat.count() > 2);
    for beat in heartbeat.messages() {
        assert_eq!(beat.request_line, "GET /ping/id HTTP/1.1");
        assert_eq!(beat.body, "");
    }
}

/// Adds a target that is named after its kind.
fn add_http(node: &Node, kind: &str, path: &str, flags: &str) -> Inbox {
    let inbox = Inbox::webhook(&node.netns_path());
    let command = format!("alert target create {kind} --type {kind} http://127.0.0.1:{}{path} {flags}", inbox.port);
    node.ok(&words(command.trim_end()));
    inbox
}

fn add_smtp(node: &Node) -> Inbox {
    write_certificates(&node.files());
    let inbox = Inbox::smtp(&node.netns_path(), &node.files(), Security::None);
    let url = format!("smtp+insecure://127.0.0.1:{}", inbox.port);
    node.ok(&words(&format!("alert target create mail {url} --from orca@example.com --to ops@example.com")));
    inbox
}

/// Waits for the first message that is wanted.
fn receive(node: &Node, inbox: &Inbox, is_wanted: impl Fn(&Message) -> bool) -> Message {
    let find = || inbox.messages().into_iter().find(&is_wanted);
    node.wait_for("the message arrives", || find().is_some());
    find().unwrap()
}

fn time(value: &Value) -> Timestamp {
    rfc3339::parse(value.as_str().unwrap().as_bytes()).unwrap()
}

fn keys(object: &Value) -> Vec<&str> {
    let mut keys = Vec::from_iter(object.as_object().unwrap().keys().map(String::as_str));
    keys.sort_unstable();
    keys
}

/// Compares the fields with the example in the guide.
fn check_webhook(problem: &Problem<'_>, message: &Message) {
    assert_eq!(message.request_line, "POST /hook?team=ops HTTP/1.1");
    assert_eq!(message.headers["content-type"], "application/json");
    assert_eq!(message.headers["authorization"], "Basic YW5uOmh1bnRlcjI=");

    let guide = include_str!("../../../../docs/guides/alerts.md");
    let (_, example) = guide.split_once("```json").unwrap();
    let example: Value = serde_json::from_str(example.split_once("```").unwrap().0).unwrap();
    let body = message.json();
    assert_eq!(keys(&body), keys(&example));
    assert!(body["title"].as_str().unwrap().ends_with(&problem.headline("CRITICAL")), "{body}");

    let alert = &body["alerts"][0];
    assert_eq!(keys(alert), keys(&example["alerts"][0]));
    assert_eq!(alert["status"], "firing");
    assert_eq!(alert["kind"], "service");
    assert_eq!(alert["stack"], "app");
    assert_eq!(alert["resolvedAt"], Value::Null);
}

/// An incoming webhook takes a JSON object whose `text` is the message.
fn check_slack(problem: &Problem<'_>, inbox: &Inbox, state: &str) {
    let has_headline = |it: &Message| it.json()["text"].as_str().unwrap().contains(&problem.headline(state));
    let message = receive(problem.node, inbox, has_headline);

    assert_eq!(message.request_line, "POST /services/T0/B0/token HTTP/1.1");
    assert_eq!(message.headers["content-type"], "application/json");
    assert_eq!(message.json()["mrkdwn"], false);
}

/// A topic takes plain text, with the title and the priority in headers: <https://docs.ntfy.sh/publish/>.
fn check_ntfy(problem: &Problem<'_>, inbox: &Inbox, state: &str, priority: &str) {
    let message = receive(problem.node, inbox, |it| it.headers["x-title"].ends_with(&problem.headline(state)));

    assert_eq!(message.request_line, "POST /orca HTTP/1.1");
    assert_eq!(message.headers["x-priority"], priority);
    assert_eq!(message.headers["authorization"], "Bearer hunter2");
    // ntfy turns a longer body into an attachment.
    assert!((1..=4096).contains(&message.body.len()), "{}", message.body);
}

/// Returns the labels of the firing alert. Format: <https://prometheus.io/docs/alerting/latest/alerts_api>.
fn check_alertmanager(problem: &Problem<'_>, inbox: &Inbox) -> Value {
    let message = receive(problem.node, inbox, |it| it.json()[0]["labels"]["severity"] == "critical");
    assert_eq!(message.request_line, "POST /api/v2/alerts HTTP/1.1");
    assert_eq!(message.headers["content-type"], "application/json");

    let alert = &message.json()[0];
    assert_eq!(keys(alert), ["annotations", "endsAt", "labels", "startsAt"]);
    assert_eq!(keys(&alert["labels"]), ["alertname", "cluster", "key", "node", "service", "severity", "stack"]);
    assert_eq!(alert["labels"]["alertname"], "orca_service");
    assert_eq!(alert["annotations"]["summary"], problem.title);
    assert!(time(&alert["endsAt"]).since(time(&alert["startsAt"])).as_secs() >= 15 * 60, "{alert}");

    let repeats = || inbox.messages().iter().filter(|it| it.json()[0]["labels"] == alert["labels"]).count();
    problem.node.wait_for("the alert is sent again before it expires", || repeats() > 1);
    alert["labels"].clone()
}

/// A mail has an envelope (RFC 5321), and needs a date and a sender in its header (RFC 5322).
fn check_mail(problem: &Problem<'_>, inbox: &Inbox, state: &str) {
    let find = || {
        let unfolded = inbox.text().replace("\n ", " ");
        let is_wanted = |session: &&str| session.contains(&problem.headline(state)) && session.contains("\n.\n");
        unfolded.split("EHLO ").find(is_wanted).map(str::to_owned)
    };
    problem.node.wait_for("the mail arrives", || find().is_some());

    let session = find().unwrap();
    for start in [
        "MAIL FROM:<orca@example.com>",
        "RCPT TO:<ops@example.com>",
        "From: orca@example.com",
        "To: ops@example.com",
        "Subject: [Orca ",
        "Date: ",
        "Message-ID: <",
        "Content-Type: text/plain",
    ] {
        assert!(session.lines().any(|line| line.starts_with(start)), "no {start:?} in {session}");
    }
}
