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
fn rules_use_docker_names_and_messages() {
    for (text, expected) in [
        ("FROM scratch AS BadName", "StageNameCasing: Stage name 'BadName' should be lowercase (line 1)"),
        (
            "FROM scratch AS scratch",
            "ReservedStageName: Stage name should not use the same name as reserved stage \"scratch\" (line 1)",
        ),
        ("FROM scratch as a", "FromAsCasing: 'as' and 'FROM' keywords' casing do not match (line 1)"),
        ("FROM scratch\nLABEL a=1 \\\n\n b=2\n", "NoEmptyContinuation: Empty continuation line (line 4)"),
        (
            "FROM scratch\ncopy a /\nCOPY b /",
            "ConsistentInstructionCasing: Command 'copy' should match the case of the command majority (uppercase) (line 2)",
        ),
        (
            "FROM scratch AS b\nFROM scratch AS b",
            "DuplicateStageName: Duplicate stage name \"b\", stage names should be unique (line 2)",
        ),
        (
            "FROM scratch\nCMD a",
            "JSONArgsRecommended: JSON arguments recommended for CMD to prevent unintended behavior related to OS signals (line 2)",
        ),
        (
            "FROM scratch\nMAINTAINER me",
            "MaintainerDeprecated: Maintainer instruction is deprecated in favor of using label (line 2)",
        ),
        (
            "FROM scratch$BULIDPLATFORM",
            "UndefinedArgInFrom: FROM argument 'BULIDPLATFORM' is not declared (did you mean BUILDPLATFORM?) (line 1)",
        ),
        (
            "FROM scratch\nWORKDIR app/\nWORKDIR x",
            "WorkdirRelativePath: Relative workdir \"app/\" can have unexpected results if the base image changes (line 2)",
        ),
        (
            "FROM scratch\nENV PATH=$PAHT:/bin",
            "UndefinedVar: Usage of undefined variable '$PAHT' (did you mean $PATH?) (line 2)",
        ),
        (
            "FROM scratch\nCMD [\"a\"]\nENV a=b\nCMD [\"b\"]",
            "MultipleInstructionsDisallowed: Multiple CMD instructions should not be used in the same stage because only the last one will be used (line 2)",
        ),
        (
            "FROM scratch\nENV a b",
            "LegacyKeyValueFormat: \"ENV key=value\" should be used instead of legacy \"ENV key value\" format (line 2)",
        ),
        (
            "FROM --platform=$TARGETPLATFORM scratch",
            "RedundantTargetPlatform: Setting platform to predefined $TARGETPLATFORM in FROM is redundant as this is the default behavior (line 1)",
        ),
        (
            "FROM --platform=linux/amd64 scratch",
            "FromPlatformFlagConstDisallowed: FROM --platform flag should not use constant value \"linux/amd64\" (line 1)",
        ),
        (
            "FROM scratch\nARG GIT_TOKEN PUBLIC_KEY monkey",
            "SecretsUsedInArgOrEnv: Do not use ARG or ENV instructions for sensitive data (ARG \"GIT_TOKEN\") (line 2)",
        ),
        (
            "FROM scratch\nEXPOSE 80/tcp 81/TcP",
            "ExposeProtoCasing: Defined protocol '81/TcP' in EXPOSE instruction should be lowercase (line 2)",
        ),
        (
            "FROM scratch\nEXPOSE 8080:80",
            "ExposeInvalidFormat: EXPOSE instruction should not define an IP address or host-port mapping, found '8080:80' (line 2)",
        ),
    ] {
        assert_eq!(lint_all(text, &[]).unwrap(), [expected], "{text}");
    }

    let image = "ARG V\nFROM busybox:latest$V\nFROM busybox:$V-x\n";
    let invalid =
        "InvalidDefaultArgInFrom: Default value for ARG busybox:$V-x results in empty or invalid base image name";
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
