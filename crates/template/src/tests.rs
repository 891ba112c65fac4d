//! Compares the results of templates with those of Go's `text/template`.

use std::collections::BTreeMap;

use serde_json::json;

use super::{Budget, FunctionMode, MissingField, Template, Value};

const GOLDEN: &str = include_str!("golden.txt");

fn data() -> Value {
    Value::from(&json!({
        "ID": "0123456789abcdef",
        "Names": "web",
        "Size": 42,
        "Ratio": 0.5,
        "Ready": true,
        "Env": ["A=b", "C=d"],
        "Cmd": null,
        "Labels": { "b": "two", "a": "one", "com.x/y": "z" },
        "Networks": {},
        "Mounts": [
            { "Type": "bind", "Source": "/src", "RW": true },
            { "Type": "volume", "Source": "data", "RW": false },
        ],
        "State": { "Status": "running", "Running": true, "Pid": 7, "Health": null },
        "Html": "<a href=\"x\">'&'</a>",
    }))
}

fn run(text: &str, data: &Value, missing: MissingField) -> String {
    let result = Template::parse(text).and_then(|template| template.execute(data, missing, FunctionMode::Standard));
    result.unwrap_or_else(|error| format!("ERROR {error}"))
}

#[test]
fn output_matches_go_golden_file() {
    let data = data();
    let mut lines = GOLDEN.lines().filter(|line| !line.starts_with("# ") && !line.is_empty());
    let mut wrong = Vec::new();
    let mut count = 0;
    while let (Some(template), Some(expected)) = (lines.next(), lines.next()) {
        let text = template.replace('⏎', "\n").replace('⇥', "\t");
        let found = run(&text, &data, MissingField::Field("main.Data")).replace('\n', "⏎").replace('\t', "⇥");
        let expected = expected.strip_prefix("    ").unwrap();
        if found != expected {
            wrong.push(format!("{template}\n  Go:   {expected}\n  Orca: {found}"));
        }
        count += 1;
    }

    assert!(wrong.is_empty(), "{} of {count}:\n{}", wrong.len(), wrong.join("\n"));
    assert!(count > 200, "{count}");
}

#[test]
fn omitted_fields_of_a_service_are_empty() {
    let task = json!({"ContainerSpec": {"Image": "web", "Isolation": "default"}});
    let service = Value::from(&json!({"Spec": {"TaskTemplate": task}, "Endpoint": {"Spec": {"Mode": "vip"}}}));

    for (text, expected) in [
        ("{{range .Endpoint.Ports}}x{{end}}", ""),
        ("{{len .Endpoint.Spec.Ports}}", "0"),
        ("{{json .UpdateStatus}}", "null"),
        ("{{.Spec.TaskTemplate.ContainerSpec.TTY}}", "false"),
        ("{{range .Spec.TaskTemplate.Placement.Constraints}}x{{end}}", ""),
    ] {
        assert_eq!(run(text, &service, MissingField::Key), expected, "{text}");
    }
}

#[test]
fn missing_field_errors_match_docker_inspect() {
    let render = |text| run(text, &data(), MissingField::Key);
    assert_eq!(
        render("{{.Nope}}"),
        r#"ERROR template: :1:2: executing "" at <.Nope>: map has no entry for key "Nope""#
    );
    assert_eq!(
        render("{{.State.Nope}}"),
        r#"ERROR template: :1:8: executing "" at <.State.Nope>: map has no entry for key "Nope""#
    );
    assert_eq!(render("{{.Labels.nope}}"), "<no value>");
    assert_eq!(render("{{.Id}}"), render("{{.ID}}"), "Go and JSON field names must both work");
    assert!(render("{{.ID.More}}").ends_with("can't evaluate field More in type interface {}"));
}

