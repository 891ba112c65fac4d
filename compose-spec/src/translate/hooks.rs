//! Translates container lifecycle hooks.

use model::Hook;

use super::diagnostics::Diagnostics;
use super::fields::Fields;

/// Translates the hooks under `key`, which is `post_start` or `pre_stop`.
pub fn translate_hooks(fields: &Fields, key: &'static str, diagnostics: &mut Diagnostics) -> Vec<Hook> {
    let mut hooks = Vec::new();
    for (index, node) in fields.list(key).iter().enumerate() {
        let hook = Fields::new(node, format!("{}[{index}]", fields.path(key)));
        let command = hook.texts("command");
        if command.first().is_none_or(String::is_empty) {
            hook.invalid("command", "a hook needs a command", diagnostics);
        }

        hooks.push(Hook {
            command,
            user: hook.text("user"),
            privileged: hook.flag("privileged"),
            working_dir: hook.text("working_dir"),
            env: hook.strings("environment"),
        });
        hook.finish(diagnostics);
    }
    hooks
}
