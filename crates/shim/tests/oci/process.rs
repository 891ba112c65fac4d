//! The container process: user, resource limits and privileges.

use serde_json::{Value, json};

use super::{assert_conforms, row, set};

#[test]
fn process_settings_match_crun() {
    assert_conforms(vec![
        row("process.cwd", set("/process/cwd", json!("/tmp")), "pwd", "/tmp\n"),
        row("process.args, exit code", |_| {}, "exit 7", "=7"),
        row("a fatal signal gives exit code 128 + n", |_| {}, "{ sh -c 'kill -9 $$'; } 2>/dev/null; echo $?", "137\n"),
        row(
            "process.env is the entire environment",
            |config| {
                config["process"]["env"] = json!(["PATH=/bin", "HOME=/h", "A=b c"]);
            },
            "busybox tr '\\0' '\\n' < /proc/1/environ | busybox sort",
            "A=b c\nHOME=/h\nPATH=/bin\n",
        ),
        row(
            "process.user",
            set("/process/user", json!({"uid": 33, "gid": 34, "additionalGids": [44, 55]})),
            "id -u; id -g; id -G",
            "33\n34\n34 44 55\n",
        ),
        row("process.user.umask", set("/process/user", json!({"uid": 0, "gid": 0, "umask": 0o27})), "umask", "0027\n"),
        row(
            "process.rlimits",
            set("/process/rlimits", json!([{"type": "RLIMIT_NOFILE", "soft": 77, "hard": 88}])),
            "ulimit -n; ulimit -Hn",
            "77\n88\n",
        ),
        row(
            "process.noNewPrivileges",
            set("/process/noNewPrivileges", json!(true)),
            "grep NoNewPrivs /proc/self/status",
            "NoNewPrivs:\t1\n",
        ),
        row(
            "process.noNewPrivileges: false",
            set("/process/noNewPrivileges", json!(false)),
            "grep NoNewPrivs /proc/self/status",
            "NoNewPrivs:\t0\n",
        ),
        row("process.oomScoreAdj", set("/process/oomScoreAdj", json!(77)), "cat /proc/self/oom_score_adj", "77\n"),
        row("the process is a session leader", |_| {}, "read a b c d e sid rest < /proc/self/stat; echo $sid", "1\n"),
        row("no signal is blocked", |_| {}, "grep SigBlk /proc/1/status", "SigBlk:\t0000000000000000\n"),
        row(
            "no descriptor leaks",
            |config| config["process"]["args"] = json!(["ls", "/proc/self/fd"]),
            "",
            "0\n1\n2\n3\n",
        ),
    ]);
}

#[test]
fn capabilities_and_seccomp_match_crun() {
    let caps = |sets: Value| {
        move |config: &mut Value| {
            config["process"]["capabilities"] = sets.clone();
        }
    };

    let chown = json!(["CAP_CHOWN"]);
    let sets = "grep Cap /proc/self/status";
    let expected = |inherited: u8, permitted: u8, effective: u8, bounding: u8, ambient: u8| {
        format!(
            "CapInh:\t{inherited:016x}\nCapPrm:\t{permitted:016x}\nCapEff:\t{effective:016x}\nCapBnd:\t{bounding:016x}\nCapAmb:\t{ambient:016x}\n"
        )
    };

    let user = |config: &mut Value| config["process"]["user"] = json!({"uid": 33, "gid": 34});
    let both = {
        let change = caps(
            json!({"bounding": chown, "permitted": chown, "effective": chown, "inheritable": chown, "ambient": chown}),
        );
        move |config: &mut Value| {
            change(config);
            user(config);
        }
    };

    let filter = json!({"defaultAction": "SCMP_ACT_ALLOW", "architectures": ["SCMP_ARCH_X86_64"],
        "syscalls": [{"names": ["mkdir", "mkdirat"], "action": "SCMP_ACT_ERRNO", "errnoRet": 28}]});
    let strict = {
        let filter = filter.clone();
        move |config: &mut Value| {
            config["linux"]["seccomp"] = filter.clone();
            config["process"]["noNewPrivileges"] = json!(true);
        }
    };
    assert_conforms(vec![
        row(
            "capabilities of root",
            caps(json!({"bounding": chown, "permitted": chown, "effective": chown})),
            sets,
            expected(0, 1, 1, 1, 0),
        ),
        row("no capabilities", caps(json!({})), sets, expected(0, 0, 0, 0, 0)),
        row("ambient capabilities of a user", both, sets, expected(1, 1, 1, 1, 1)),
        row(
            "a non-root user without ambient capabilities has none",
            user,
            "grep -E 'CapPrm|CapEff|CapAmb' /proc/self/status",
            "CapPrm:\t0000000000000000\nCapEff:\t0000000000000000\nCapAmb:\t0000000000000000\n",
        ),
        row(
            "linux.seccomp",
            set("/linux/seccomp", filter),
            "mkdir /tmp/x 2>&1; grep Seccomp: /proc/self/status",
            "mkdir: can't create directory '/tmp/x': No space left on device\nSeccomp:\t2\n",
        ),
        row("linux.seccomp with noNewPrivileges", strict, "mkdir /tmp/x 2>&1 | wc -l", "1\n"),
    ]);
}

#[test]
fn seccomp_argument_conditions_match_crun() {
    let deny_kill = |args: Value| {
        let rule = json!({"names": ["kill"], "action": "SCMP_ACT_ERRNO", "args": args});
        set("/linux/seccomp", json!({"defaultAction": "SCMP_ACT_ALLOW", "syscalls": [rule]}))
    };
    let signal = |op: &str, value: u8| json!({"index": 1, "op": op, "value": value});

    // These signals are ignored by default.
    let denied = "for signal in 18 23 28; do kill -$signal $$ 2>/dev/null || echo $signal; done";
    let masked = json!({"index": 1, "op": "SCMP_CMP_MASKED_EQ", "value": 15, "valueTwo": 2});
    let other_pid = json!({"index": 0, "op": "SCMP_CMP_EQ", "value": 0});
    let [first, last] = [18, 28].map(|value| signal("SCMP_CMP_EQ", value));
    assert_conforms(vec![
        row("not equal", deny_kill(json!([signal("SCMP_CMP_NE", 23)])), denied, "18\n28\n"),
        row("less", deny_kill(json!([signal("SCMP_CMP_LT", 23)])), denied, "18\n"),
        row("at most", deny_kill(json!([signal("SCMP_CMP_LE", 23)])), denied, "18\n23\n"),
        row("at least", deny_kill(json!([signal("SCMP_CMP_GE", 23)])), denied, "23\n28\n"),
        row("greater", deny_kill(json!([signal("SCMP_CMP_GT", 23)])), denied, "28\n"),
        row("value is the mask", deny_kill(json!([masked])), denied, "18\n"),
        row("both arguments must match", deny_kill(json!([other_pid, first])), denied, ""),
        row("alternatives for one argument", deny_kill(json!([first, last])), denied, "18\n28\n"),
    ]);
}
