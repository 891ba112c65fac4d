//! Tests what an attached `up` leaves on the screen of a terminal.

use rustix::process::Signal;

use crate::attach::PtySession;
use crate::support::Node;

/// `db` is healthy once the file `healthy` exists. After SIGTERM, it waits for the file `exit`.
const FILE: &str = r#"
name: app
services:
  db:
    image: busybox
    volumes: [".:/app"]
    stop_grace_period: 10m
    healthcheck: {test: ls /app/healthy, interval: 200ms, retries: 10000}
    command:
      - sh
      - -c
      - |
        trap 'until [ -e /app/exit ]; do sleep 0.05; done; echo flush failed; exit 3' TERM
        echo ready
        while :; do sleep 0.05; done
  web:
    image: busybox
    command: sleep 1000
    stop_signal: SIGKILL
    depends_on: {db: {condition: service_healthy}}
    develop: {watch: [{action: sync, path: src, target: /src}]}
"#;

const MENU: &str = "w Enable Watch d Detach";

fn start() -> Node {
    let node = Node::start().with_busybox();
    node.file("compose.yml", FILE);
    node.file("src/file", "");
    node
}

#[test]
fn logs_stay_above_the_progress_of_a_stop() {
    let node = start();
    let up = PtySession::spawn(node.orca_command(&["up"]));
    up.wait_for_screen("Container app-db-1 Waiting");
    node.file("healthy", "");
    up.wait_for_screen("db-1 | ready");
    up.wait_for_screen(MENU);

    up.signal(Signal::INT);
    up.wait_for_screen("Container app-db-1 Stopping");
    node.file("exit", "");
    for text in ["✔ Container app-db-1 Stopped", "exited with code 3", "flush failed", "✔ Network app_default Created"]
    {
        up.wait_for_screen(text);
    }

    let screen = up.screen();
    assert!(!screen.contains("app-db-1 Stopping"), "{screen}");
    assert!(!screen.contains(MENU), "{screen}");
    assert!(up.echoes());
    assert_eq!(up.exit_code(), Some(130));
}

#[test]
fn menu_toggles_watch_detaches_and_restores_the_terminal() {
    let node = start();
    node.file("healthy", "");
    node.file("exit", "");

    let up = PtySession::spawn(node.orca_command(&["up"]));
    up.wait_for_screen(MENU);
    up.send_keys("w");
    up.wait_for_screen("Watch enabled");
    up.wait_for_screen("w Disable Watch");
    up.send_keys("w");
    up.wait_for_screen(MENU);

    up.send_keys("d");
    node.wait_for("detaching restores the terminal", || up.echoes());
    assert_eq!(up.exit_code(), Some(0));
    assert_eq!(node.ok(&["ps", "-q"]).lines().count(), 2);

    let up = PtySession::spawn(node.orca_command(&["up"]));
    up.wait_for_screen(MENU);
    assert!(!up.echoes());
    up.signal(Signal::ALARM);
    node.wait_for("a fatal signal restores the terminal", || up.echoes());
    assert_eq!(up.exit_code(), None);
}
