//! Renders templated secrets and configs for one container. Pure.
//!
//! As in Docker, templates can use fields such as `{{.Service.Name}}`, `{{.Node.Hostname}}` and `{{.Task.Slot}}`. The
//! functions `env`, `secret` and `config` return the container's environment variables and the contents of its other
//! secrets and configs.

use std::cell::RefCell;
use std::collections::BTreeSet;

use model::{ContainerSpec, FileTarget, TemplateContext};
use template::{Budget, FunctionMode, MissingField, Template};

use crate::{Error, Result};

/// The maximum total size in bytes of a container's rendered secrets, and of its rendered configs. They stay in memory,
/// outside the container's memory limit.
pub const RENDERED_MAX: usize = TemplateContext::RENDERED_MAX;

/// The data that a container's templates can refer to.
pub struct RenderContext<'a> {
    pub spec: &'a ContainerSpec,
    /// The task, service and node fields.
    pub names: &'a TemplateContext,
    /// Returns the payload of the container's secret at an index.
    pub secret: &'a dyn Fn(usize) -> Option<&'a [u8]>,
    /// Returns the payload of the container's config at an index.
    pub config: &'a dyn Fn(usize) -> Option<&'a [u8]>,
}

/// Renders a template. Secrets and configs that it includes are inserted verbatim, even if they are templates
/// themselves. The container's files of one kind share `budget`, which allows [`RENDERED_MAX`] bytes of output.
///
/// # Errors
/// Returns [`Error::Template`], which names the file and never includes secret data.
pub fn render(
    kind: &'static str,
    name: &str,
    text: &[u8],
    context: &RenderContext<'_>,
    budget: &mut Budget,
) -> Result<Vec<u8>> {
    // An error can quote megabytes that the template has generated.
    let failed = |reason: String| Error::Template { kind, name: name.to_owned(), reason: format!("{reason:.1000}") };
    let text = std::str::from_utf8(text).map_err(|_| failed("the template is not text (invalid UTF-8)".into()))?;
    let template = Template::parse_with(text, &["env", "secret", "config"]);
    let template = template.map_err(|error| failed(error.to_string()))?;
    let values = RefCell::new(BTreeSet::new());
    let find = |function: &str, wanted: &str| {
        find(function, wanted, context).inspect(|value| {
            values.borrow_mut().insert(value.clone());
        })
    };

    let rendered =
        template.execute_within(&context.names.data(), MissingField::Key, FunctionMode::Lookup(&find), budget);
    if budget.is_output_exceeded() {
        return Err(failed(format!("the container's templated {kind}s exceed {} MiB", RENDERED_MAX >> 20)));
    }

    let rendered = rendered.map_err(|error| failed(cut_at_values(error.to_string(), &values.borrow())))?;
    Ok(rendered.into_bytes())
}

/// Cuts an error off where it quotes one of `values`, because the API never reveals a secret. Very short values are
/// ignored, because they occur in any message.
fn cut_at_values(mut error: String, values: &BTreeSet<String>) -> String {
    if let Some(start) = values.iter().filter(|value| value.len() > 3).filter_map(|value| error.find(value)).min() {
        error.replace_range(start.., "<redacted>");
    }
    error
}

fn find(function: &str, wanted: &str, context: &RenderContext<'_>) -> Result<String, String> {
    let spec = context.spec;
    let content = match function {
        // As in Docker, an unset variable expands to an empty string.
        "env" => return Ok(spec.env.get(wanted).cloned().unwrap_or_default()),
        "secret" => {
            let index = spec.secrets.iter().position(|file| matches_target(&file.file, &file.secret, wanted));
            index.and_then(|index| (context.secret)(index))
        }
        _ => {
            let index = spec.configs.iter().position(|file| matches_target(&file.file, &file.config, wanted));
            index.and_then(|index| (context.config)(index))
        }
    };

    let content = content.ok_or_else(|| format!("{function} target {wanted} not found"))?;
    String::from_utf8(content.to_vec()).map_err(|_| format!("{function} target {wanted} is not text"))
}

/// Returns whether `wanted` refers to this secret or config. `wanted` can be the absolute target path, the path
/// relative to the default directory, or the object's name.
fn matches_target(file: &FileTarget, name: &str, wanted: &str) -> bool {
    let short = file.path.strip_prefix("/run/secrets/").unwrap_or_else(|| file.path.trim_start_matches('/'));
    file.path == wanted || short == wanted || name == wanted
}

