//! Tests for secrets that are inline or withheld.

use super::*;

fn file(secret: &str) -> &'static str {
    format!("services: {{web: {{image: x, secrets: [key]}}}}\nsecrets: {{key: {{{secret}}}}}\n").leak()
}

#[test]
fn base64_is_decoded_and_never_quoted() {
    assert_eq!(stack(file("x-orca-base64: /wA=")).secrets[0].data.reveal(), [255, 0]);
    assert!(project(file("x-orca-base64: /wA=, file: key.txt")).is_err());

    let errors = stack_errors(file("x-orca-base64: hunter2!")).concat();
    assert!(errors.ends_with("secrets.key.x-orca-base64: expected a string in base64"), "{errors}");
}

#[test]
fn withheld_secret_needs_a_caller_that_expects_it() {
    let text = file("x-orca-withheld: true");
    assert_eq!(Vec::from_iter(project(text).unwrap().withheld_secrets()), ["p_key"]);
    assert!(stack_of(text, &TranslateOptions::default()).is_err());
    assert!(stack_of(text, &TranslateOptions { allows_withheld_secrets: true, ..as_stack() }).is_ok());
}

#[test]
fn source_overrides_withheld() {
    let text = file("x-orca-withheld: true, file: key.txt");
    assert_eq!(project(text).unwrap().withheld_secrets().count(), 0);
    assert_eq!(stack_of(text, &as_stack()).unwrap().secrets[0].data.reveal(), b"hunter2");
}

#[test]
fn empty_value_never_replaces_a_withheld_one() {
    let errors = stack_errors(file("x-orca-withheld: true, x-orca-base64: ''")).concat();
    assert!(errors.contains("would replace the stored one"), "{errors}");
}
