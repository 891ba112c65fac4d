//! Standard streams: logs, rotation, full disks, attached clients, terminals.

use std::fs;
use std::process::Command;
use std::time::Duration;

use model::shim::frame::Kind;
use model::shim::*;

use crate::support::{Sandbox, WAIT};

#[test]
fn every_line_is_logged_exactly_once() {
    let mut sandbox = Sandbox::new(&["seq", "1", "300000"]);
    assert_eq!(sandbox.run().exit_code, 0);
    let expected: String = (1..=300_000).map(|number| format!("{number}\n")).collect();
    assert!(sandbox.output() == expected, "lines are missing, duplicated or out of order");
}

#[test]
fn logs_are_rotated() {
    let mut sandbox = Sandbox::new(&["seq", "1", "10000"]);
    sandbox.spec.log.max_size = 100_000;
    sandbox.spec.log.max_files = 3;
    assert_eq!(sandbox.run().log_lines_lost, 0);
    let newest = sandbox.output();
    assert!(newest.ends_with("9999\n10000\n"));
    assert!(fs::metadata(sandbox.path().join("c.log")).unwrap().len() <= 100_200);
    let file = |number: u32| sandbox.path().join(format!("c.log.{number}"));
    assert!(file(1).exists());
    assert!(file(2).exists());
    assert!(!file(3).exists());
}

#[test]
fn container_runs_with_log_driver_none() {
    let mut sandbox = Sandbox::new(&["seq", "1", "100000"]);
    sandbox.spec.log.driver = LogDriver::None;
    assert_eq!(sandbox.run().exit_code, 0);
    assert!(!sandbox.path().join("c.log").exists());
}

#[test]
fn full_disk_drops_log_lines_but_container_keeps_running() {
    let mut sandbox = Sandbox::new(&["sh", "-c", "seq 1 20000; exit 3"]);
    let disk = sandbox.path().join("disk");
    fs::create_dir(&disk).unwrap();
    let mounted = Command::new("mount").args(["-t", "tmpfs", "-o", "size=128k", "tmpfs"]).arg(&disk).status().unwrap();
    assert!(mounted.success());

    sandbox.spec.log.path = disk.join("c.log");
    let record = sandbox.run();
    let lines = sandbox.log().len() as u64;
    let unmounted = Command::new("umount").arg(&disk).status().unwrap();
    assert!(unmounted.success());
    assert_eq!(record.exit_code, 3);
    assert!(record.log_lines_lost > 0);
    assert!(lines > 0);
    assert_eq!(record.log_lines_lost + lines, 20_000);
}

#[test]
fn standard_input_reaches_the_container() {
    let mut sandbox = Sandbox::new(&["cat"]);
    sandbox.spec.stdin = StdinMode::Open;
    sandbox.start();
    let mut client = sandbox.connect();
    assert_eq!(
        client.request(&Request::Attach { stdin: true, stdout: true, stderr: true, lossless: true }),
        Reply::Attached
    );

    let text: Vec<u8> = (0..200_000u32).flat_map(|number| format!("{number}\n").into_bytes()).collect();
    let mut writer = client.stream.try_clone().unwrap();
    let sent = text.clone();
    let sending = std::thread::spawn(move || {
        use std::io::Write;
        for chunk in sent.chunks(60_000) {
            let mut out = Vec::new();
            frame::encode(Kind::Stdin, chunk, &mut out).unwrap();
            writer.write_all(&out).unwrap();
        }
        let mut out = Vec::new();
        frame::encode(Kind::Control, &serde_json::to_vec(&Request::CloseStdin).unwrap(), &mut out).unwrap();
        writer.write_all(&out).unwrap();
    });

    let (out, _, last) = client.read_until_exit();
    sending.join().unwrap();
    assert!(matches!(last, Reply::Exit(ExitRecord { exit_code: 0, .. })), "{last:?}");
    assert!(out.into_bytes() == text);
    sandbox.wait();
}

#[test]
fn stalled_client_does_not_block_container() {
    let mut sandbox = Sandbox::new(&["sh", "-c", "seq 1 500000; exit 4"]);
    sandbox.spec.start_immediately = false;
    sandbox.launch();
    let mut stuck = sandbox.connect();
    assert_eq!(
        stuck.request(&Request::Attach { stdin: false, stdout: true, stderr: true, lossless: false }),
        Reply::Attached
    );

    assert!(matches!(sandbox.connect().request(&Request::Start), Reply::Started { .. }));
    assert_eq!(sandbox.wait(), 0);
    assert_eq!(sandbox.exit_record().exit_code, 4);
    assert_eq!(sandbox.log().len(), 500_000);
}

