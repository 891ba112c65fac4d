//! Tests unpacking in a child process. This executable acts as the daemon and, when run as `… unpack REQUEST`, as the
//! child.

use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::{Command, ExitCode};

use flate2::Compression;
use flate2::write::GzEncoder;
use image::store::ImportOptions;
use image::{Error, Limits, Store, Unpacker, unpack_main};

fn main() -> ExitCode {
    let mut args = std::env::args_os().skip(1);
    match args.next() {
        Some(subcommand) if subcommand == "unpack" => unpack_main(args),
        // The listing protocol of cargo-nextest for custom harnesses.
        Some(flag) if flag == "--list" => {
            if !args.any(|argument| argument == "--ignored") {
                println!("unpacks_in_a_child_process: test");
            }
            ExitCode::SUCCESS
        }
        _ => {
            child_unpacks_layer();
            child_error_is_reported_and_leaves_no_files();
            child_exit_without_report_is_an_error();
            many_long_names_do_not_exhaust_child_memory();
            invalid_requests_are_rejected();
            ExitCode::SUCCESS
        }
    }
}

fn tar(content: &[u8]) -> Vec<u8> {
    let mut builder = tar::Builder::new(Vec::new());
    let mut header = tar::Header::new_gnu();
    header.set_size(content.len() as u64);
    header.set_mode(0o644);
    builder.append_data(&mut header, "hello", content).expect("append");
    builder.into_inner().expect("finish")
}

fn child_unpacker() -> Unpacker {
    Unpacker::Child(std::env::current_exe().expect("own path"))
}

fn imported(dir: &Path) -> Store {
    let store = Store::open(dir).expect("open");
    let options = ImportOptions { name: Some("app".parse().expect("name")), ..ImportOptions::default() };
    store.import(&tar(b"world")[..], &options).expect("import");
    store
}

fn is_empty(dir: &Path) -> bool {
    std::fs::read_dir(dir).expect("read").next().is_none()
}

fn child_unpacks_layer() {
    let dir = tempfile::tempdir().expect("directory");
    let store = imported(dir.path());
    let image = store.get("app").expect("image");
    let lower = store.prepare(&image, &child_unpacker()).expect("prepare");
    assert_eq!(std::fs::read(lower[0].join("hello")).expect("read"), b"world");
}

fn child_error_is_reported_and_leaves_no_files() {
    let dir = tempfile::tempdir().expect("directory");
    drop(imported(dir.path()));
    let store = Store::open_with(dir.path(), Limits { entries: 0, bytes: 1 << 20 }).expect("open");
    let image = store.get("app").expect("image");
    let error = store.prepare(&image, &child_unpacker()).expect_err("the limit");
    assert!(error.is_invalid(), "{error}");
    assert!(error.to_string().contains("limit of 0 entries"), "{error}");
    assert!(is_empty(&dir.path().join("image/staging")));
    assert!(is_empty(&dir.path().join("image/snapshots")));
}

fn child_exit_without_report_is_an_error() {
    let dir = tempfile::tempdir().expect("directory");
    let store = imported(dir.path());
    let image = store.get("app").expect("image");
    let error = store.prepare(&image, &Unpacker::Child("/bin/false".into())).expect_err("no report");
    assert!(matches!(error, Error::Unpack { .. }), "{error}");
    assert!(is_empty(&dir.path().join("image/staging")));
}

/// Each entry's path passes repeatedly through two symlinks to the root, in an order that differs per entry. This
/// yields many distinct long names with little disk I/O.
fn many_long_names_do_not_exhaust_child_memory() {
    let dir = tempfile::tempdir().expect("directory");
    let links = ["0", "1"].map(|end| "n".repeat(98) + end);
    let mut archive = tar::Builder::new(GzEncoder::new(Vec::new(), Compression::fast()));
    let mut header = tar::Header::new_gnu();
    header.set_size(0);
    header.set_mode(0o755);
    header.set_entry_type(tar::EntryType::Symlink);
    links.iter().for_each(|link| archive.append_link(&mut header, link, ".").expect("append"));
    header.set_entry_type(tar::EntryType::Directory);

    for number in 0..8_000 {
        let parts = (0..36).map(|bit| links[(number >> bit) & 1].as_str());
        let path = parts.chain(["d"]).collect::<Vec<_>>().join("/");
        archive.append_data(&mut header, path, std::io::empty()).expect("append");
    }

    let archive = archive.into_inner().and_then(GzEncoder::finish).expect("finish");
    let store = Store::open(dir.path()).expect("open");
    let options = ImportOptions { name: Some("app".parse().expect("name")), ..ImportOptions::default() };
    store.import(&archive[..], &options).expect("import");
    let program = dir.path().join("bounded");
    let own = std::env::current_exe().expect("own path");
    let script = format!("#!/bin/sh\nulimit -v 16384\nexec '{}' \"$@\"\n", own.display());
    std::fs::write(&program, script).expect("write");
    std::fs::set_permissions(&program, Permissions::from_mode(0o755)).expect("permissions");
    store.prepare(&store.get("app").expect("image"), &Unpacker::Child(program)).expect("prepare");
}

fn invalid_requests_are_rejected() {
    for args in [&[][..], &["{}"], &["not json"], &["{}", "{}"]] {
        let output =
            Command::new(std::env::current_exe().expect("own path")).arg("unpack").args(args).output().expect("run");
        assert_eq!(output.status.code(), Some(1));
        let report = String::from_utf8_lossy(&output.stdout).into_owned();
        assert!(report.starts_with("{\"invalid\":"), "{report}");
        assert!(report.lines().count() == 1, "{report}");
    }
}
