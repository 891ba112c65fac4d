//! Translates container lifecycle hooks.

use model::{BuiltinHook, Hook, ProbeTest};

use super::diagnostics::Diagnostics;
use super::fields::Fields;
use super::probes::network_test;

const SLEEP: &str = BuiltinHook::SLEEP_ATTRIBUTE;
const HTTP: &str = BuiltinHook::HTTP_ATTRIBUTE;

/// Translates the hooks under `key`, which is `post_start` or `pre_stop`.
pub fn translate_hooks(fields: &Fields, key: &'static str, diagnostics: &mut Diagnostics) -> Vec<Hook> {
    let mut hooks = Vec::new();
    for (index, node) in fields.list(key).iter().enumerate() {
        let hook = Fields::new(node, format!("{}[{index}]", fields.path(key)));
        let mut command = hook.texts("command");
        match [SLEEP, HTTP].map(|it| hook.take(it).is_some()) {
            [false, false] if command.first().is_none_or(String::is_empty) => {
                hook.invalid("command", "a hook needs a command", diagnostics);
            }
            [false, false] => {}
            [true, true] => hook.invalid(HTTP, format!("put {SLEEP} in a separate hook"), diagnostics),
            [_, true] if key != "pre_stop" => {
                hook.invalid(HTTP, "the container may not listen yet; use a startup probe", diagnostics);
            }
            // The format requires a command, which only Docker runs.
            _ => command.clear(),
        }

        hooks.push(Hook {
            command,
            builtin: builtin(&hook, diagnostics),
            user: hook.text("user"),
            privileged: hook.flag("privileged"),
            working_dir: hook.text("working_dir"),
            env: hook.strings("environment"),
        });
        hook.finish(diagnostics);
    }
    hooks
}

fn builtin(hook: &Fields, diagnostics: &mut Diagnostics) -> Option<BuiltinHook> {
    let builtin = match network_test(hook, HTTP, "http", diagnostics) {
        Some(ProbeTest::Http(http)) => BuiltinHook::Http(http),
        _ => BuiltinHook::Sleep(hook.duration(SLEEP, diagnostics)?),
    };

    builtin.validate().map_err(|reason| hook.invalid(builtin.attribute(), reason, diagnostics)).ok()?;
    Some(builtin)
}
