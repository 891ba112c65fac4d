//! Checks that loading any input yields a project or errors without panicking, and that a printed project loads as the
//! same project.

use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use compose_spec::{Errors, FileError, Files, LoadOptions, LoadResult, TranslateOptions, load, translate};
use proptest::prelude::*;

struct MemoryFiles(HashMap<PathBuf, Vec<u8>>);

impl Files for MemoryFiles {
    fn read(&self, path: &Path) -> Result<Option<Vec<u8>>, FileError> {
        Ok(self.0.get(path).cloned())
    }
}

fn project(files: &[(&str, &[u8])]) -> MemoryFiles {
    MemoryFiles(files.iter().map(|(name, bytes)| (Path::new("/shop").join(name), bytes.to_vec())).collect())
}

fn read(files: &MemoryFiles) -> Result<LoadResult, Errors> {
    load(&LoadOptions { working_dir: "/shop".into(), keep_unused: true, ..LoadOptions::default() }, files)
}

const APP: &str = r#"
x-common: &common
  restart: always
  logging: {driver: json-file, options: {max-size: "10m"}}
services:
  web:
    <<: *common
    image: ${IMAGE:-nginx:1.27}
    ports: ["8080:80", {target: 53, published: "53", protocol: udp}]
    environment: [A=$$literal, "B=line\nbreak", 'C=no', "D=${UNSET-12}"]
    depends_on: {db: {condition: service_healthy}}
    volumes: ["./html:/html:ro", data:/data, {type: tmpfs, target: /t}]
    deploy: {replicas: 2, resources: {limits: {cpus: 0.5, memory: 64m}}}
    healthcheck: {test: [CMD, "true"], interval: 1m30s}
    extra_hosts: ["a:1.2.3.4", "b=::1"]
  db:
    extends: {service: base}
    secrets: [key]
    ulimits: {nofile: {soft: 10, hard: 20}}
  base:
    image: postgres
    command: sh -c "a 'b c'"
networks: {default: {driver: bridge}}
volumes: {data: ~}
secrets: {key: {file: ./key.txt}}
"#;

#[test]
fn printed_config_round_trips() {
    let first = read(&project(&[("compose.yaml", APP.as_bytes())])).unwrap().project;
    for text in [first.config_yaml(), first.config_json().to_string()] {
        let again = read(&project(&[("compose.yaml", text.as_bytes())])).map(|loaded| loaded.project);
        let again = again.unwrap_or_else(|errors| panic!("{errors}\n{text}"));
        assert_eq!(again.config_json(), first.config_json(), "{text}");
        assert_eq!(again.config_hash("web"), first.config_hash("web"));
    }
}

#[test]
fn override_file_applies_resets_and_profiles() {
    let over = b"services:\n  web: {ports: !override ['9:9'], environment: {A: 2}, logging: !reset null, profiles: [p]}\n  db: {image: other}\n";
    let loaded = read(&project(&[("compose.yaml", APP.as_bytes()), ("compose.override.yml", over)])).unwrap();
    let db = loaded.project.service("db").unwrap();
    assert_eq!(db.image(), Some("other"));
    assert!(loaded.project.service("web").is_none(), "the profile of web is not active");
    let web = &loaded.project.disabled["web"];
    assert!(web.get("logging").is_none());
    assert_eq!(web.get("ports").unwrap().as_list().unwrap().len(), 1);
    assert_eq!(web.get_path(&["environment", "A"]).unwrap().as_str(), Some("2"));
}

#[test]
fn errors_include_file_line_and_cause() {
    for (files, expected) in [
        (
            &[("compose.yaml", "services: {a: {image: x, extends: {file: b.yaml, service: b}}}")][..],
            "/shop/compose.yaml:1:35: open /shop/b.yaml: no such file",
        ),
        (&[("compose.yaml", "services: {a: {extends: b}, b: {extends: a}}")], "Circular reference"),
        (
            &[("compose.yaml", "include: [b.yaml]"), ("b.yaml", "include: [compose.yaml]")],
            "/shop/b.yaml:1:11: include cycle detected",
        ),
        (
            &[("compose.yaml", "services: {a: {image: x, depends_on: [b]}, b: {image: x, depends_on: [a]}}")],
            "dependency cycle detected: a -> b -> a",
        ),
        (&[("compose.yaml", "services: {a: {image: x, env_file: no.env}}")], "env file /shop/no.env: not found"),
        (
            &[("compose.yaml", "services: {a: {image: x, networks: [n]}}")],
            "service \"a\" refers to undefined network \"n\"",
        ),
        (
            &[("compose.yaml", "services:\n  a:\n    image: ${X?set it}\n")],
            "/shop/compose.yaml:3:12: error while interpolating services.a.image: required variable X is missing a value: set it",
        ),
        (
            &[("compose.yaml", "services: {a: {image: x}}"), ("compose.override.yml", "services: {a: {cap_add: y}}")],
            "/shop/compose.override.yml:1:25: services.a.cap_add must be a list, not a string",
        ),
        (&[("compose.yaml", "")], "empty compose file"),
        (&[], "no configuration file provided"),
    ] {
        let files: Vec<(&str, &[u8])> = files.iter().map(|(name, text)| (*name, text.as_bytes())).collect();
        let message = read(&project(&files)).unwrap_err().to_string();
        assert!(message.contains(expected), "{message}");
    }
}

