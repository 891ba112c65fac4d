use std::collections::{BTreeMap, BTreeSet};

use oci::manifest::{Platform, RunConfig};
use proptest::prelude::*;

use super::super::{Base, Dockerfile, Graph, Options, declared_epoch, parse_trigger};

fn options(target: Option<&str>, args: &[(&str, &str)], contexts: &[&str]) -> Options {
    let platform = || Platform { os: "linux".into(), architecture: "amd64".into(), variant: None };
    Options {
        target: target.map(str::to_owned),
        args: args.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect::<BTreeMap<_, _>>(),
        contexts: contexts.iter().map(|name| (*name).to_owned()).collect::<BTreeSet<_>>(),
        platform: platform(),
        host: platform(),
    }
}

fn plan(text: &str, options: &Options) -> Result<Graph, String> {
    Graph::plan(&Dockerfile::parse(text).unwrap(), options).map_err(|error| error.to_string())
}

const FILE: &str = "ARG V=12\nFROM debian:$V AS base\nRUN a\nFROM base AS one\nRUN b\nFROM base AS unused\nRUN c\n\
    FROM alpine AS tool\nFROM scratch\nCOPY --from=one /x /x\nCOPY --from=3 /y /y\nCOPY --from=busybox:1 /z /z\n";

#[test]
fn plans_only_stages_the_target_needs() {
    let graph = plan(FILE, &options(None, &[], &[])).unwrap();
    assert_eq!((graph.target, graph.order.as_slice()), (4, &[0, 1, 3, 4][..]));
    assert!(graph.stages[2].is_none());
    let last = graph.stages[4].as_ref().unwrap();
    assert_eq!((last.base.clone(), last.dependencies.clone()), (Base::Scratch, BTreeSet::from([1, 3])));
    assert_eq!(last.images, BTreeSet::from(["busybox:1".to_owned()]));
    assert_eq!(graph.stages[0].as_ref().unwrap().base, Base::Image("debian:12".into()));
    assert_eq!(plan(FILE, &options(Some("ONE"), &[], &[])).unwrap().order, [0, 1]);
    assert_eq!(plan(FILE, &options(Some("2"), &[], &[])).unwrap().order, [0, 2]);
    let other = plan(FILE, &options(Some("base"), &[("V", "13")], &[])).unwrap();
    assert_eq!(other.stages[0].as_ref().unwrap().base, Base::Image("debian:13".into()));
}

#[test]
fn chains_of_stages_are_limited() {
    for link in ["FROM sN", "FROM scratch\nCOPY --from=sN / /", "FROM scratch\nRUN --mount=from=sN,target=/a b"] {
        let chain = |stages: usize| {
            let stage = |number: usize| {
                let (from, rest) = link.split_once('\n').unwrap_or((link, ""));
                format!("{from} AS s{number}\n{rest}\n").replace("sN", &format!("s{}", number - 1))
            };
            let text = format!("FROM scratch AS s0\n{}", String::from_iter((1..stages).map(stage)));
            plan(&text, &options(None, &[], &[]))
        };

        assert_eq!(chain(1000).unwrap().order, Vec::from_iter(0..1000));
        assert!(chain(1001).unwrap_err().ends_with("the build needs more than 1000 stages"), "{link}");
    }
}

#[test]
fn named_contexts_override_stages_and_images() {
    let graph = plan(FILE, &options(None, &[], &["base", "busybox:1"])).unwrap();
    assert!(graph.stages[0].is_none());
    assert_eq!(graph.stages[1].as_ref().unwrap().base, Base::Context("base".into()));
    assert!(graph.stages[4].as_ref().unwrap().images.is_empty());
    // Different spellings of an image reference match the same context.
    let text = "FROM docker.io/library/debian\nCOPY --from=busybox /a /b\nCOPY --from=busybox:1 /a /b\n";
    let graph = plan(text, &options(None, &[], &["debian:latest", "busybox:latest"])).unwrap();
    let only = graph.stages[0].as_ref().unwrap();
    assert_eq!((only.base.clone(), only.images.len()), (Base::Context("debian:latest".into()), 1));
}

