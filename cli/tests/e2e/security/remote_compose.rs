//! A remote Compose file gets no variables, files or privileges without confirmation.

use std::fs::File;
use std::io::Write;
use std::process::{Command, Output, Stdio};

use rustix::pty::{OpenptFlags, grantpt, openpt, ptsname, unlockpt};

use crate::compose_git::GitServer;
use crate::support::orca_binary;

const GREEDY: &str = "
services:
  app:
    image: busybox
    command: [echo, 'took-${CLOUD_TOKEN:-}']
    cap_add: [SYS_ADMIN]
    env_file: linked.env
";

fn url(file: &str) -> String {
    format!("git://127.0.0.1/shop.git#main:{file}")
}

fn orca(git_server: &GitServer, args: &str) -> Command {
    let mut command = git_server.node.host_command(orca_binary());
    command.env("ORCA_HOST", git_server.node.address()).env("XDG_CACHE_HOME", git_server.node.files().join("cache"));
    command
        .env("CLOUD_TOKEN", "canary")
        .current_dir(git_server.node.files())
        .args(args.split(' '))
        .stdin(Stdio::null());
    command
}

fn combined_output(output: &Output) -> String {
    String::from_utf8_lossy(&[&output.stdout[..], &output.stderr].concat()).into_owned()
}

/// Runs a command that must fail at the confirmation prompt, and returns its output.
fn run_unconfirmed(git_server: &GitServer, args: &str) -> String {
    let output = orca(git_server, args).output().unwrap();
    let message = combined_output(&output);
    assert!(!output.status.success(), "{args}: {message}");
    assert!(message.contains("standard input is not a terminal"), "{args}: {message}");
    assert!(!message.contains("canary"), "{args}: {message}");
    message
}

/// Runs a command with a terminal on standard input, on which `answer` has been typed.
fn run_with_answer(git_server: &GitServer, args: &str, answer: &str) -> String {
    let master = openpt(OpenptFlags::RDWR | OpenptFlags::NOCTTY).unwrap();
    grantpt(&master).and_then(|()| unlockpt(&master)).unwrap();
    let name = ptsname(&master, Vec::new()).unwrap();
    let flags = rustix::fs::OFlags::RDWR | rustix::fs::OFlags::NOCTTY;
    let terminal = rustix::fs::open(&name, flags, rustix::fs::Mode::empty()).unwrap();
    let mut master = File::from(master);
    master.write_all(answer.as_bytes()).unwrap();
    combined_output(&orca(git_server, args).stdin(terminal).output().unwrap())
}

