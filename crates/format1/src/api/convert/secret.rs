//! Conversions for secrets.

use super::encoding::{Encoding, OrDefault, Required, Text, messages};
use crate::api::{Error, types};
use crate::model;

messages! {
    Secret as "secret" { id: Text, meta: OrDefault, spec: Required, superseded }
}

impl From<model::SecretSpec> for types::SecretSpec {
    fn from(spec: model::SecretSpec) -> Self {
        let model::SecretSpec { name, labels, stack, data, template } = spec;
        Self { name, labels, stack, data: data.reveal().to_vec(), template }
    }
}

impl TryFrom<types::SecretSpec> for model::SecretSpec {
    type Error = Error;

    fn try_from(types::SecretSpec { name, labels, stack, data, template }: types::SecretSpec) -> Result<Self, Error> {
        Ok(Self { name, labels, stack, data: model::SecretData::new(data), template })
    }
}