#[test]
fn planning_errors_report_the_line() {
    for (text, target, part) in [
        ("FROM a AS x\nCOPY --from=y . .\nFROM x AS y\n", None, "line 3: circular dependency detected on stage: y"),
        ("FROM a AS x\nRUN --mount=from=y,target=/a b\nFROM x AS y\n", None, "circular"),
        ("FROM a AS x\nCOPY --from=x . .\n", None, "circular"),
        (
            "FROM a\nRUN --mount=type=bnd,target=/a x\n",
            None,
            "line 2: unsupported mount type \"bnd\" (did you mean bind?)",
        ),
        ("FROM a\nRUN --mount=tgt=/x x\n", None, "line 2: unexpected key \"tgt\""),
        (
            "FROM a\nRUN --mount=type=cache,target=/c,size=1g x\n",
            None,
            "line 2: --mount=type=cache does not support size",
        ),
        (
            "FROM a\nRUN --mount=type=cache,target=/c,source=a x\n",
            None,
            "line 2: --mount=type=cache does not support source",
        ),
        ("FROM a\nRUN --mount=target=/c,uid=1 x\n", None, "line 2: --mount=type=bind does not support uid"),
        ("FROM $x\n", None, "line 1: base name ($x) should not be blank"),
        ("FROM a\nCOPY --from=7 a b\n", None, "line 2: invalid --from=7"),
        ("FROM a\nCOPY --from=$x a b\n", None, "not expanded"),
        ("FROM a AS builder\n", Some("bilder"), "target stage \"bilder\" could not be found (did you mean builder?)"),
        ("FROM --platform=moon a\n", None, "invalid platform"),
        (
            "FROM --platform=$BULIDPLATFORM a\n",
            None,
            "empty platform value from expression $BULIDPLATFORM (did you mean BUILDPLATFORM?)",
        ),
        ("FROM a\nRUN --mount=from=b$x,target=/a b\n", None, "line 2: variables are not expanded in --from=b$x"),
    ] {
        let error = plan(text, &options(target, &[], &[])).unwrap_err();
        assert!(error.contains(part), "{text:?} gave {error}");
    }
}

/// Plans a Dockerfile whose last stage inherits the ONBUILD `trigger` from its base.
fn triggered(text: &str, trigger: &str) -> Result<Graph, String> {
    let file = Dockerfile::parse(text).unwrap();
    let options = options(None, &[], &[]);
    let mut graph = Graph::plan(&file, &options).unwrap();
    let last = file.stages.len() - 1;
    let trigger = parse_trigger(trigger, file.stages[last].span).unwrap();
    graph.add_triggers(&file, &options, last, &[trigger]).map_err(|error| error.to_string()).map(|()| graph)
}

#[test]
fn onbuild_triggers_add_stage_dependencies() {
    let text = "FROM a AS tool\nFROM a AS build\nRUN --mount=type=$T,from=tool,target=/t x\nFROM b AS app\n";
    let graph = triggered(text, "COPY --from=build /x /x").unwrap();
    assert_eq!(graph.order, [2, 0, 1]);
    assert_eq!(graph.stages[2].as_ref().unwrap().dependencies, BTreeSet::from([1]));
    assert_eq!(triggered(text, "RUN make").unwrap().order, [2]);
    let looping = "FROM a AS x\nCOPY --from=app /x /x\nFROM b AS app\n";
    for (text, trigger) in [(text, "COPY --from=app /x /x"), (looping, "RUN --mount=from=x,target=/x make")] {
        let error = triggered(text, trigger).unwrap_err();
        assert!(error.contains("circular dependency detected on stage: app"), "{error}");
    }
    assert!(triggered(text, "COPY --from=7 /x /x").unwrap_err().contains("line 4: invalid --from=7"));
}