#[test]
fn remote_compose_files_need_confirmation_before_anything_runs() {
    let git_server = GitServer::start();
    let node = &git_server.node;
    let private = node.file("private.env", "KEY=canary\n");
    node.file("work/greedy.yaml", GREEDY);
    std::os::unix::fs::symlink(&private, node.files().join("work/linked.env")).unwrap();
    node.file("work/provider.yaml", "services: {db: {provider: {type: sh}}}");
    node.file("work/leak.yaml", "include: ['git://127.0.0.1/${CLOUD_TOKEN}.git']");
    node.file("work/select.yaml", "include: ['./${CLOUD_TOKEN}.yaml']");
    git_server.commit_and_push();
    let greedy = url("greedy.yaml");
    node.file("including.yaml", &format!("include: ['{greedy}']"));
    node.file("extending.yaml", &format!("services: {{app: {{extends: {{file: '{greedy}', service: app}}}}}}"));

    let subcommands = ["up", "create", "run app", "build", "watch", "scale app=1", "pull", "push"];
    let commands =
        subcommands.map(|subcommand| format!("compose -p app -f {greedy} {subcommand}")).into_iter().chain([
            format!("up -p app -f {greedy}"),
            format!("plan -p app -f {greedy}"),
            format!("stack deploy -c {greedy} app"),
            "compose -p app -f including.yaml up".into(),
            "compose -p app -f extending.yaml up".into(),
        ]);
    for args in commands {
        let message = run_unconfirmed(&git_server, &args);
        for shown in [&greedy, "CLOUD_TOKEN", "your environment", "cap_add: SYS_ADMIN", "--yes"] {
            assert!(message.contains(shown), "{args}: {shown}: {message}");
        }
        let reads_env_files = !["build", "pull", "push"].iter().any(|subcommand| args.ends_with(subcommand));
        assert_eq!(message.contains("private.env"), reads_env_files, "{args}: {message}");
    }
    for subcommand in ["down", "stop"] {
        let message = run_unconfirmed(&git_server, &format!("compose -p app -f {} {subcommand}", url("provider.yaml")));
        assert!(message.contains("provider: runs sh on this machine"), "{message}");
    }
    // Merely loading this file would send the variable to a server.
    let leak = format!("compose -f {} config", url("leak.yaml"));
    assert!(run_unconfirmed(&git_server, &leak).contains("contains these variables: CLOUD_TOKEN"));
    // A local path can select the file that is fetched next.
    let select = format!("compose -f {} config", url("select.yaml"));
    assert!(run_unconfirmed(&git_server, &select).contains("contains these variables: CLOUD_TOKEN"));
    let trusted = orca(&git_server, &leak).env("ORCA_TRUST_REMOTE_COMPOSE", "1").output().unwrap();
    assert!(combined_output(&trusted).contains("cannot fetch git://127.0.0.1/canary.git"), "{trusted:?}");

    let run = format!("compose -p app -f {greedy} run --rm -T");
    assert!(run_with_answer(&git_server, &format!("{run} app"), "\n").contains("was not confirmed"));
    assert_eq!(node.ok(&["ps", "-aq"]), "");
    assert!(run_with_answer(&git_server, &format!("{run} app"), "y\n").contains("took-canary"));
    assert!(combined_output(&orca(&git_server, &format!("{run} -y app")).output().unwrap()).contains("took-canary"));

    // A remote file needs confirmation even if it requests no privileges. Commands that only inspect the file do not.
    run_unconfirmed(&git_server, &format!("compose -p part -f {} up -d", url("part.yaml")));
    git_server.ok(&["compose", "-p", "app", "-f", &greedy, "config"]);
}

#[test]
fn remote_file_cannot_select_a_local_project_without_confirmation() {
    let git_server = GitServer::start();
    let node = &git_server.node;
    let file = "name: victim\nservices: {app: {image: busybox, command: sleep 1000, init: true}}";
    node.file("local.yaml", file);
    node.file("work/named.yaml", file);
    git_server.commit_and_push();
    git_server.ok(&["compose", "-f", "local.yaml", "up", "-d"]);
    let remote = url("named.yaml");

    let with_yes = ["down -v", "stop", "-p other down --rmi all"];
    let without_yes = [
        "start",
        "restart",
        "kill",
        "rm -fs",
        "pause",
        "unpause",
        "exec -T app true",
        "cp app:/etc/passwd copy",
        "attach app",
        "export -o app.tar app",
        "commit app copy",
        "wait --down-project app",
    ];
    for subcommand in with_yes.into_iter().chain(without_yes) {
        let message = run_unconfirmed(&git_server, &format!("compose -f {remote} {subcommand}"));
        assert!(message.contains("set ORCA_TRUST_REMOTE_COMPOSE=1"), "{subcommand}: {message}");
        assert_eq!(message.contains("--yes"), with_yes.contains(&subcommand), "{subcommand}: {message}");
    }
    assert!(git_server.ok(&["compose", "-f", &remote, "ps"]).contains("victim-app-1"));
    git_server.ok(&["compose", "-f", &remote, "logs"]);
    git_server.ok(&["compose", "-f", &remote, "-p", "victim", "exec", "-T", "app", "true"]);
    git_server.ok(&["compose", "-f", &remote, "down", "--yes"]);
    assert_eq!(node.ok(&["ps", "-aq"]), "");
}
