//! Tests that containers, netd and the proxy run in their own systemd scopes.

use testkit::Guest;

use super::guest::guest_with_orca;

/// Starts a container that resolves its name a second after its stop signal, and a service that needs the proxy.
const START: &str = r#"
    orca network create net
    orca run -d --name app --network net --restart on-failure --stop-signal USR1 --stop-timeout 60 --pids-limit 50 \
        --cgroup-parent apps.slice -v /root:/out -v /dev/shm:/ready busybox sh -c "
        trap 'sleep 1; ping -c 1 app && echo USR1 >>/out/signals; exit 0' USR1
        trap 'echo TERM >>/out/signals; exit 0' TERM
        touch /ready/app; while :; do sleep 1000 & wait; done"
    orca service create --detach --name web --route web.localhost:80 --stop-grace-period 1s busybox httpd -f
"#;

#[test]
fn processes_run_in_scopes() {
    let mut guest = guest_with_orca();
    assert_eq!(guest.run("orca info --format '{{.CgroupDriver}}'"), "systemd\n");
    slice_limits_apply(&guest);

    guest.run(START);
    guest.wait_for("test -e /dev/shm/app");
    guest.wait_for("orca service ls --format '{{.Replicas}}' | grep -x 1/1");
    for helper in ["netd", "proxy"] {
        guest.wait_for(&format!("grep -qs 'orca-{helper}-.*scope/{helper}' /proc/[0-9]*/cgroup"));
    }

    containers_survive_reloads_and_restarts(&guest);
    unit_with_foreground_run_survives_daemon_crash(&guest);
    shutdown_without_daemon_is_orderly(&mut guest);

    // The container exits with 0 when its slice stops, which is not completion.
    guest.run("rm /dev/shm/app; systemctl stop orca apps.slice; systemctl start orca");
    guest.wait_for("test -e /dev/shm/app");
}

fn slice_limits_apply(guest: &Guest) {
    guest.run("systemctl start small.slice; systemctl set-property small.slice TasksMax=10");
    let forks = "sh -c 'echo begun; for i in $(seq 30); do sleep 1000 & done; echo unlimited'";
    assert_eq!(guest.run(&format!("orca run --rm busybox {forks}")), "begun\nunlimited\n");
    assert_eq!(guest.run(&format!("orca run --rm --cgroup-parent small-a.slice busybox {forks} || true")), "begun\n");

    guest.wait_for("! find /sys/fs/cgroup -path '*/small.slice/*.scope' -o -path '*/orca.slice/*.scope' | grep .");
}

fn containers_survive_reloads_and_restarts(guest: &Guest) {
    guest.run("orca daemon --cgroup-parent all.slice install; systemctl restart orca; journalctl --sync");
    let journal = guest.run("journalctl --unit orca");
    assert!(journal.contains("Stopped"), "{journal}");
    assert!(!journal.contains("left-over process"), "{journal}");

    // A running container keeps its cgroup, and a new one gets the new parent.
    guest.run("orca top $(orca ps -q --filter name=web) | grep httpd");
    guest.run("orca run --rm --cgroupns host busybox grep /all.slice/ /proc/self/cgroup");

    guest.run("orca update --pids-limit 40 app; systemctl daemon-reload; systemctl daemon-reexec");
    let limit = "orca exec app sh -c 'cat /sys/fs/cgroup/pids.max || cat /sys/fs/cgroup/pids/pids.max'";
    assert_eq!(guest.run(limit), "40\n");
    let denied = guest.run("orca exec app sh -c 'mknod /dev/loop b 7 0 && head -c 1 /dev/loop' 2>&1 || true");
    assert!(denied.contains("Operation not permitted"), "{denied}");
}

/// systemd restarts the unit together with the daemon, so the first container must free its name.
fn unit_with_foreground_run_survives_daemon_crash(guest: &Guest) {
    guest.run(
        r#"systemd-run --unit foreground -p Requires=orca.service -p After=orca.service -p Restart=always \
        orca run --rm --name foreground busybox sh -c 'trap exit TERM; echo up; sleep 1000 & wait'"#,
    );
    let wait_for_run = |count: u32| {
        guest.wait_for(&format!("test $(journalctl --unit foreground --output cat | grep -cx up) = {count}"));
    };

    wait_for_run(1);
    guest.run("kill -KILL $(systemctl show --value --property MainPID orca)");
    wait_for_run(2);
    guest.run("systemctl stop foreground");
}

fn shutdown_without_daemon_is_orderly(guest: &mut Guest) {
    guest.run("orca pause app; systemctl stop orca");
    guest.shut_down();

    guest.power_on();
    assert_eq!(guest.run("cat signals"), "USR1\n");
    guest.wait_for("test -e /dev/shm/app");
}
