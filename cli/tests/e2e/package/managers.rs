//! Tests that three managers under load survive rolling reboots and a common power cut.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{self, Receiver};
use std::thread::JoinHandle;
use std::time::Duration;

use testkit::{Guest, Switch, Wait};

use super::guest::{guests_with_orca, page};
use crate::load::LoadGenerator;
use crate::support::cached_rootfs;

const WAIT: Wait = Wait::every_millis(200).for_secs(240);
const WEB_PORT: u16 = 8080;

/// Deploys a web service, and the PostgreSQL service of the chaos test.
const DEPLOY: &str = r#"
cat >shop.yml <<'END'
services:
  postgres:
    extends: {file: stack.yml, service: postgres}
  web:
    image: busybox
    command: sh -c 'printf ok >/tmp/index.html; exec httpd -f -h /tmp'
    stop_signal: SIGKILL
    ports: ["8080:80"]
    healthcheck: {test: nc 127.0.0.1 80 </dev/null, start_period: 120s, start_interval: 200ms}
    deploy: {replicas: 3}
volumes:
  postgres:
END
orca stack deploy --resolve-image never -c shop.yml shop
"#;

const CONVERGED: &str = "
    test $(orca node ls --format '{{.Status}} {{.ManagerStatus}}' | grep -cE '^Ready (Leader|Reachable)') = 3
    test $(orca service ls --format '{{.Replicas}}' | grep -cxE '1/1|3/3') = 2
";

/// Runs a statement through the published port of `address`, and returns its rows if it was acknowledged.
fn sql(switch: &Switch, address: &str, statement: &str) -> Option<String> {
    let mut psql = switch.command("timeout");
    psql.args(["20", "/usr/lib/postgresql/15/bin/psql", "-XAt", "-U", "postgres", "-h", address, "-c", statement]);
    let output = psql.env("PGCONNECT_TIMEOUT", "2").output().unwrap();
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).into_owned())
}

/// A client that inserts rows through each node in turn, until it is dropped.
struct Writer {
    acknowledged: BTreeSet<usize>,
    new_rows: Receiver<usize>,
    stop_flag: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

impl Writer {
    fn start(switch: Arc<Switch>, addresses: Vec<String>) -> Self {
        let (sender, new_rows) = mpsc::channel();
        let stop_flag = Arc::new(AtomicBool::new(false));
        let stop = stop_flag.clone();

        let thread = std::thread::spawn(move || {
            for (id, address) in addresses.iter().cycle().enumerate().take_while(|_| !stop.load(Ordering::Relaxed)) {
                match sql(&switch, address, &format!("INSERT INTO orders VALUES ({id})")) {
                    Some(_) => sender.send(id).unwrap(),
                    None => std::thread::sleep(Duration::from_millis(100)),
                }
            }
        });
        Self { acknowledged: BTreeSet::new(), new_rows, stop_flag, thread: Some(thread) }
    }

    /// Records the acknowledgements so far, and returns right after 20 more.
    fn wait_for_new_rows(&mut self) {
        self.acknowledged.extend(self.new_rows.try_iter());
        for _ in 0..20 {
            let id = self.new_rows.recv_timeout(Duration::from_secs(240)).expect("the database accepts no writes");
            self.acknowledged.insert(id);
        }
    }

    /// Forgets the acknowledgements since the last wait, which may have come after the disk failed.
    fn ignore_new_rows(&self) {
        while self.new_rows.try_recv().is_ok() {}
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        self.stop_flag.store(true, Ordering::Relaxed);
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}

struct Shop {
    guests: [Guest; 3],
    switch: Arc<Switch>,
}

impl Shop {
    fn deploy() -> Self {
        let (switch, guests) = guests_with_orca::<3>();
        for guest in &guests {
            guest.upload(&cached_rootfs("postgres"));
            guest.run("orca import postgres.tar postgres");
        }

        let [first, others @ ..] = &guests;
        first.run(&format!("orca swarm init --advertise-addr {}", first.address()));
        let token = first.run("orca swarm join-token -q manager");
        for guest in others {
            guest.run(&format!("orca swarm join --token {} {}", token.trim(), first.address()));
        }

        first.upload(&Path::new(env!("CARGO_MANIFEST_DIR")).join("../chaos-tests/orca_chaos/stack.yml"));
        first.run(DEPLOY);

        let shop = Self { guests, switch };
        shop.wait_until_serving();
        shop.query("CREATE TABLE IF NOT EXISTS orders (id bigint PRIMARY KEY)");
        shop
    }

    fn wait_until_serving(&self) {
        for guest in &self.guests {
            guest.wait_for(CONVERGED);
            WAIT.until(&format!("{} serves the page", guest.address()), || page(&self.switch, guest, WEB_PORT) == "ok");
        }
    }

    fn query(&self, statement: &str) -> String {
        let mut rows = None;
        WAIT.until(&format!("`{statement}` succeeds"), || {
            rows = sql(&self.switch, &self.guests[0].address(), statement);
            rows.is_some()
        });
        rows.unwrap()
    }

    /// Starts web clients for all guests but the one at index `except`.
    fn start_load(&self, except: usize) -> LoadGenerator {
        let others = self.guests.iter().enumerate().filter(|(index, _)| *index != except);
        let targets = others.map(|(_, guest)| SocketAddr::new(guest.address().parse().unwrap(), WEB_PORT));
        LoadGenerator::start(self.switch.network(), targets.collect())
    }

    fn on_all_together(&mut self, action: fn(&mut Guest)) {
        std::thread::scope(|scope| {
            for guest in &mut self.guests {
                scope.spawn(move || action(guest));
            }
        });
    }

    fn check_rows(&self, phase: &str, acknowledged: &BTreeSet<usize>) {
        let stored: BTreeSet<usize> =
            self.query("SELECT id FROM orders").lines().map(|id| id.parse().unwrap()).collect();
        let lost: Vec<_> = acknowledged.difference(&stored).collect();
        assert!(lost.is_empty(), "{phase}: acknowledged rows were lost: {lost:?}");
        eprintln!("{phase}: all {} rows that were acknowledged so far exist", acknowledged.len());
    }
}

#[test]
fn reboots_lose_no_request_and_a_common_power_cut_loses_no_row() {
    let mut shop = Shop::deploy();
    let mut writer = Writer::start(shop.switch.clone(), shop.guests.iter().map(Guest::address).collect());
    writer.wait_for_new_rows();

    for index in 0..3 {
        let phase = format!("reboot of guest{}", index + 1);
        let load = shop.start_load(index);
        shop.guests[index].shut_down();
        shop.guests[index].power_on();
        shop.wait_until_serving();
        writer.wait_for_new_rows();
        shop.check_rows(&phase, &writer.acknowledged);

        let stats = load.finish();
        assert!(stats.lost.is_empty(), "{phase}: requests were lost: {:?}", stats.lost);
        assert!(stats.succeeded >= 100, "{phase}: only {} requests were sent", stats.succeeded);
    }

    writer.wait_for_new_rows();
    shop.on_all_together(Guest::cut_power);
    writer.ignore_new_rows();

    shop.on_all_together(Guest::power_on);
    shop.wait_until_serving();
    writer.wait_for_new_rows();
    shop.check_rows("power cut", &writer.acknowledged);
}
