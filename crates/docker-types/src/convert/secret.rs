//! Converts secrets and configs to the output of `secret inspect` and `config inspect`.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use super::fields::meta;
use crate::types::{Config, ConfigSpec, Driver, Secret, SecretSpec};

/// Describes a secret. Its data is never included.
pub fn secret(secret: &model::Secret) -> Secret {
    let spec = &secret.spec;
    Secret {
        id: secret.id.to_string(),
        meta: meta(&secret.meta),
        spec: SecretSpec {
            name: spec.name.clone(),
            labels: spec.labels.clone(),
            templating: templating(spec.template),
        },
    }
}

/// Describes a config, including its data.
pub fn config(config: &model::Config) -> Config {
    let spec = &config.spec;
    Config {
        id: config.id.to_string(),
        meta: meta(&config.meta),
        spec: ConfigSpec {
            name: spec.name.clone(),
            labels: spec.labels.clone(),
            data: STANDARD.encode(&spec.data),
            templating: templating(spec.template),
        },
    }
}

fn templating(is_template: bool) -> Option<Driver> {
    is_template.then(|| Driver { name: "golang".into(), ..Driver::default() })
}
