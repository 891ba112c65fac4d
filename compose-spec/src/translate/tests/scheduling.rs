//! Tests for anti-affinity and ordered replicas.

use super::*;

fn file(deploy: &str) -> &'static str {
    format!("services:\n  a:\n    image: x\n    deploy: {{{deploy}}}\n").leak()
}

#[test]
fn settings_apply_in_a_stack_and_warn_once_under_up() {
    let apart = file("placement: {x-orca-anti-affinity: [a, {service: b, required: false, topology: node.labels.z}]}");
    let rules = stack_of(apart, &as_stack()).unwrap().services.remove(0).placement.anti_affinity;
    assert_eq!(Vec::from_iter(rules.into_iter().map(String::from)), ["a", "b,required=false,topology=node.labels.z"]);
    assert_eq!(warnings(apart).len(), 1);

    let ordered = file("x-orca-ordered: true");
    assert!(stack_of(ordered, &as_stack()).unwrap().services[0].ordered);
    assert_eq!(warnings(ordered).len(), 1);
}

#[test]
fn invalid_settings_are_reported() {
    for (deploy, reason) in [
        ("placement: {x-orca-anti-affinity: a}", "expected a list"),
        ("placement: {x-orca-anti-affinity: [{required: true}]}", "is required"),
        ("placement: {x-orca-anti-affinity: [{service: a, topology: zone}]}", "unknown node attribute"),
        ("x-orca-ordered: 3", "true or false"),
        ("mode: replicated-job, x-orca-max-concurrent: 0", "a positive number"),
    ] {
        let errors = stack_errors(file(deploy)).concat();
        assert!(errors.contains(reason), "{errors}");
    }
}
