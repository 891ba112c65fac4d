//! Tests the recipes in `examples/previews`, and with them commits in releases and `stack deploy --images-from`.

use std::fs;
use std::path::{Path, PathBuf};

use crate::backups::ok;
use crate::support::{Node, orca_binary};
use crate::users::{LISTEN, as_user, create, run};

fn example(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../examples/previews").join(name)
}

/// A checkout of the example, and a deployer that has shipped its first commit.
struct Team {
    node: Node,
    bundle: PathBuf,
}

impl Team {
    fn start() -> Self {
        let node = Node::start_with(&LISTEN).with_busybox();
        ok(&node, "swarm init --advertise-addr 127.0.0.1");
        ok(&node, "stack grant shop --route shop.localhost --route *.preview.localhost");
        ok(&node, "stack grant shop-staging --route staging.shop.localhost");
        let bundle = create(&node, &["ci", "--role=deployer", "--stack=shop", "--stack=shop-staging"]);

        let team = Self { node, bundle };
        let source = example("").display().to_string();
        team.sh(&format!(
            "cp {source}* .; git init -qb main; git add .; git commit -qm first
             orca stack deploy --build --env-file production.env -c compose.yml shop"
        ))
        .unwrap();
        team
    }

    /// Runs a script in the checkout, as the deployer.
    fn sh(&self, script: &str) -> Result<String, String> {
        let checkout = self.node.files().join("checkout");
        fs::create_dir_all(&checkout).unwrap();
        let binaries = Path::new(orca_binary()).parent().unwrap().display();

        let script = format!("PATH={binaries}:$PATH; cd {}; {script}", checkout.display());
        let mut command = as_user(self.node.host_command("sh"), &self.bundle, &["-ec", &script]);
        for role in ["AUTHOR", "COMMITTER"] {
            command.env(format!("GIT_{role}_NAME"), "test").env(format!("GIT_{role}_EMAIL"), "test@localhost");
        }
        command.env("GITHUB_STEP_SUMMARY", self.node.files().join("summary"));
        run(command)
    }

    fn page(&self, url: &str) -> String {
        self.node.in_host(&["curl", "-ksSL", "--noproxy", "*", "--max-time", "60", url])
    }

    fn field(&self, stack: &str, field: &str) -> String {
        let rows = ok(&self.node, &format!("stack ls --format {{{{.Name}}}}={{{{.{field}}}}}"));
        rows.lines().find_map(|row| row.strip_prefix(&format!("{stack}="))).unwrap().to_owned()
    }

    fn digest(&self, stack: &str) -> String {
        let line = format!("service inspect {stack}_web --format {{{{.Spec.TaskTemplate.ContainerSpec.Image}}}}");
        ok(&self.node, &line).split_once('@').unwrap().1.to_owned()
    }
}

#[test]
fn commands_of_both_pipelines_take_a_change_to_production() {
    let team = Team::start();
    for (number, file) in ["github.yml", "gitlab-ci.yml"].into_iter().enumerate() {
        let text = fs::read_to_string(example(file)).unwrap();
        let commands = Vec::from_iter(text.lines().filter_map(|line| line.find("orca stack ").map(|at| &line[at..])));
        let [preview, remove, staging, production] = commands[..] else { panic!("{commands:?}") };
        let step = |command: &str| team.sh(&format!("PREVIEW=pr-{number}; {command}")).unwrap();

        step(&format!("echo {file} >index.html; git commit -qam {file}"));
        step(preview);
        let url = team.field(&format!("shop--preview-pr-{number}"), "URL");
        assert_eq!(team.page(&url).trim(), file);
        assert!(step("cat $GITHUB_STEP_SUMMARY $ORCA_CERT_PATH/url || true").contains(&url));
        step(remove);

        let error = team.sh(production).unwrap_err();
        assert!(error.contains(if number == 0 { "shop-staging" } else { "git checkout" }), "{error}");
        step(staging);
        assert!(!step(production).contains("COPY"));
        assert_eq!(team.digest("shop"), team.digest("shop-staging"));
        assert_eq!(team.page("https://shop.localhost").trim(), file);
        assert_eq!(team.field("shop", "CommitID"), step("git rev-parse HEAD").trim());
    }

    let deploy = "orca stack deploy --build --env-file production.env -c compose.yml shop";
    team.sh(deploy).unwrap();
    let tasks = ok(&team.node, "stack ps -q shop");
    team.sh(&format!("git commit -q --allow-empty -m nothing; {deploy}")).unwrap();
    assert_eq!([team.field("shop", "Subject"), team.field("shop", "Dirty")], ["nothing", "false"]);
    team.sh(&format!("echo '# A comment' >>production.env; {deploy}")).unwrap();
    assert!(team.field("shop", "Commit").ends_with("-dirty"));
    assert_eq!(ok(&team.node, "stack ps -q shop"), tasks);
}

#[test]
fn git_hook_previews_a_branch_and_promotes_main() {
    let team = Team::start();
    let push = |refs: &str| team.sh(&format!("git push ../shop.git {refs}")).unwrap();
    team.sh("git init -q --bare ../shop.git; cp post-receive ../shop.git/hooks").unwrap();
    team.sh("echo changed >index.html; git commit -qam second").unwrap();

    let output = push("HEAD:refs/heads/Feature/X");
    let url = output.split_whitespace().find(|word| word.ends_with(".preview.localhost"));
    assert_eq!(team.page(url.expect(&output)), "changed\n");
    push(":Feature/X");
    assert!(!ok(&team.node, "stack ls").contains("--preview-"));

    push("main");
    assert_eq!(team.page("https://shop.localhost"), "Hello\n");
    let output = push("main:production");
    assert_eq!(team.page("https://shop.localhost"), "changed\n", "{output}");
}

#[test]
fn change_of_a_user_applies_to_its_certificate() {
    let node = Node::start_with(&LISTEN);
    ok(&node, "swarm init --advertise-addr 127.0.0.1");
    let orca = |bundle: &Path, line: &str| {
        let mut command = as_user(node.host_command(orca_binary()), bundle, &crate::backups::words(line));
        command.current_dir(node.files());
        run(command)
    };

    let ann = create(&node, &["ann", "--role=viewer"]);
    let hire = "--config=other user create bob --role=viewer";
    assert!(orca(&ann, hire).is_err());
    ok(&node, "user update ann --role admin");
    orca(&ann, hire).unwrap();

    let revoked = run(node.orca_command(&["user", "revoke", "ann"])).unwrap();
    assert!(revoked.contains("bob"), "{revoked}");
}
