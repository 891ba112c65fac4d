//! Tests for `x-orca-endpoints`.

use super::*;

const FILE: &str = "services:
  a:
    image: x
    x-orca-endpoints:
      - {names: [Web, web.test], ports: [80, '53:5353/udp', {name: http, port: 81, target: 8081}]}
      - {names: [all], headless: true, include_unready: true}
";

#[test]
fn endpoints_are_translated() {
    let stack = stack_of(FILE, &as_stack()).unwrap();
    let web = "name=web,name=web.test,port=80:80/tcp,port=53:5353/udp,port=http=81:8081/tcp";

    let found = Vec::from_iter(stack.services[0].endpoints.iter().map(ToString::to_string));
    assert_eq!(found, [web, "name=all,headless=true,include-unready=true"]);
}

#[test]
fn settings_that_cannot_work_are_errors() {
    assert!(translation_errors(FILE)[0].contains("needs a virtual IP"));
    assert!(stack_errors(FILE.replace("headless", "headles").leak())[0].contains("compose.yaml:6"));
    assert!(stack_errors(FILE.replace("[all]", "[web]").leak())[0].contains("listed twice"));
}
