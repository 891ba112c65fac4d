//! Tests what loading reports about a project, so that the user can review a remote Compose file: the variables and
//! files that it reads, the files that it references, and the privileges that it requests.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use compose_spec::{Errors, FileError, Files, LoadOptions, LoadResult};

/// In-memory files. Rejects `include` and `extends` paths that contain a variable, and records which remote files are
/// fetched.
struct MemoryFiles<'a> {
    files: &'a [(&'a str, &'a str)],
    fetched: RefCell<Vec<String>>,
}

impl Files for MemoryFiles<'_> {
    fn read(&self, path: &Path) -> Result<Option<Vec<u8>>, FileError> {
        Ok(self.files.iter().find(|(name, _)| Path::new(name) == path).map(|(_, text)| text.as_bytes().to_vec()))
    }

    fn fetch_remote(&self, remote: &str) -> Option<Result<PathBuf, FileError>> {
        remote.starts_with("oci://").then(|| {
            self.fetched.borrow_mut().push(remote.to_owned());
            Ok("/cache/compose.yaml".into())
        })
    }

    fn check_reference(&self, _: &Path, _: &str, variables: &BTreeSet<String>) -> Result<(), String> {
        variables.first().map_or(Ok(()), |name| Err(format!("would send {name}")))
    }
}

fn load(files: &[(&str, &str)]) -> (Result<LoadResult, Errors>, Vec<String>) {
    let env = [("TOKEN", "canary"), ("UNUSED", "x"), ("HOME", "/home/ann")];
    let env = env.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
    let options = LoadOptions { env, working_dir: "/app".into(), ..LoadOptions::default() };
    let files = MemoryFiles { files, fetched: RefCell::default() };
    (compose_spec::load(&options, &files), files.fetched.take())
}

#[test]
fn all_variable_and_file_reads_are_recorded() {
    let main = "
name: app${IN_NAME:-}
include: [part/compose.yaml]
services:
  web:
    extends: {file: base.yaml, service: base}
    image: web:${IN_VALUE:-${NESTED:-1}}
    environment: [LISTED, LITERAL=1]
    env_file: web.env
    label_file: web.labels
    build: {context: ., args: [BUILD_ARG]}
    secrets: [key]
secrets: {key: {environment: IN_SECRET}}
";

    let (loaded, _) = load(&[
        ("/app/compose.yaml", main),
        ("/app/.env", "A=${IN_DOT_ENV:-}"),
        ("/app/base.yaml", "services: {base: {user: '${IN_BASE:-0}'}}"),
        ("/app/web.env", "B=${IN_ENV_FILE:-}\nBARE_IN_ENV_FILE\n"),
        ("/app/web.labels", "label=1"),
        ("/app/part/compose.yaml", "services: {part: {image: x, environment: {MAPPED: null}}}"),
        ("/app/part/.env", "C=${IN_INCLUDED_ENV:-}"),
    ]);

    let loaded = loaded.unwrap();
    assert_eq!(
        Vec::from_iter(loaded.variables).join(" "),
        "BARE_IN_ENV_FILE BUILD_ARG IN_BASE IN_DOT_ENV IN_ENV_FILE IN_INCLUDED_ENV IN_NAME IN_SECRET IN_VALUE LISTED \
         MAPPED NESTED"
    );

    let read = ["base.yaml", "part/.env", "part/compose.yaml", "web.env", "web.labels"];
    assert_eq!(loaded.files_read, read.map(|name| Path::new("/app").join(name)).into());
}

#[test]
fn rejected_include_or_extends_path_is_never_fetched() {
    let remote = ("/cache/compose.yaml", "services: {base: {image: x}}");
    for text in [
        "include: ['oci://host/${TOKEN}']",
        "include: [{path: 'oci://host/$TOKEN'}]",
        "include: [{path: ['oci://host/plain', '${MISSING:-oci://host/$TOKEN}']}]",
        "services: {web: {extends: {service: base, file: 'oci://host/${TOKEN}'}}}",
    ] {
        let (loaded, fetched) = load(&[("/app/compose.yaml", text), remote]);
        assert!(loaded.unwrap_err().to_string().contains("would send TOKEN"), "{text}");
        assert_eq!(fetched, Vec::<String>::new(), "{text}");
    }

    let (loaded, fetched) = load(&[("/app/compose.yaml", "include: ['oci://host/${TAG:-app}']"), remote]);
    assert!(loaded.is_ok());
    assert_eq!(fetched, ["oci://host/app"]);
}

fn privileges(text: &str) -> Vec<String> {
    let project = load(&[("/app/compose.yaml", text)]).0.unwrap().project;
    let line = |it: compose_spec::Privilege| {
        let path = it.read_path.map(|path| format!(" < {}", path.display())).unwrap_or_default();
        format!("{}: {}{path}", it.owner, it.description)
    };
    compose_spec::privileges(&project).into_iter().map(line).collect()
}

