//! Fuzzes Go templates, as used in log tags, secrets, configs, service specs and `--format`.

use model::TemplateContext;
use serde_json::json;
use template::{Budget, FunctionMode, MissingField, Template, Value};

const OUTPUT_MAX: usize = 1 << 20;

/// Expands the placeholders in `data`, and executes it as a template for a value and for a table header.
pub fn run(data: &[u8]) {
    let text = String::from_utf8_lossy(data);
    TemplateContext::default().expand(&text);

    let Ok(template) = Template::parse_with(&text, &["env"]) else { return };
    let fields = Value::from(&json!({
        "Name": "éa",
        "Ratio": 0.5,
        "Env": ["A=b", "C"],
        "Cmd": null,
        "Service": { "Labels": { "tier": "front" } },
    }));
    let lookup = |_: &str, name: &str| Ok::<_, String>(name.to_owned());

    for mode in [FunctionMode::Lookup(&lookup), FunctionMode::Headers] {
        let output = template.execute_within(&fields, MissingField::Key, mode, &mut Budget::new(OUTPUT_MAX));
        assert!(output.unwrap_or_default().len() <= OUTPUT_MAX);
    }
}

#[cfg(test)]
mod tests {
    const NUMBERS: [&str; 6] = ["0", "-1", "65536", "9223372036854775807", "1e308", "é"];

    #[test]
    fn mutated_templates_never_panic() {
        let (mut random, rounds) = testkit::rounds(400);
        for seed in crate::tests::corpus("template").into_values() {
            let digits: Vec<usize> = (0..seed.len()).filter(|at| seed[*at].is_ascii_digit()).collect();
            for _ in 0..rounds {
                let input = match random.pick(&digits).filter(|_| random.chance(25)) {
                    Some(at) => [&seed[..at], random.pick(&NUMBERS).unwrap().as_bytes(), &seed[at + 1..]].concat(),
                    None => random.mutate(&seed),
                };

                println!("{}", input.escape_ascii());
                super::run(&input);
            }
        }
    }
}
