//! Requests on the control socket: exec, pause, kill, and handling of malformed clients.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::time::Duration;

use model::shim::frame::Kind;
use model::shim::*;
use serde_json::json;

use crate::support::{Sandbox, WAIT, exec};

fn sleeper() -> Sandbox {
    let mut sandbox = Sandbox::new(&["sleep", "1000"]);
    sandbox.start();
    sandbox
}

fn run(sandbox: &Sandbox, request: ExecRequest) -> (String, String, Reply) {
    let mut client = sandbox.connect();
    client.send(&Request::Exec(request));
    client.read_until_exit()
}

#[test]
fn exec_runs_in_the_container_with_its_limits() {
    let sandbox = sleeper();
    let (out, err, last) =
        run(&sandbox, exec(&["sh", "-c", "ps | grep -c sleep; echo err >&2; pwd; grep Cap /proc/self/status; exit 9"]));
    assert_eq!(last, Reply::ExecExit { exit_code: 9 });
    assert_eq!(err, "err\n");
    assert!(out.contains("\n/\n"), "{out}");
    assert!(out.contains("CapEff:\t00000000a80425fb"), "{out}");

    let mut request = exec(&["sh", "-c", "id -u; id -G; echo $A $HOME; pwd"]);
    request.user = Some("web".into());
    request.env = vec!["A=b".into()];
    request.cwd = Some("/tmp".into());
    assert_eq!(run(&sandbox, request).0, "33\n34 44\nb /tmp\n/tmp\n");

    let mut request = exec(&["grep", "CapEff", "/proc/self/status"]);
    request.capabilities = Some(vec!["CAP_CHOWN".into()]);
    assert_eq!(run(&sandbox, request).0, "CapEff:\t0000000000000001\n");
}

#[test]
fn exec_inherits_seccomp_filter_and_oom_score() {
    let mut sandbox = Sandbox::new(&["sleep", "1000"]);
    sandbox.config["linux"]["seccomp"] = json!({
        "defaultAction": "SCMP_ACT_ALLOW", "architectures": ["SCMP_ARCH_X86_64"],
        "syscalls": [{"names": ["mkdir", "mkdirat"], "action": "SCMP_ACT_ERRNO", "errnoRet": 1}]
    });
    sandbox.config["process"]["noNewPrivileges"] = json!(false);
    sandbox.config["process"]["oomScoreAdj"] = json!(77);
    sandbox.start();
    assert_eq!(run(&sandbox, exec(&["cat", "/proc/self/oom_score_adj"])).0, "77\n");

    let (_, err, last) = run(&sandbox, exec(&["mkdir", "/tmp/x"]));
    assert_eq!(last, Reply::ExecExit { exit_code: 1 });
    assert!(err.contains("not permitted"), "{err}");
    let mut privileged = exec(&["mkdir", "/tmp/x"]);
    privileged.privileged = true;

    // As in Docker, a privileged exec only has more capabilities.
    assert_eq!(run(&sandbox, privileged).2, Reply::ExecExit { exit_code: 1 });
}

#[test]
fn failed_execs_are_classified_and_reaped() {
    let sandbox = sleeper();
    for (args, class) in [
        (&["nothing"][..], ErrorClass::CommandNotFound),
        (&["plain"], ErrorClass::CommandNotFound),
        (&["/bin/plain"], ErrorClass::CommandNotExecutable),
    ] {
        let (_, _, last) = run(&sandbox, exec(args));
        assert!(matches!(&last, Reply::Error(failure) if failure.class == class), "{args:?}: {last:?}");
    }

    let (_, error, last) = run(&sandbox, exec(&["garbage"]));
    assert_eq!((error.as_str(), last), ("exec /bin/garbage: exec format error\n", Reply::ExecExit { exit_code: 1 }));
    let mut request = exec(&["true"]);
    request.cwd = Some("/not/there".into());
    assert!(matches!(run(&sandbox, request).2, Reply::Error(Failure { class: ErrorClass::BadWorkingDirectory, .. })));

    let mut request = exec(&["true"]);
    request.user = Some("stranger".into());
    assert!(matches!(run(&sandbox, request).2, Reply::Error(Failure { class: ErrorClass::UnknownUser, .. })));
    let mut client = sandbox.connect();
    WAIT.until(
        "no exec is left",
        || matches!(client.request(&Request::State), Reply::State(state) if state.execs.is_empty()),
    );

    let shim = sandbox.shim_pid();
    let children = fs::read_to_string(format!("/proc/{shim}/task/{shim}/children")).unwrap();
    assert_eq!(children.split_whitespace().count(), 1, "zombies: {children}");
}