#[test]
fn resolves_env_files_across_includes() {
    let files = project(&[
        ("compose.yaml", b"include: [{path: sub/compose.yaml}]\nservices: {a: {image: \"${IMAGE}\", environment: [IMAGE, NONE], env_file: a.env}}\n"),
        ("sub/compose.yaml", b"services: {b: {image: \"${SUB}-${IMAGE}\", volumes: ['./x:/x']}}\n"),
        ("sub/.env", b"SUB=inner\nIMAGE=shadowed\n"),
        (".env", b"IMAGE=outer\n"),
        ("a.env", b"FROM_FILE=${IMAGE}!\nIMAGE=lost\n"),
    ]);

    let project = read(&files).unwrap().project;
    assert_eq!(project.name, "shop");
    let a = project.service("a").unwrap();
    let b = project.service("b").unwrap();
    assert_eq!((a.image(), b.image()), (Some("outer"), Some("inner-outer")));
    assert_eq!(a.node.get_path(&["environment", "FROM_FILE"]).unwrap().as_str(), Some("outer!"));
    assert_eq!(a.node.get_path(&["environment", "IMAGE"]).unwrap().as_str(), Some("outer"));
    assert!(a.node.get_path(&["environment", "NONE"]).unwrap().is_null());
    assert_eq!(b.list(&["volumes"])[0].get("source").unwrap().as_str(), Some("/shop/sub/x"));
}

#[test]
fn long_extends_include_and_dependency_chains_do_not_overflow_the_stack() {
    let mut text = String::from("services:\n");
    (0..20_000).for_each(|at| text.push_str(&format!("  s{at}: {{extends: s{}}}\n", at + 1)));
    let message = read(&project(&[("compose.yaml", text.as_bytes())])).unwrap_err().to_string();
    assert!(message.contains("extends chain is longer than"), "{message}");

    let names: Vec<String> = (0..200).map(|at| format!("f{at}.yaml")).collect();
    let texts: Vec<String> = (0..200).map(|at| format!("include: [f{}.yaml]", at + 1)).collect();
    let mut files: Vec<(&str, &[u8])> =
        names.iter().zip(&texts).map(|(name, text)| (&**name, text.as_bytes())).collect();
    files.push(("compose.yaml", b"include: [f0.yaml]"));
    assert!(read(&project(&files)).unwrap_err().to_string().contains("includes are nested more than"));

    let mut dependencies = String::from("services:\n");
    (0..5_000).for_each(|at| dependencies.push_str(&format!("  s{at}: {{image: x, depends_on: [s{}]}}\n", at + 1)));
    dependencies.push_str("  s5000: {image: x}\n");
    assert!(read(&project(&[("compose.yaml", dependencies.as_bytes())])).is_ok());
}

/// Returns the CPU time of this process, which other tests on the machine do not add to.
fn cpu_time() -> Duration {
    rustix::time::clock_gettime(rustix::time::ClockId::ProcessCPUTime).try_into().unwrap()
}