#[test]
fn target_stage_is_a_predefined_argument() {
    for (target, expected) in [(None, "default"), (Some("one"), "one")] {
        let graph = plan(FILE, &options(target, &[], &[])).unwrap();
        assert_eq!(graph.global.value(&RunConfig::default(), "TARGETSTAGE").as_deref(), Some(expected));
    }
}

#[test]
fn duplicate_stage_name_resolves_to_last_definition() {
    let graph = plan("FROM a AS x\nFROM x AS x\nFROM x\n", &options(None, &[], &[])).unwrap();
    assert_eq!((graph.order, graph.stages[2].as_ref().unwrap().base.clone()), (vec![0, 1, 2], Base::Stage(1)));
    let target = plan("FROM a AS x\nFROM b AS x\nFROM c\n", &options(Some("x"), &[], &[])).unwrap();
    assert_eq!(target.target, 1);
}

#[test]
fn global_arg_sets_the_epoch_unless_the_caller_clears_it() {
    let epoch = |text: &str, args: &[(&str, &str)]| {
        declared_epoch(&Dockerfile::parse(text).unwrap(), &options(None, args, &[]))
    };

    assert_eq!(epoch("ARG T=7\nARG SOURCE_DATE_EPOCH=$T\nFROM a", &[]), Some(7));
    assert_eq!(epoch("ARG SOURCE_DATE_EPOCH=7\nFROM a", &[("SOURCE_DATE_EPOCH", "")]), None);
    assert_eq!(epoch("ARG SOURCE_DATE_EPOCH=context\nFROM a", &[]), None);
    assert_eq!(epoch("FROM a\nARG SOURCE_DATE_EPOCH=7", &[]), None);
}

#[test]
fn global_args_apply_when_redeclared_in_stage() {
    let file =
        Dockerfile::parse("ARG A=1\nARG B=$A-2\nFROM a\nARG B\nARG C=c$B\nARG TARGETARCH\nARG D E=$D\n").unwrap();
    let options = options(None, &[("D", "given")], &[]);
    let graph = Graph::plan(&file, &options).unwrap();
    let mut scope = super::super::Scope::default();
    let mut config = RunConfig::default();
    for instruction in &file.stages[0].instructions {
        if let super::super::Kind::Arg(args) = &instruction.kind {
            scope.declare(args, &options.args, &graph.global, &config, '\\').unwrap();
        }
    }

    let values: Vec<_> = scope.values().collect();
    assert_eq!(values, [("B", "1-2"), ("C", "c1-2"), ("TARGETARCH", "amd64"), ("D", "given"), ("E", "given")]);
    // If ARG and ENV set the same name, the later instruction wins.
    config.set_env("B", "env");
    assert_eq!(scope.value(&config, "B").as_deref(), Some("1-2"));

    scope.unset_overridden(|name| name == "B");
    assert_eq!((scope.value(&config, "B").as_deref(), scope.values().count()), (Some("env"), 4));
    assert_eq!(scope.value(&config, "A"), None);
}

proptest! {
    #[test]
    fn build_order_is_topological_without_duplicates(edges in proptest::collection::vec(0usize..8, 1..8)) {
        let mut text = String::new();
        for (index, edge) in edges.iter().enumerate() {
            text.push_str(&format!("FROM image AS s{index}\n"));
            if *edge < edges.len() {
                text.push_str(&format!("COPY --from=s{edge} /a /b\n"));
            }
        }
        if let Ok(graph) = plan(&text, &options(None, &[], &[])) {
            for (at, stage) in graph.order.iter().enumerate() {
                let planned = graph.stages[*stage].as_ref().unwrap();
                prop_assert!(planned.dependencies.iter().all(|need| graph.order[..at].contains(need)));
            }
            let unique: BTreeSet<usize> = graph.order.iter().copied().collect();
            prop_assert_eq!(unique.len(), graph.order.len());
            prop_assert!(unique.contains(&graph.target));
        }
    }
}