#[cfg(test)]
mod tests {
    use model::{ConfigFile, SecretFile};

    use super::*;

    fn spec() -> ContainerSpec {
        let file = |path: &str| FileTarget { path: path.into(), uid: "0".into(), gid: "0".into(), mode: 0o400 };
        ContainerSpec {
            env: [("MODE".to_owned(), "fast".to_owned())].into(),
            secrets: vec![SecretFile {
                secret: "shop_key".into(),
                id: None,
                template: false,
                file: file("/run/secrets/key"),
            }],
            configs: vec![ConfigFile {
                config: "shop_conf".into(),
                id: None,
                template: true,
                file: file("/etc/app.conf"),
            }],
            ..ContainerSpec::default()
        }
    }

    fn render_text(text: &str) -> Result<String, String> {
        render_within(text, &mut Budget::new(1000))
    }

    fn render_within(text: &str, budget: &mut Budget) -> Result<String, String> {
        let names = TemplateContext {
            node_hostname: "one".into(),
            node_architecture: "x86_64".into(),
            service_name: "shop_web".into(),
            service_labels: [("tier".to_owned(), "front".to_owned())].into(),
            task_slot: "3".into(),
            ..TemplateContext::default()
        };

        let secret = |_: usize| Some(&b"hunter2"[..]);
        let config = |_: usize| Some(&b"{{ raw }}"[..]);
        let context = RenderContext { spec: &spec(), names: &names, secret: &secret, config: &config };
        let bytes =
            render("config", "shop_conf", text.as_bytes(), &context, budget).map_err(|error| error.to_string())?;
        Ok(String::from_utf8(bytes).unwrap())
    }

    #[test]
    fn supports_docker_template_fields_and_functions() {
        let text =
            "{{.Service.Name}}.{{.Task.Slot}}@{{.Node.Hostname}} {{.Node.Platform.OS}}/{{.Node.Platform.Architecture}}";
        assert_eq!(render_text(text).unwrap(), "shop_web.3@one linux/x86_64");
        assert_eq!(
            render_text(r#"{{index .Service.Labels "tier"}} {{.Service.Labels}}"#).unwrap(),
            "front map[tier:front]"
        );
        assert_eq!(render_text(r#"{{env "MODE"}}{{env "NONE"}}!"#).unwrap(), "fast!");
        assert_eq!(
            render_text(r#"pass={{secret "key"}} {{secret "/run/secrets/key" | upper}}"#).unwrap(),
            "pass=hunter2 HUNTER2"
        );
        assert_eq!(render_text(r#"{{config "etc/app.conf"}} {{config "shop_conf"}}"#).unwrap(), "{{ raw }} {{ raw }}");
        assert_eq!(render_text(r#"{{if eq .Task.Slot "3"}}third{{end}}"#).unwrap(), "third");
    }

    #[test]
    fn output_is_limited_across_files() {
        let text = "{{range 6}}x{{end}}";
        let mut budget = Budget::new(10);
        assert_eq!(render_within(text, &mut budget).unwrap(), "xxxxxx");
        assert!(render_within(text, &mut budget).unwrap_err().contains("templated configs exceed"));
    }

    #[test]
    fn template_errors_do_not_leak_secrets() {
        for (text, reason) in [
            (r#"{{secret "other"}}"#, "secret target other not found"),
            ("{{.Service.Nme}}", "Nme"),
            ("{{", "template"),
            (r#"{{range secret "key"}}{{end}}"#, "can't iterate over <redacted>"),
            (r#"{{secret "key" | len | secret}}"#, "expected string"),
        ] {
            let error = render_text(text).unwrap_err();
            assert!(error.contains(reason), "{text}: {error}");
            assert!(error.contains("config shop_conf"), "{text}: {error}");
            assert!(!error.contains("hunter2"), "{error}");
        }

        let context = TemplateContext::default();
        let none = |_: usize| None;
        let context = RenderContext { spec: &spec(), names: &context, secret: &none, config: &none };
        assert!(
            render("config", "c", &[0xff], &context, &mut Budget::new(1)).unwrap_err().to_string().contains("not text")
        );
    }
}
