//! Tests for cgroup v2 and AppArmor.
//!
//! The test machine may lack cgroup v2 and AppArmor, so `orca` runs in User-Mode Linux (Debian's `user-mode-linux`).
//! That is a kernel that runs as a process, with the host's file system mounted read-only.

use crate::kernel;

#[test]
fn containers_work_on_cgroup_v2() {
    let scripts = [("init.sh", include_str!("cgroup_v2/init.sh"))];
    let dir = kernel::guest_files("uml", &scripts);
    let guest = kernel::run_in_uml(dir.path());
    let all_output = guest.to_string();
    let section = |name: &str| guest.section(name);
    let lines = |name: &str| guest.lines(name);
    let assert_has = |name: &str, text: &str| guest.assert_contains(name, &[text]);

    assert_eq!(lines("controllers"), ["cpu io memory pids"], "{all_output}");
    // The container sees its own cgroup as the root. On v2, the swap limit excludes memory. 512 of 1024 CPU shares map
    // to a weight of 59.
    let memory = (64 << 20).to_string();
    let low = (32 << 20).to_string();
    let swap = (64 << 20).to_string();
    assert_eq!(lines("limits"), ["0::/", &memory, &low, &swap, "50000 100000", "59", "33"], "{all_output}");
    assert_eq!(lines("limits-run"), [memory.as_str(), &low, "0", "20000 100000", "174", "33"], "{all_output}");
    assert_eq!(lines("limits-lifted"), ["max", "0", "max", "max 100000", "100", "max"], "{all_output}");
    assert_eq!(lines("limits-updated"), lines("limits-run"), "{all_output}");
    assert_has("limits-warning", "cpuset has no effect");

    assert_has("cgroup-is-read-only", "refused");
    assert_has("cgroup-is-read-only", "alone");
    assert_has("cgroup-is-read-only", "divided");
    assert_eq!(lines("cgroup-divided"), ["0::/own"], "{all_output}");

    for expected in ["null-writable", "1\n", "node-made", "kmsg-denied", "disk-denied"] {
        assert_has("devices", expected);
    }
    assert_has("devices", "Operation not permitted");
    assert_has("devices-granted", "DISK\n");
    assert_has("devices-granted", "read-only-disk");
    assert_eq!(lines("devices-privileged"), ["DISK"], "{all_output}");
    assert_has("devices-exec", "kmsg-denied");

    assert_eq!(lines("frozen"), ["frozen 1", "frozen 0"], "{all_output}");
    let stats: serde_json::Value =
        serde_json::from_str(section("stats").trim()).unwrap_or_else(|error| panic!("{error}: {all_output}"));
    assert_eq!(stats["PIDs"], "1", "{all_output}");
    assert!(
        stats["MemUsage"].as_str().is_some_and(|usage| !usage.starts_with("0B") && usage.contains(" / ")),
        "{all_output}"
    );
    assert_eq!(lines("removed"), ["nothing-more"], "{all_output}");
    assert_has("out-of-memory", "code 137");
    assert!(section("pids").trim().parse::<u32>().unwrap() > 0, "{all_output}");
    for reason in ["cpuset", "oom_kill_disable", "memory_swappiness", "blkio weight"] {
        assert_has("unavailable", &format!("{reason} has no effect"));
    }
    assert_has("unavailable", "invalid cpu_rt");
    assert_eq!(section("unavailable").matches("code 0").count(), 4, "{all_output}");
    assert_eq!(lines("io"), ["98:0 rbps=1048576 wbps=max riops=max wiops=40"], "{all_output}");

    assert!(lines("apparmor-default").contains(&"docker-default (enforce)"), "{all_output}");
    assert_eq!(lines("apparmor-default").last(), Some(&"no-mount"), "{all_output}");
    assert_eq!(section("apparmor").matches("orca-test (enforce)").count(), 2, "{all_output}");
    for expected in
        ["can't open '/etc/passwd'", "unconfined", "apparmor profile", "absent", "apparmor_parser", "code 125"]
    {
        assert_has("apparmor", expected);
    }
    for expected in [&memory, "33", "kmsg-denied", "code 7", "code 127", "sleep"] {
        assert_has("crun", expected);
    }
    assert_eq!(section("crun").matches("code 127").count(), 2, "{all_output}");
    assert_eq!(lines("crun").last(), Some(&"nothing-more"), "{all_output}");
}
