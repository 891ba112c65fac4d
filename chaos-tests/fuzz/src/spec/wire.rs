//! Encodes JSON as protobuf, so that inputs are readable and a mutation keeps their structure.
//!
//! Keys are the field names of `types.proto`. A number is the raw varint, also for a boolean, an enum or a signed
//! field. A map is a list of objects with `key` and `value`.

use prost::Message;
use prost::encoding::{bytes, string, uint64};
use serde_json::Value;

/// Returns the stack that a manager would decode from the message.
pub fn stack(message: &Value) -> Option<model::Stack> {
    let encoded = encode("types.v1.Stack", message)?;
    api::types::Stack::decode(encoded.as_slice()).ok()?.try_into().ok()
}

fn encode(message_type: &str, message: &Value) -> Option<Vec<u8>> {
    let mut encoded = Vec::new();
    for (name, value) in message.as_object()? {
        let (tag, field_type) = api::feature_level::find_field(message_type, name)?;
        for item in value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice) {
            match item {
                Value::Null => {}
                Value::Number(number) => uint64::encode(tag, &number.as_u64()?, &mut encoded),
                Value::String(text) => string::encode(tag, text, &mut encoded),
                _ => bytes::encode(tag, &encode(field_type?, item)?, &mut encoded),
            }
        }
    }
    Some(encoded)
}
