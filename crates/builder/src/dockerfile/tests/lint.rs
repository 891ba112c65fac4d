use std::collections::{BTreeMap, BTreeSet};

use oci::manifest::{Platform, RunConfig};
use proptest::prelude::*;

use super::super::{Dockerfile, Finding, Graph, LintConfig, LintInput, Options, Span, lint};

fn options() -> Options {
    let platform = || Platform { os: "linux".into(), architecture: "amd64".into(), variant: None };
    let args = BTreeMap::new();
    let contexts = BTreeSet::new();
    Options { target: None, args, contexts, platform: platform(), host: platform() }
}

/// Lints all stages. Returns the findings, or the stages whose base image config is needed.
fn lint_all(text: &str, bases: &[(usize, RunConfig)]) -> Result<Vec<String>, BTreeSet<usize>> {
    let options = options();
    let file = Dockerfile::parse(text).unwrap();
    let mut graph = Graph::plan(&file, &options).unwrap();
    (0..file.stages.len()).for_each(|stage| graph.add_stage(&file, &options, stage).unwrap());
    let checks = file.directives.check.clone().unwrap_or_default();
    let bases = bases.iter().cloned().collect();
    let found = lint(LintInput { file: &file, options: &options, graph: &graph, checks: &checks, bases: &bases })?;
    Ok(found.iter().map(ToString::to_string).collect())
}

#[test]
fn each_rule_reports_its_name_message_and_line() {
    for (text, expected) in [
        ("FROM scratch AS BadName", "StageNameCasing: Write the stage name 'BadName' in lowercase (line 1)"),
        (
            "FROM scratch AS scratch",
            "ReservedStageName: \"scratch\" has a special meaning: choose another name for the stage (line 1)",
        ),
        ("FROM scratch as a", "FromAsCasing: 'as' and 'FROM' differ in case (line 1)"),
        (
            "FROM scratch\nLABEL a=1 \\\n\n b=2\n",
            "NoEmptyContinuation: A blank line interrupts this instruction (line 4)",
        ),
        (
            "FROM scratch\ncopy a /\nCOPY b /",
            "ConsistentInstructionCasing: Write 'copy' in uppercase, like the other instructions (line 2)",
        ),
        ("FROM scratch AS b\nFROM scratch AS b", "DuplicateStageName: An earlier stage is also named \"b\" (line 2)"),
        (
            "FROM scratch\nCMD a",
            "JSONArgsRecommended: CMD runs in a shell, which may not pass signals on: write a JSON array (line 2)",
        ),
        (
            "FROM scratch\nMAINTAINER me",
            "MaintainerDeprecated: MAINTAINER is obsolete: use LABEL org.opencontainers.image.authors (line 2)",
        ),
        (
            "FROM scratch$BULIDPLATFORM",
            "UndefinedArgInFrom: No ARG before the first FROM declares 'BULIDPLATFORM' (did you mean BUILDPLATFORM?) (line 1)",
        ),
        (
            "FROM scratch\nWORKDIR app/\nWORKDIR x",
            "WorkdirRelativePath: WORKDIR \"app/\" depends on the base image's directory: use an absolute path (line 2)",
        ),
        (
            "FROM scratch\nENV PATH=$PAHT:/bin",
            "UndefinedVar: No ARG or ENV defines '$PAHT' (did you mean $PATH?) (line 2)",
        ),
        (
            "FROM scratch\nCMD [\"a\"]\nENV a=b\nCMD [\"b\"]",
            "MultipleInstructionsDisallowed: This CMD has no effect, because a later one in the stage replaces it (line 2)",
        ),
        (
            "FROM scratch\nENV a b",
            "LegacyKeyValueFormat: ENV without = is the old syntax: write ENV NAME=VALUE (line 2)",
        ),
        (
            "FROM --platform=$TARGETPLATFORM scratch",
            "RedundantTargetPlatform: --platform=$TARGETPLATFORM is the default: remove it (line 1)",
        ),
        (
            "FROM --platform=linux/amd64 scratch",
            "FromPlatformFlagConstDisallowed: This stage is always built for \"linux/amd64\", whichever platform is requested (line 1)",
        ),
        (
            "FROM scratch\nARG GIT_TOKEN PUBLIC_KEY monkey",
            "SecretsUsedInArgOrEnv: ARG \"GIT_TOKEN\" may leak a secret into the image: use RUN --mount=type=secret (line 2)",
        ),
        (
            "FROM scratch\nEXPOSE 80/tcp 81/TcP",
            "ExposeProtoCasing: Write the protocol of '81/TcP' in lowercase (line 2)",
        ),
        (
            "FROM scratch\nEXPOSE 8080:80",
            "ExposeInvalidFormat: EXPOSE cannot publish '8080:80': give only the container's port (line 2)",
        ),
    ] {
        assert_eq!(lint_all(text, &[]).unwrap(), [expected], "{text}");
    }

    let image = "ARG V\nFROM busybox:latest$V\nFROM busybox:$V-x\n";
    let invalid =
        "InvalidDefaultArgInFrom: busybox:$V-x is not a valid image name without --build-arg: give its ARG a default";
    assert_eq!(lint_all(image, &[]).unwrap(), [format!("{invalid} (line 3)")]);
}