#[test]
fn exec_supports_stdin_terminal_and_signals() {
    let sandbox = sleeper();
    let mut request = exec(&["cat"]);
    request.stdin = true;
    let mut client = sandbox.connect();
    client.send(&Request::Exec(request));
    client.send_frame(Kind::Stdin, b"through");
    client.send(&Request::CloseStdin);
    assert_eq!(client.read_until_exit(), ("through".into(), String::new(), Reply::ExecExit { exit_code: 0 }));

    let mut request = exec(&["sh", "-c", "tty; stty size"]);
    request.terminal = true;
    request.stdin = true;
    request.terminal_size = Some(TerminalSize { rows: 11, cols: 22 });
    let (out, _, last) = run(&sandbox, request);
    assert_eq!(last, Reply::ExecExit { exit_code: 0 });
    assert!(out.contains("/dev/pts/"), "{out}");
    assert!(out.contains("11 22"), "{out}");

    let mut client = sandbox.connect();
    assert!(matches!(client.request(&Request::Exec(exec(&["sleep", "1000"]))), Reply::ExecStarted { .. }));
    client.send(&Request::Kill { signal: 15, all: false });
    assert_eq!(client.read_until_exit().2, Reply::ExecExit { exit_code: 143 });
}

#[test]
fn late_signal_for_an_exec_does_not_reach_the_container() {
    let sandbox = sleeper();
    let mut client = sandbox.connect();
    assert!(matches!(client.request(&Request::Exec(exec(&["true"]))), Reply::ExecStarted { .. }));
    client.read_until_exit();
    assert_eq!(client.request(&Request::Kill { signal: 9, all: true }), Reply::Ok);
    assert_eq!(run(&sandbox, exec(&["sleep", "0.1"])).2, Reply::ExecExit { exit_code: 0 });
}

#[test]
fn exec_is_killed_on_disconnect_only_if_requested() {
    let sandbox = sleeper();
    let mut control = sandbox.connect();
    let mut execs = || match control.request(&Request::State) {
        Reply::State(state) => state.execs.len(),
        other => panic!("{other:?}"),
    };
    let mut killed = exec(&["sleep", "1000"]);
    killed.kill_on_disconnect = true;

    let mut client = sandbox.connect();
    assert!(matches!(client.request(&Request::Exec(killed)), Reply::ExecStarted { .. }));
    let mut other = sandbox.connect();
    assert!(matches!(other.request(&Request::Exec(exec(&["sleep", "1000"]))), Reply::ExecStarted { .. }));
    assert_eq!(execs(), 2);

    drop((client, other));
    WAIT.until("the exec with kill_on_disconnect is killed", || execs() == 1);
    std::thread::sleep(Duration::from_millis(100));
    assert_eq!(execs(), 1);
}

#[test]
fn exec_is_killed_on_disconnect_with_its_descendants() {
    let sandbox = sleeper();
    let sleepers = || {
        let mut client = sandbox.connect();
        client.send(&Request::Exec(exec(&["sh", "-c", "cat /proc/[0-9]*/cmdline"])));
        client.read_until_exit().0.matches("sleep\x004321").count()
    };
    let mut request = exec(&["sh", "-c", "(sleep 4321 &); busybox setsid sleep 4321 | sleep 4321"]);
    request.kill_on_disconnect = true;

    let mut client = sandbox.connect();
    assert!(matches!(client.request(&Request::Exec(request)), Reply::ExecStarted { .. }));
    WAIT.until("the descendants run", || sleepers() == 3);

    drop(client);
    WAIT.until("the descendants are killed", || sleepers() == 0);
}

#[test]
fn slow_client_receives_all_exec_output() {
    let sandbox = sleeper();
    let mut client = sandbox.connect();
    client.send(&Request::Exec(exec(&["seq", "1", "400000"])));
    std::thread::sleep(Duration::from_millis(700));
    let (out, _, last) = client.read_until_exit();
    assert_eq!(last, Reply::ExecExit { exit_code: 0 });
    assert_eq!(out.lines().count(), 400_000);
}

#[test]
fn paused_container_can_be_resumed_or_killed() {
    let mut sandbox = Sandbox::new(&["sh", "-c", "while true; do echo tick; sleep 0.02; done"]);
    sandbox.start();
    let mut client = sandbox.connect();
    assert_eq!(client.request(&Request::Pause), Reply::Ok);
    assert!(matches!(client.request(&Request::State), Reply::State(State { status: Status::Paused, .. })));
    assert!(matches!(client.request(&Request::Pause), Reply::Error(Failure { class: ErrorClass::WrongState, .. })));
    assert!(matches!(
        client.request(&Request::Exec(exec(&["true"]))),
        Reply::Error(Failure { class: ErrorClass::WrongState, .. })
    ));

    std::thread::sleep(Duration::from_millis(100));
    let before = sandbox.output();
    std::thread::sleep(Duration::from_millis(200));
    assert_eq!(sandbox.output(), before);
    assert_eq!(client.request(&Request::Resume), Reply::Ok);

    WAIT.until("the output resumes", || sandbox.output().len() > before.len());
    assert_eq!(client.request(&Request::Pause), Reply::Ok);
    assert_eq!(client.request(&Request::Kill { signal: 9, all: false }), Reply::Ok);
    sandbox.wait();
    assert_eq!(sandbox.exit_record().exit_code, 137);
}