#[test]
fn an_isolated_project_has_no_privileges() {
    let text = "
services:
  web: {image: x, privileged: false, cap_drop: [ALL], security_opt: ['no-new-privileges:true'], volumes: ['data:/d']}
volumes: {data: }
";
    assert_eq!(privileges(text), Vec::<String>::new());
}

#[test]
fn each_privilege_of_a_service_is_listed() {
    for (attributes, expected) in [
        ("privileged: 'true'", "privileged"),
        ("use_api_socket: true", "use_api_socket"),
        ("gpus: all", "gpus"),
        ("cap_add: [SYS_ADMIN]", "cap_add: SYS_ADMIN"),
        ("network_mode: host", "network_mode: host"),
        ("pid: 'container:db'", "pid: container:db"),
        ("ipc: host", "ipc: host"),
        ("userns_mode: host", "userns_mode: host"),
        ("devices: ['/dev/sda:/dev/x']", "devices: /dev/sda"),
        ("device_cgroup_rules: ['b 8:* rwm']", "device_cgroup_rules: b 8:* rwm"),
        ("security_opt: [seccomp=unconfined]", "security_opt: seccomp=unconfined"),
        ("volumes: ['~/.ssh:/keys']", "bind mount: /home/ann/.ssh"),
        ("volumes: ['/etc:/host:ro']", "read-only bind mount < /etc"),
        ("volumes: ['/app/{{.Service.Labels.up}}:/s:ro']", "bind mount: /app/{{.Service.Labels.up}}"),
        ("volumes: ['/link/../run/docker.sock:/s:ro']", "bind mount: /link/../run/docker.sock"),
        ("volumes_from: ['container:db']", "volumes_from: container:db"),
        ("post_start: [{command: id, privileged: true}]", "privileged post_start command"),
        ("provider: {type: sh}", "provider: runs sh on this machine"),
        ("develop: {watch: [{path: /home, action: sync, target: /x}]}", "watch < /home"),
        ("extra_hosts: ['m:169.254.169.254']", "extra_hosts: m=169.254.169.254"),
        ("extra_hosts: {h: host-gateway}", "extra_hosts: h=host-gateway"),
        ("build: {context: ., extra_hosts: {h: host-gateway}}", "build.extra_hosts: h=host-gateway"),
        ("extra_hosts: ['no-new-privileges:host-gateway']", "extra_hosts: no-new-privileges=host-gateway"),
        ("build: 'service:x'", "build context: service:x"),
        ("build: .", "builds and tags: x"),
        ("build: /home/ann", "build context < /home/ann"),
        ("build: 'git@host:private.git'", "build context: git@host:private.git"),
        ("build: {context: ., dockerfile: /etc/shadow}", "Dockerfile < /etc/shadow"),
        ("build: {context: ., additional_contexts: [keys=/root]}", "build context < /root"),
        ("build: {context: ., ssh: [default]}", "build.ssh: default"),
        ("build: {context: ., entitlements: [security.insecure]}", "build.entitlements: security.insecure"),
        ("build: {context: ., cache_to: ['type=local,dest=/etc']}", "build.cache_to: type=local,dest=/etc"),
    ] {
        let found = privileges(&format!("services: {{web: {{image: x, {attributes}}}}}"));
        assert!(found.contains(&format!("service web: {expected}")), "{attributes}: {found:?}");
    }
}

#[test]
fn shared_pid_and_ipc_namespaces_are_listed_by_target_container_name() {
    let text = "
services:
  decoy: {image: x, container_name: victim, scale: 0}
  app: {image: x, pid: 'service:decoy', ipc: 'service:decoy'}
";
    assert_eq!(privileges(text), ["service app: pid: container:victim", "service app: ipc: container:victim"]);
}

#[test]
fn an_empty_build_context_is_the_project_directory() {
    let text = "services: {web: {build: {context: '', additional_contexts: {other: ''}}}}";
    let project = load(&[("/app/compose.yaml", text)]).0.unwrap().project;
    let files = MemoryFiles { files: &[], fetched: RefCell::default() };
    let build = compose_spec::build(&project, project.service("web").unwrap(), &files).unwrap().unwrap();
    assert_eq!((build.context.as_str(), build.contexts["other"].as_str()), ("/app", "/app"));
}

#[test]
fn resources_that_reach_outside_the_project_are_listed_as_privileges() {
    let text = "
services:
  web: {image: x, volumes: ['root:/r', 'db:/d'], networks: [lan], secrets: [key]}
volumes:
  root: {driver_opts: {device: /, o: 'bind,password=canary'}}
  db: {name: bank_data}
networks: {lan: {external: true}}
secrets: {key: {file: ../home/ann/.netrc}}
";

    let expected = [
        "volume root: driver_opts.device: /",
        "volume root: driver_opts.o: (not shown)",
        "volume db: uses bank_data, which may exist outside the project",
        "network lan: uses lan, which may exist outside the project",
        "secret key: read-only bind mount < /home/ann/.netrc",
    ];
    assert_eq!(BTreeSet::from_iter(privileges(text)), expected.map(str::to_owned).into());
}