#[test]
fn a_thousand_services_load_in_linear_time() {
    let app = |count: usize| {
        let mut text = String::from("services:\n  base: {image: x, environment: {A: 1}}\n");
        for index in 0..count {
            text.push_str(&format!(
                "  s{index}:\n    extends: base\n    ports: ['{}:80']\n    environment: [N={index}]\n    depends_on: [base]\n    volumes: ['d{index}:/d']\n",
                1000 + index
            ));
        }
        text.push_str("volumes:\n");
        (0..count).for_each(|index| text.push_str(&format!("  d{index}: {{}}\n")));
        text
    };

    let time = |count: usize| {
        let files = project(&[("compose.yaml", app(count).as_bytes())]);
        let run = || {
            let start = cpu_time();
            let project = read(&files).unwrap().project;
            assert_eq!(
                translate(&project, &TranslateOptions::default(), &files).unwrap().stack.services.len(),
                count + 1
            );
            cpu_time() - start
        };
        (0..3).map(|_| run()).min().unwrap()
    };

    let small = time(250);
    let large = time(1000);
    println!("250 services: {small:?}, 1000 services: {large:?}");

    // Four times the input; a quadratic stage would take sixteen times as long.
    assert!(large < small * 9 + Duration::from_millis(50), "{small:?} {large:?}");
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::with_cases(200) })]

    #[test]
    fn arbitrary_bytes_never_panic(bytes in proptest::collection::vec(any::<u8>(), 0..200), text in r"[ \-a-z:{}\[\]&*!<>|'\n#$,\t]{0,120}") {
        let _ = read(&project(&[("compose.yaml", &bytes)]));
        let _ = read(&project(&[("compose.yaml", text.as_bytes())]));
    }

    #[test]
    fn mutated_files_never_panic(cuts in proptest::collection::vec((0usize..1200, 0usize..12, r"[ \-a-z0-9:{}\[\]&*!$~\n.]{0,6}"), 1..5)) {
        let mut bytes = APP.as_bytes().to_vec();
        for (at, length, insert) in cuts {
            let at = at.min(bytes.len());
            let end = (at + length).min(bytes.len());
            bytes.splice(at..end, insert.bytes());
        }
        let files = project(&[("compose.yaml", &bytes), ("key.txt", b"k")]);
        if let Ok(loaded) = read(&files) {
            let _ = loaded.project.config_yaml();
            let _ = translate(&loaded.project, &TranslateOptions::default(), &files);
        }
    }

    #[test]
    fn any_attribute_with_any_value_never_panics(
        key in "command|ports|volumes|environment|deploy|healthcheck|networks|depends_on|extends|build|ulimits|secrets|env_file|tmpfs|logging|expose|devices|extra_hosts|develop|gpus",
        value in r"(~|1|-1|1\.5|true|x|'a:b:c:d'|\[\]|\{\}|\[1\]|\[x, ~\]|\[\{\}\]|\{a: 1\}|\{a: ~\}|\{a: \{b: \[~\]\}\}|\[\[\]\]|'')",
        over in r"(~|1|x|\[\]|\{\}|\[a\]|\{a: \{\}\}|\[\{target: 1\}\])",
    ) {
        let base = format!("services:\n  a: {{image: x, {key}: {value}}}\n");
        let top = format!("services:\n  a: {{image: x, {key}: {over}}}\n");
        let files = project(&[("compose.yaml", base.as_bytes()), ("compose.override.yml", top.as_bytes())]);
        if let Ok(loaded) = read(&files) {
            let _ = translate(&loaded.project, &TranslateOptions::default(), &files);
        }
    }
}

#[test]
fn discovers_compose_files_and_project_directory_and_name_like_docker() {
    let app = b"services: {a: {image: x}}".as_slice();
    let files = project(&[
        ("compose.yml", app),
        ("docker-compose.yml", b"not read"),
        ("other/one.yaml", b"name: Some Name!\nservices: {a: {image: one, volumes: ['./d:/d']}}"),
        ("other/two.yaml", b"services: {a: {image: two}}"),
        ("vars.env", b"COMPOSE_PROFILES=p\n"),
    ]);

    let options = |change: &dyn Fn(&mut LoadOptions)| {
        let mut options = LoadOptions { working_dir: "/shop/deep/er".into(), ..LoadOptions::default() };
        change(&mut options);
        load(&options, &files).map(|loaded| loaded.project)
    };

    let env = |options: &mut LoadOptions, key: &str, value: &str| {
        options.env.insert(key.into(), value.into());
    };
    let upward = options(&|_| {}).unwrap();
    assert_eq!((upward.name.as_str(), upward.files[0].as_str()), ("shop", "/shop/compose.yml"));
    assert!(upward.named_by_directory);

    let listed = options(&|o| {
        env(o, "COMPOSE_FILE", "../../other/one.yaml;../../other/two.yaml");
        env(o, "COMPOSE_PATH_SEPARATOR", ";");
    });
    let listed = listed.unwrap();
    let a = listed.service("a").unwrap();
    assert_eq!((listed.name.as_str(), a.image()), ("somename", Some("two")));
    assert_eq!(a.list(&["volumes"])[0].get("source").unwrap().as_str(), Some("/shop/other/d"));

    let given = options(&|o| env(o, "COMPOSE_PROJECT_NAME", "given")).unwrap();
    assert_eq!((given.name.as_str(), given.named_by_directory, listed.named_by_directory), ("given", false, false));
    assert!(
        options(&|o| o.project_name = Some("Bad".into())).unwrap_err().to_string().contains("invalid project name")
    );
    assert_eq!(options(&|o| env(o, "COMPOSE_ENV_FILES", "../../vars.env")).unwrap().profiles, ["p"]);

    let stdin = options(&|o| (o.files, o.stdin) = (vec!["-".into()], Some(app.to_vec())));
    assert_eq!(stdin.unwrap().directory, Path::new("/shop/deep/er"));
}