#[test]
fn clean_dockerfiles_and_skipped_rules_produce_no_findings() {
    for text in [
        "from scratch as a\ncopy a /\n",
        "ARG DEBUG\nFROM scratch${DEBUG}\nARG a=1 b=$a\nCOPY x$b$a /\nEXPOSE ${a:-80/TCP}\n",
        "FROM scratch AS a\nSHELL [\"/sh\"]\nARG foo\nWORKDIR /app\nFROM a\nCMD x\nWORKDIR y\nCOPY $foo /\n",
        "FROM --platform=linux/arm64 scratch AS arm64\nRUN echo $nobody\n",
        "FROM scratch AS a\nONBUILD ARG x\nFROM a\nCOPY $x /\n",
        "# check=skip=FromAsCasing,JSONArgsRecommended;error=true and a remark\nFROM scratch as a\nCMD x\n",
        "# check=skip=all\nFROM scratch as A\ncmd $x\nENV a $b\n",
    ] {
        assert_eq!(lint_all(text, &[]), Ok(Vec::new()), "{text}");
    }

    let wrong = |text: &str| LintConfig::parse(text).unwrap_err();
    assert!(wrong("skip").contains("\"skip\""));
    assert!(wrong("error=maybe").contains("error=maybe"));
    let error = Dockerfile::parse("# syntax=x\n# check=skipp=all\nFROM a\n").unwrap_err();
    assert_eq!((error.span.first, error.message.contains("skipp=all")), (2, true));
}

#[test]
fn lint_requests_base_image_config_only_when_needed() {
    let text = "FROM golang AS a\nCOPY $GOPATH /\nFROM a\nCMD x\n";
    assert_eq!(lint_all(text, &[]), Err(BTreeSet::from([0])));
    let mut base = RunConfig::default();
    assert_eq!(lint_all(text, &[(0, base.clone())]).unwrap().len(), 2);
    base.set_env("GOPATH", "/go");
    base.shell = Some(vec!["/sh".into()]);
    assert_eq!(lint_all(text, &[(0, base)]), Ok(Vec::new()));
    assert_eq!(lint_all(&format!("# check=skip=UndefinedVar,JSONArgsRecommended\n{text}"), &[]), Ok(Vec::new()));
}

#[test]
fn findings_link_to_docker_docs() {
    for (rule, page) in [("JSONArgsRecommended", "json-args-recommended"), ("UndefinedVar", "undefined-var")] {
        let finding = Finding { rule, message: String::new(), span: Span::line(1) };
        assert_eq!(finding.url(), format!("https://docs.docker.com/go/dockerfile/rule/{page}/"));
    }
}

proptest! {
    #[test]
    fn linting_arbitrary_file_does_not_panic(text in "((FROM|RUN|COPY|ENV|ARG|ONBUILD|WORKDIR|cmd|EXPOSE) [ -~]{0,20}(\\\\)?\\n){0,6}") {
        let text = format!("FROM scratch\n{text}");
        let is_valid = |file: &Dockerfile| file.stages.len() == 1 && Graph::plan(file, &options()).is_ok();
        if Dockerfile::parse(&text).as_ref().is_ok_and(is_valid) {
            let _ = lint_all(&text, &[]);
        }
    }
}
