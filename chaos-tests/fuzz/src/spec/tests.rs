//! Replaces the values of the seeds with extreme ones.

use serde_json::{Value, json};
use testkit::Random;

use super::{bundle, run_message, wire};
use crate::tests::corpus;

const NUMBERS: [u64; 8] = [0, 1, 2, 65_535, u32::MAX as u64, u64::MAX / 2, u64::MAX - 1, u64::MAX];
const TEXTS: [&str; 6] = ["", "é\0:/,={{é", "-1", "4294967295", "0.0.0.0/0", "{{.Service.Labels}}"];

/// The number of successive mutations of a seed. Accepted ones are kept, so that extreme values meet each other.
const MUTATIONS: usize = 40;

/// Returns the JSON pointers of the scalars in `value`.
fn leaves(value: &Value, path: &str) -> Vec<String> {
    match value {
        Value::Object(map) => map.iter().flat_map(|(key, child)| leaves(child, &format!("{path}/{key}"))).collect(),
        Value::Array(items) => (0..items.len()).flat_map(|at| leaves(&items[at], &format!("{path}/{at}"))).collect(),
        _ => vec![path.to_owned()],
    }
}

fn extreme(value: &Value, random: &mut Random) -> Value {
    match (value.as_str(), random.below(8)) {
        (_, 0) => Value::Null,
        (None, _) => json!(random.pick(&NUMBERS)),
        (Some(text), 1) => json!(format!("{text}{}", "a".repeat(70_000))),
        (Some(text), 2) => json!(format!("{text}{}", "é".repeat(200))),
        (Some(text), 3 | 4) => json!(String::from_utf8_lossy(&random.mutate(text.as_bytes()))),
        (Some(_), _) => json!(random.pick(&TEXTS)),
    }
}

fn run_mutations(seed: &Value, random: &mut Random) {
    let pointers = leaves(seed, "");
    let mut accepted = seed.clone();
    for _ in 0..MUTATIONS {
        let pointer = random.pick(&pointers).unwrap();
        let value = extreme(seed.pointer(&pointer).unwrap(), random);
        let text = value.to_string();
        println!("{pointer} = {text:.100}");

        let mut message = accepted.clone();
        *message.pointer_mut(&pointer).unwrap() = value;
        if run_message(&message) {
            accepted = message;
        }
    }
}

#[test]
fn mutated_stacks_never_panic() {
    let (mut random, rounds) = testkit::rounds(1);
    for (path, input) in corpus("spec") {
        let seed: Value = serde_json::from_slice(&input).unwrap();
        for _ in 0..rounds {
            println!("{}", path.display());
            run_mutations(&seed, &mut random);
        }
    }
}

#[test]
fn seeds_reach_every_stage() {
    let inputs = corpus("spec");
    for name in ["container-settings", "jobs", "routed-service"] {
        let (_, input) = inputs.iter().find(|(path, _)| path.ends_with(name)).unwrap();
        let seed: Value = serde_json::from_slice(input).unwrap();

        assert!(run_message(&seed), "{name} is rejected");
        assert!(wire::stack(&seed).unwrap().services.iter().all(bundle::generate), "{name} has no bundle");
    }
}
