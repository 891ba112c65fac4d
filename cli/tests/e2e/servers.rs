//! From a laptop and three blank servers to a site, as in `docs/guides/servers.md`.

use std::fs;
use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};

use testkit::{Guest, Servers, Wait, busybox, stdout_of};

use crate::support::{cached_rootfs, orca_binary};

const ADD: &str = "node add alice@one alice@two alice@three";

const DOCKERFILE: &str = r#"FROM scratch
ADD busybox.tar /
COPY index.html /www/
CMD ["httpd", "-f", "-h", "/www"]
"#;

const COMPOSE: &str = "services:
  web:
    build: .
    deploy: {replicas: 3}
    x-orca-routes: ['shop.test:80']
";

const NOISY_SHELL: &str = "echo 'printf welcome; echo warning >&2' >/home/alice/.bashrc";
const SUDO_PASSWORD: &str = "echo alice:secret | chpasswd; echo 'alice ALL=(ALL) ALL' >/etc/sudoers.d/alice";
const IS_BLANK: &str = "! find /etc /usr/local /var/lib /run /tmp -name '*orca*' | grep . && ! getent group orca";

fn boot() -> Servers {
    Servers::boot(&cached_rootfs("sshd"))
}

fn on_laptop(servers: &Servers, program: &str, args: &str) -> Command {
    let mut command = Command::new(servers.laptop());
    command.arg(program).args(args.split(' ')).current_dir(servers.home()).stdin(Stdio::null());
    command
}

fn orca(servers: &Servers, args: &str) -> String {
    stdout_of(&mut on_laptop(servers, orca_binary(), args))
}

#[track_caller]
fn assert_fails(servers: &Servers, args: &str, words: &str) {
    let output = on_laptop(servers, orca_binary(), args).output().unwrap();
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(!output.status.success(), "{error}");
    assert!(error.contains(words), "{error}");
}

fn assert_blank(guests: &[Guest]) {
    for guest in guests {
        guest.run(IS_BLANK);
    }
}

fn assert_nodes(servers: &Servers, managers: usize, workers: usize) {
    assert_eq!(orca(servers, "node ls -q --filter role=manager").lines().count(), managers);
    assert_eq!(orca(servers, "node ls -q --filter role=worker").lines().count(), workers);
}

fn block(guest: &Guest, rule: &str) {
    guest.run(&format!(
        "nft 'table inet blocked {{ chain input {{ type filter hook input priority 0; {rule} drop; }}; }}'"
    ));
}

/// Kills `node add` as soon as it reports `step`.
fn interrupt_at(servers: &Servers, step: &str) {
    let mut child = on_laptop(servers, orca_binary(), ADD).stderr(Stdio::piped()).spawn().unwrap();
    let lines = BufReader::new(child.stderr.take().unwrap()).lines().map(Result::unwrap);
    let is_reached = lines.inspect(|line| eprintln!("{line}")).any(|line| line.contains(step));
    child.kill().unwrap();
    child.wait().unwrap();
    assert!(is_reached, "{step}");
}

#[test]
fn two_commands_serve_https_and_the_context_survives_a_manager() {
    let mut servers = boot();
    servers.guests[0].run(NOISY_SHELL);
    servers.guests[1].run("mount -t tmpfs -o noexec tmpfs /tmp");
    let project = servers.home().join("shop");
    fs::create_dir(&project).unwrap();
    busybox(&project);
    for (name, text) in [("Dockerfile", DOCKERFILE), ("compose.yml", COMPOSE), ("index.html", "hello")] {
        fs::write(project.join(name), text).unwrap();
    }

    orca(&servers, ADD);
    for command in ["up -d -f shop/compose.yml", "compose -f shop/compose.yml down -v"] {
        assert_fails(&servers, command, "the current context cluster is a cluster");
    }
    orca(&servers, "stack deploy --build -c shop/compose.yml shop");

    assert_nodes(&servers, 3, 0);
    fs::write(servers.home().join("ca.crt"), orca(&servers, "route ca")).unwrap();
    wait_for_site(&servers);

    // A repeat changes nothing, and gives a second laptop a context.
    let daemons = || servers.guests.each_ref().map(|guest| guest.run("systemctl show -p InvocationID orca"));
    let before = (daemons(), orca(&servers, "node ls -q"));
    orca(&servers, ADD);
    orca(&servers, &format!("--config second {ADD}"));
    assert_eq!((daemons(), orca(&servers, "--config second node ls -q")), before);

    upgrade_survives_a_reboot(&mut servers);
    hung_manager_is_passed_over(&servers);

    servers.guests[0].cut_power();
    Wait::every_millis(200).for_secs(180).until("another manager answers", || {
        on_laptop(&servers, orca_binary(), "stack services shop").output().unwrap().status.success()
    });
    assert_fails(&servers, "volume ls", "10.77.0.1");
}