#[test]
fn table_rows_support_label_method_and_table_headers_bypass_functions() {
    let labels = BTreeMap::from([("a.b".to_owned(), "c,d".to_owned())]);
    let row = Value::row(&json!({ "ID": "abc", "Labels": "a.b=c,d" }), labels);
    let missing = MissingField::Field("*formatter.ContainerContext");
    assert_eq!(run(r#"{{.Label "a.b"}}|{{.Label "x"}}|{{"a.b" | .Label}}"#, &row, missing), "c,d||c,d");
    assert!(run("{{.Label}}", &row, missing).contains("wrong number of args for Label: want 1 got 0"));
    let header = Value::header(BTreeMap::from([("ID".to_owned(), Value::Text("CONTAINER ID".into()))]));
    let template = Template::parse(r#"{{truncate (lower .ID) 3}}|{{json .ID}}|{{.OtherThing}}|{{.Label "a.my-team"}}"#);
    let header = template.unwrap().execute(&header, missing, FunctionMode::Headers);
    assert_eq!(header.unwrap(), "CONTAINER ID|CONTAINER ID|OTHER THING|MY TEAM");
}

#[test]
fn supports_range_over_int_and_else_with() {
    let render = |text| run(text, &data(), MissingField::Key);
    assert_eq!(render("{{range $i := 3}}{{$i}}{{else}}x{{end}}"), "012");
    assert_eq!(render("{{range 0}}a{{else}}x{{end}}"), "x");
    assert_eq!(render("{{with .Cmd}}a{{else with .Names}}{{.}}{{else}}c{{end}}"), "web");
}

#[test]
fn deep_nesting_does_not_overflow_the_stack() {
    let deep = format!("{}1{}", "{{(", ")}}");
    assert_eq!(run(&deep, &data(), MissingField::Key), "1");
    for text in [
        "(".repeat(10_000),
        "{{if 1}}".repeat(10_000),
        format!("{{{{{}1{}}}}}", "(".repeat(10_000), ")".repeat(10_000)),
    ] {
        let _ = run(&text, &data(), MissingField::Key);
    }
    let endless = r#"{{define "T"}}{{template "T" .}}{{end}}{{template "T" .}}"#;
    assert!(run(endless, &data(), MissingField::Key).contains("exceeded maximum template depth"));
}

proptest::proptest! {
    #[test]
    fn arbitrary_template_never_panics(text in r#"(\{\{|\}\}|-| |\.|\$x|:=|=|"|'|`|\(|\)|\||if|end|else|range|len|.ID|printf|%d|1|é|/\*|\*/){0,24}"#) {
        let _ = run(&text, &data(), MissingField::Key);
    }
}

#[test]
fn custom_functions_call_lookup_callback() {
    let find = |name: &str, text: &str| match (name, text) {
        ("secret", "key") => Ok("hunter2".to_owned()),
        (name, text) => Err(format!("no {name} {text:?}")),
    };
    let run = |text: &str| {
        let template = Template::parse_with(text, &["secret", "env"])?;
        template.execute(&data(), MissingField::Key, FunctionMode::Lookup(&find))
    };
    assert_eq!(run("{{ secret \"key\" | upper }} {{ .Names | printf \"%s-%s\" \"a\" }}").unwrap(), "HUNTER2 a-web");
    assert!(run("{{ env \"X\" }}").unwrap_err().to_string().contains("error calling env: no env \"X\""));
    assert!(run("{{ secret }}").unwrap_err().to_string().contains("wrong number of args for secret: want 1 got 0"));
    assert!(run("{{ secret 1 }}").unwrap_err().to_string().contains("expected string; found 1"));
    assert!(run("{{ config \"x\" }}").unwrap_err().to_string().contains("function \"config\" not defined"));
    assert!(Template::parse("{{ secret \"key\" }}").is_err());
}

#[test]
fn recursive_templates_terminate() {
    let twice = "{{define \"a\"}}{{template \"a\"}}{{template \"a\"}}{{end}}{{template \"a\"}}";
    assert!(run(twice, &data(), MissingField::Key).starts_with("ERROR"));
    let wide = "{{define \"b\"}}x{{end}}{{range $i, $e := .Mounts}}{{template \"b\"}}{{end}}";
    assert_eq!(run(wide, &data(), MissingField::Key), "xx");

    let mut doubling = String::from("{{define \"t0\"}}x{{end}}");
    for level in 1..60 {
        let below = level - 1;
        doubling += &format!(
            "{{{{define \"t{level}\"}}}}{{{{template \"t{below}\"}}}}{{{{template \"t{below}\"}}}}{{{{end}}}}"
        );
    }

    let error = run(&(doubling + "{{template \"t59\"}}"), &data(), MissingField::Key);
    assert!(error.contains("exceeded maximum work"), "{error}");
}

#[test]
fn endless_loops_and_oversized_values_fail_with_limit_errors() {
    let define = |body: &str| format!("{{{{define \"T\"}}}}{body}{{{{end}}}}{{{{template \"T\"}}}}");
    let deep = define(&format!("{}{{{{template \"T\"}}}}{}", "{{if 1}}".repeat(90), "{{end}}".repeat(90)));
    let long = "{{$x := \"abcdefgh\"}}{{range 17}}{{$x = print $x $x}}{{end}}";
    for (text, expected) in [
        ("{{range 9223372036854775807}}{{end}}".to_owned(), "maximum work"),
        ("{{$y := 1}}".repeat(1000), "variables"),
        (format!("{{{{range 9999}}}}{{{{$.Labels{}}}}}{{{{end}}}}", ".nope".repeat(9999)), "maximum work"),
        (format!("{{{{range ${} := 9999}}}}{{{{end}}}}", "x".repeat(9999)), "maximum work"),
        ("{{1}}".repeat(40_000), "tokens"),
        (deep, "maximum template depth"),
        (format!("{long}{}", "{{$y := $x}}".repeat(100)), "maximum work"),
        (format!("{long}{}{}", "{{with $x}}".repeat(80), "{{end}}".repeat(80)), "maximum work"),
        ("{{$x := \"x\"}}{{range 60}}{{$x = print $x $x}}{{end}}".to_owned(), "maximum work"),
        (format!("{long}{{{{len (print{})}}}}", " $x".repeat(1000)), "maximum work"),
        (format!("{long}{{{{len (split $x \"\")}}}}"), "substrings"),
        (format!("{long}{{{{len (join (split \"{}\" \",\") $x)}}}}", ",".repeat(1000)), "too long"),
        (format!("{{{{len (printf \"{}\"{})}}}}", "%999999d".repeat(1000), " 1".repeat(1000)), "maximum work"),
    ] {
        let output = run(&text, &data(), MissingField::Key);
        assert!(output.starts_with("ERROR"), "{expected}: {}", &output[..output.len().min(300)]);
        assert!(output.contains(expected), "{expected}: {}", &output[..output.len().min(300)]);
    }

    let wide = format!("{{{{printf \"%999999s\" (split \"{}\" \",\")}}}}", ",".repeat(1000));
    assert_eq!(run(&wide, &data(), MissingField::Key), "%!(BADWIDTH)");
}

#[test]
fn every_verb_accepts_a_large_width_and_precision() {
    let printf = |args: &str| run(&format!("{{{{printf {args}}}}}"), &data(), MissingField::Key);
    let zeros = "0".repeat(69_999);

    assert_eq!(printf(r#""%.70000f" 1.5"#), format!("1.5{zeros}"));
    assert_eq!(printf(r#""%.70000e" 1.5"#), format!("1.5{zeros}e+00"));
    assert_eq!(printf(r#""%.70000g" 1.5"#), "1.5");
    assert_eq!(printf(r#""%.*d" 70000 -7"#), format!("-{zeros}7"));

    for verb in "vTtdxXoObcqUeEfFgGs".chars() {
        for value in ["-7", "5e-324", "1e308", "0.0001", ".Names", ".State"] {
            let output = printf(&format!(r#""%+070000.70000{verb}" {value}"#));
            assert!(output.len() >= 70_000, "%{verb} of {value}");
        }
    }
}

#[test]
fn executions_share_their_budget() {
    let comment = format!("{{{{/*{}*/}}}}", " ".repeat(1 << 20));
    for text in ["output", "{{range 60000}}{{end}}", r#"{{$x := printf "%999999d" 1}}"#, comment.as_str()] {
        let template = Template::parse(text).unwrap();
        let mut budget = Budget::new(100);
        let mut execute = || template.execute_within(&data(), MissingField::Key, FunctionMode::Standard, &mut budget);

        assert!(execute().is_ok(), "{text:.40}");
        assert!((0..20).any(|_| execute().is_err()), "{text:.40}");
    }
}