#[test]
fn slow_client_in_lossless_mode_receives_all_output() {
    let mut sandbox = Sandbox::new(&["sh", "-c", "seq 1 500000; exit 4"]);
    sandbox.spec.start_immediately = false;
    sandbox.launch();
    let mut client = sandbox.connect();
    let attach = Request::Attach { stdin: false, stdout: true, stderr: true, lossless: true };
    assert_eq!(client.request(&attach), Reply::Attached);
    assert!(matches!(sandbox.connect().request(&Request::Start), Reply::Started { .. }));

    // Long enough for the container to write everything if there were no backpressure.
    std::thread::sleep(Duration::from_millis(1500));
    let (out, _, last) = client.read_until_exit();
    assert!(matches!(last, Reply::Exit(ExitRecord { exit_code: 4, .. })), "{last:?}");
    assert_eq!(out.lines().count(), 500_000);
    assert_eq!(sandbox.wait(), 0);
    assert_eq!(sandbox.log().len(), 500_000);
}

#[test]
fn terminal_is_allocated_sized_and_resized() {
    let mut sandbox = Sandbox::new(&["sh", "-c", "tty; stty size; read line; stty size; echo got $line"]).terminal();
    sandbox.spec.terminal_size = Some(TerminalSize { rows: 30, cols: 90 });
    sandbox.spec.start_immediately = false;
    sandbox.launch();
    let mut client = sandbox.connect();
    assert_eq!(
        client.request(&Request::Attach { stdin: true, stdout: true, stderr: true, lossless: false }),
        Reply::Attached
    );

    let mut control = sandbox.connect();
    assert!(matches!(control.request(&Request::Start), Reply::Started { .. }));
    WAIT.until("the terminal's first size is printed", || sandbox.output().contains("30 90"));
    client.send(&Request::Resize(TerminalSize { rows: 31, cols: 91 }));
    client.send_frame(Kind::Stdin, b"word\n");

    let (out, _, last) = client.read_until_exit();
    assert!(matches!(last, Reply::Exit(ExitRecord { exit_code: 0, .. })), "{last:?}");
    for text in ["/dev/pts/0", "30 90", "31 91", "got word"] {
        assert!(out.contains(text), "{text}: {out:?}");
        assert!(sandbox.output().contains(text), "{text}: {out:?}");
    }
    sandbox.wait();
}

#[test]
fn grandchild_holding_output_open_does_not_delay_exit() {
    // Without a PID namespace the grandchild would survive, so the shim must kill it with the container.
    let mut sandbox = Sandbox::new(&["sh", "-c", "sleep 100000 & echo done"]);
    let namespaces = sandbox.config["linux"]["namespaces"].as_array_mut().unwrap();
    namespaces.retain(|namespace| namespace["type"] != "pid");
    assert_eq!(sandbox.run().exit_code, 0);
    assert_eq!(sandbox.output(), "done\n");
    assert_eq!(sandbox.container_cgroups(), Vec::<std::path::PathBuf>::new());
}

#[test]
fn idle_shim_uses_little_memory() {
    let mut sandbox = Sandbox::new(&["sh", "-c", "seq 1 100000; sleep 100"]);
    sandbox.start();
    // Search the raw text instead of parsing lines, because the last line may be partially written.
    WAIT.until("the output is logged", || {
        fs::read_to_string(&sandbox.spec.log.path).unwrap().contains(r#""100000\n""#)
    });

    // The shim frees its buffers once it is idle. All shims share the executable's pages, so those do not count.
    let mut rollup = String::new();
    let is_small = WAIT.poll(|| {
        rollup = fs::read_to_string(format!("/proc/{}/smaps_rollup", sandbox.shim_pid())).unwrap();
        let private_kib =
            rollup.lines().find_map(|line| line.strip_prefix("Private_Dirty:")?.split_whitespace().next());
        private_kib.unwrap().parse::<u64>().unwrap() <= 1024
    });
    assert!(is_small, "the shim uses more than 1 MiB of private memory: {rollup}");
}