#[test]
fn container_is_frozen_and_execs_wait_until_the_last_holder_is_gone() {
    let mut sandbox = Sandbox::new(&["sh", "-c", "while true; do echo tick; sleep 0.02; done"]);
    sandbox.start();
    let mut holder = sandbox.connect();
    assert_eq!(holder.request(&Request::Hold { limit: None }), Reply::Ok);

    let mut other = sandbox.connect();
    for request in [Request::Hold { limit: None }, Request::Release, Request::Pause, Request::Resume] {
        assert_eq!(other.request(&request), Reply::Ok);
    }
    other.send(&Request::Exec(exec(&["true"])));

    std::thread::sleep(Duration::from_millis(100));
    let before = sandbox.output();
    std::thread::sleep(Duration::from_millis(200));
    assert_eq!(sandbox.output(), before);

    drop(holder);
    assert_eq!(other.read_until_exit().2, Reply::ExecExit { exit_code: 0 });
    WAIT.until("the output resumes", || sandbox.output().len() > before.len());
}

#[test]
fn hold_expires_and_does_not_undo_a_pause() {
    let sandbox = sleeper();
    let mut holder = sandbox.connect();
    assert_eq!(holder.request(&Request::Hold { limit: Some(Duration::from_millis(100)) }), Reply::Ok);
    assert_eq!(run(&sandbox, exec(&["true"])).2, Reply::ExecExit { exit_code: 0 });
    assert!(matches!(holder.request(&Request::Release), Reply::Error(_)));

    for request in [Request::Hold { limit: None }, Request::Pause, Request::Release] {
        assert_eq!(holder.request(&request), Reply::Ok);
    }
    assert!(matches!(holder.request(&Request::State), Reply::State(State { status: Status::Paused, .. })));
    assert_eq!(holder.request(&Request::Resume), Reply::Ok);
}

#[test]
fn kill_request_with_all_flag_signals_every_process() {
    let mut sandbox = Sandbox::new(&["sh", "-c", "trap 'exit 7' TERM; sleep 1000 & sleep 1000 & wait"]);
    sandbox.start();
    WAIT.until("the shell has started both children", || sandbox.cgroup_value("pids.current") == Some(3));
    let mut client = sandbox.connect();
    assert_eq!(client.request(&Request::Kill { signal: 15, all: true }), Reply::Ok);
    sandbox.wait();
    assert_eq!(sandbox.exit_record().exit_code, 7);
}

#[test]
fn execs_exit_with_their_container() {
    let mut sandbox = sleeper();
    let mut client = sandbox.connect();
    assert!(matches!(client.request(&Request::Exec(exec(&["sleep", "1000"]))), Reply::ExecStarted { .. }));
    assert_eq!(sandbox.connect().request(&Request::Kill { signal: 9, all: false }), Reply::Ok);
    assert_eq!(client.read_until_exit().2, Reply::ExecExit { exit_code: 137 });
    assert_eq!(sandbox.wait(), 0);
}

#[test]
fn malformed_requests_get_errors_without_affecting_container() {
    let sandbox = sleeper();
    let mode = fs::metadata(sandbox.path().join(SOCKET_FILE)).unwrap().permissions().mode() & 0o777;
    assert_eq!(mode, 0o600);
    let mut client = sandbox.connect_raw();
    let Reply::Error(failure) = client.request(&Request::Hello { version: 77 }) else { panic!() };
    assert!(failure.message.contains("77"), "{failure:?}");
    assert!(failure.message.contains(&PROTOCOL_VERSION.to_string()), "{failure:?}");
    assert!(client.frame().is_none());

    let mut client = sandbox.connect_raw();
    assert!(matches!(client.request(&Request::State), Reply::Error(Failure { class: ErrorClass::Protocol, .. })));
    let mut client = sandbox.connect();
    client.send_frame(Kind::Control, b"{\"request\":\"dance\"}");
    assert!(matches!(client.reply(), Reply::Error(Failure { class: ErrorClass::Protocol, .. })));

    let mut client = sandbox.connect();
    std::io::Write::write_all(&mut client.stream, &[0xff; 64]).unwrap();
    assert!(matches!(client.reply(), Reply::Error(Failure { class: ErrorClass::Protocol, .. })));
    assert!(client.frame().is_none());
    assert!(matches!(sandbox.connect().request(&Request::State), Reply::State(State { status: Status::Running, .. })));
}