#[test]
fn naming_a_service_activates_its_profiles_and_its_dependencies() {
    let named = |text: &str, names: &[&str]| {
        let services = names.iter().map(|name| (*name).to_owned()).collect();
        let files = project(&[("compose.yaml", text.as_bytes())]);
        load(&LoadOptions { working_dir: "/shop".into(), services, ..LoadOptions::default() }, &files)
    };

    let text = "services:\n  a: {image: x, profiles: [p], depends_on: [b]}\n  b: {image: x}\n  c: {image: x}\n";
    assert_eq!(named(text, &[]).unwrap().project.service_names(), ["b", "c"]);
    assert_eq!(named(text, &["a"]).unwrap().project.service_names(), ["a", "b"]);
    assert_eq!(named(text, &["nope"]).unwrap_err().to_string(), "no such service: nope");

    let text = "services:\n  db: {image: x, profiles: [p]}\n  web: {image: x, depends_on: [db]}\n";
    assert_eq!(
        named(text, &["db"]).unwrap().project.service_names(),
        ["db"],
        "a selected service may also be a dependency of unselected services"
    );
    assert_eq!(named(text, &["db", "web"]).unwrap().project.service_names(), ["db", "web"]);
    assert!(named(text, &["web"]).unwrap_err().to_string().contains("--profile p"));
}

#[test]
fn small_files_cannot_expand_without_limit() {
    let text = "x".repeat(100_000);
    let services = |body: &str| (0..2_000).map(|at| format!("  s{at}: {body}\n")).collect::<Vec<_>>().concat();
    let doubling = |times: usize| format!("A=x\n{}", "A=$A$A\n".repeat(times));
    let anchors = (0..90).map(|at| format!("&a{at} [")).collect::<Vec<_>>().concat();
    for (kind, file, env) in [
        ("aliases", format!("x-a: &a {text}\nservices:\n{}", services("{image: *a}")), String::new()),
        ("nested anchors", format!("x-a: {anchors}{}{}", "1,".repeat(20_000), "]".repeat(90)), String::new()),
        ("extends", format!("services:\n  a: {{image: {text}}}\n{}", services("{extends: a}")), String::new()),
        ("key paths", format!("x-{text}:\n{}", services("!reset")), String::new()),
        ("variables", format!("services:\n{}", services("{image: $A}")), doubling(20)),
        ("env_file", format!("services:\n{}", services("{image: x, env_file: .env}")), doubling(20)),
        (".env", "services: {}".into(), doubling(30)),
        ("comments", format!("services:\n{}", services("{image: x, env_file: .env}")), format!("#{text}")),
        ("listed variables", format!("services:\n{}", services("{image: x, environment: [A]}")), doubling(20)),
        ("secrets", format!("services: {{}}\nsecrets:\n{}", services("{environment: A}")), doubling(20)),
        ("expose", format!("services:\n{}", services("{image: x, expose: [1-65535]}")), String::new()),
        ("ports", format!("services:\n{}", services("{image: x, ports: [1-16000]}")), String::new()),
        (
            "hooks",
            format!("services: {{a: {{image: {text}, pre_start: [{}]}}}}", "{command: [a]},".repeat(2_000)),
            String::new(),
        ),
    ] {
        let result = read(&project(&[("compose.yaml", file.as_bytes()), (".env", env.as_bytes())]));
        let message = result.map(drop).expect_err(kind).to_string();
        assert_eq!(message.matches("expands to more than 128 MiB").count(), 1, "{kind}");
    }
}

#[test]
fn file_that_many_services_read_cannot_expand_without_limit() {
    let service = |at| format!("  s{at}: {{image: x, security_opt: [seccomp=profile.json]}}\n");
    let file = format!("services:\n{}", String::from_iter((0..300).map(service)));
    let profile = format!("{{}}{}", " ".repeat(500_000));
    let files = project(&[("compose.yaml", file.as_bytes()), ("profile.json", profile.as_bytes())]);

    let result = translate(&read(&files).unwrap().project, &TranslateOptions::default(), &files);
    let message = result.map(drop).unwrap_err().to_string();
    assert_eq!(message.matches("expands to more than 128 MiB").count(), 1, "{message}");
}