fn wait_for_site(servers: &Servers) {
    for guest in &servers.guests {
        let request = format!("-fs -m 30 --cacert ca.crt --connect-to ::{}: https://shop.test/", guest.address());
        let page = || on_laptop(servers, "curl", &request).output().unwrap().stdout;
        Wait::every_millis(200).until("the node serves the site", || page() == b"hello");
    }
}

fn upgrade_survives_a_reboot(servers: &mut Servers) {
    fs::write(servers.home().join("next"), [fs::read(orca_binary()).unwrap(), b"next".to_vec()].concat()).unwrap();
    let output = on_laptop(servers, orca_binary(), "swarm upgrade next").output().unwrap();
    let messages = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{messages}");
    assert!(!messages.contains("cannot"), "{messages}");

    servers.guests[2].shut_down();
    servers.guests[2].power_on();
    Wait::every_millis(200).for_secs(180).until("all nodes are up with the new binary", || {
        let plan = on_laptop(servers, orca_binary(), "swarm upgrade --dry-run next").output().unwrap().stdout;
        String::from_utf8_lossy(&plan).matches("skip").count() == 3
    });
    wait_for_site(servers);
}

fn hung_manager_is_passed_over(servers: &Servers) {
    let first = &servers.guests[0];
    first.run("kill -STOP $(systemctl show -P MainPID orca)");
    Wait::every_millis(200).for_secs(180).until("another manager answers", || {
        on_laptop(servers, orca_binary(), "swarm join-token worker").output().unwrap().status.success()
    });

    first.wait_for("! grep -qsa 'dial-stdi[o]' /proc/[0-9]*/cmdline");
    first.run("kill -CONT $(systemctl show -P MainPID orca)");
}

#[test]
fn failed_checks_change_nothing_and_interrupted_runs_continue() {
    let servers = boot();
    let mut foreign = b"\x7fELF\x02\x01".to_vec();
    foreign.resize(64, 0);
    foreign[18] = if cfg!(target_arch = "x86_64") { 183 } else { 62 };
    fs::write(servers.home().join("foreign"), foreign).unwrap();

    assert_fails(&servers, "node add alice@one alice@two:23", "alice@two:23: connection failed");
    assert_fails(&servers, "node add alice@one root@10.77.0.1", "the same machine as alice@one");
    assert_fails(&servers, "node add --binary foreign alice@one", "foreign is built for");
    block(&servers.guests[1], "udp dport 2378");
    assert_fails(&servers, "node add alice@one alice@two", "alice@one cannot reach 10.77.0.2:2378/udp");
    assert_blank(&servers.guests);

    // The blocked port keeps this run from installing anything, however late the signal arrives.
    interrupt_at(&servers, "Checking the host");
    for guest in &servers.guests {
        guest.wait_for(IS_BLANK);
    }

    servers.guests[1].run("nft delete table inet blocked");
    let rejection = "chain rest { reject; }; chain routed { type filter hook forward priority 0; jump rest; }";
    servers.guests[1].run(&format!("nft 'table inet blocked {{ {rejection}; }}'"));
    assert_fails(&servers, "node add alice@one alice@two", "alice@two: firewall check failed");

    servers.guests[1].run("nft delete table inet blocked");
    interrupt_at(&servers, "alice@three Joining");

    // A join that the daemon has received still completes, and holds the port meanwhile.
    Wait::every_millis(200)
        .for_secs(180)
        .until("the repeated command succeeds", || on_laptop(&servers, orca_binary(), ADD).status().unwrap().success());
    assert_nodes(&servers, 3, 0);
}

#[test]
fn later_servers_join_the_cluster_of_the_context() {
    let servers = boot();
    servers.guests[0].run("rm /usr/bin/sudo");
    orca(&servers, "node add root@one");

    block(&servers.guests[2], "tcp dport 2377");
    assert_fails(&servers, "node add alice@three", "root@one cannot reach 10.77.0.3:2377/tcp");
    servers.guests[1].run(SUDO_PASSWORD);
    assert_fails(&servers, "node add alice@two", "alice@two: sudo failed");
    assert_blank(&servers.guests[1..]);

    let passwords = servers.home().join("passwords");
    fs::write(&passwords, "wrong\nsecret\n").unwrap();
    let mut add = on_laptop(&servers, orca_binary(), "node add alice@two");
    let output = add.stdin(fs::File::open(passwords).unwrap()).output().unwrap();
    let messages = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{messages}");
    assert!(messages.contains("The password for sudo on alice@two is wrong"), "{messages}");
    assert_nodes(&servers, 1, 1);

    orca(&servers, "node retire --yes guest1");
    assert_nodes(&servers, 1, 0);
    orca(&servers, "ps");
    orca(&servers, "node add root@one");

    orca(&servers, "node add --cluster staging alice@three");
    assert_nodes(&servers, 1, 0);
    assert_fails(&servers, "node add root@one", "it is in another cluster");
}
