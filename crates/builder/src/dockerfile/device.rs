//! Parses `RUN --device=…`, which names a Container Device Interface (CDI) device.

use super::Reason;

/// A device that a RUN instruction requests.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Device {
    /// The device name, `vendor.com/class=name`. Omitting `=name` selects the first device of the class, and `=*`
    /// selects all.
    pub name: String,
    /// Whether the RUN fails if the device is unavailable.
    pub required: bool,
}

impl Device {
    /// Parses the value of `--device`.
    pub fn parse(text: &str) -> Result<Device, Reason> {
        let mut device = Device { name: String::new(), required: false };
        for field in text.split(',') {
            match field.split_once('=') {
                None if field == "required" => device.required = true,
                Some(("required", value @ ("true" | "false"))) => device.required = value == "true",
                _ if !device.name.is_empty() => {
                    return Err(format!(
                        "invalid --device={text}: only the option \"required\" may follow the device name, got {field:?}"
                    ));
                }
                Some(("name", name)) => device.name = name.to_owned(),
                _ => device.name = field.to_owned(),
            }
        }

        let (kind, name) = device.name.split_once('=').unwrap_or((&device.name, "*"));
        match kind.split_once('/') {
            Some((vendor, class)) if is_word(vendor) && is_word(class) && (name == "*" || is_word(name)) => Ok(device),
            _ => Err(format!("invalid --device={text}: expected VENDOR/CLASS[=NAME|=*][,required]")),
        }
    }
}

fn is_word(text: &str) -> bool {
    text.starts_with(|first: char| first.is_ascii_alphanumeric())
        && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_-.:".contains(&byte))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_buildkit_device_syntax() {
        for (text, name, required) in [
            ("v.com/gpu=0", "v.com/gpu=0", false),
            ("v.com/gpu,required", "v.com/gpu", true),
            ("name=v.com/gpu=*,required=false", "v.com/gpu=*", false),
        ] {
            assert_eq!(Device::parse(text), Ok(Device { name: name.to_owned(), required }), "{text}");
        }
        for bad in ["", "required", "/dev/null", "v.com/gpu=", "v.com/gpu=0,ro", "v.com/gpu=0,required=maybe"] {
            assert!(Device::parse(bad).is_err(), "{bad}");
        }
    }
}
