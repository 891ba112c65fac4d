//! Parsers for the values of container flags: `-p`, `-e`, sizes and limits. Pure, except for the functions that read
//! the environment, env files and label files.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::time::Duration;

use clap::builder::{OsStringValueParser, TypedValueParser};
pub use docker_types::parse::{bytes, extra_host, ports, ulimit};
use docker_types::types::{DeviceMapping, DeviceRequest, RestartPolicy};
use model::PortSpec;

use super::ValueError;
use crate::error::Error;

/// Parses a size in bytes, or `-1` for unlimited swap.
pub fn memory_swap(text: &str) -> Result<i64, ValueError> {
    if text == "-1" { Ok(-1) } else { Ok(i64::try_from(bytes(text)?).unwrap_or(i64::MAX)) }
}

/// Parses all `--publish` values of a command and enforces the limit on the number of ports.
pub fn all_ports(values: &[String]) -> Result<Vec<PortSpec>, Error> {
    let mut all = Vec::new();
    for value in values {
        let wrong = |reason: String| Error::Flag { flag: "--publish", value: value.clone(), reason };
        all.extend(ports(value).map_err(|error| wrong(error.to_string()))?);
        model::check_port_count(all.len()).map_err(|error| wrong(error.to_string()))?;
    }
    Ok(all)
}

/// Parses all `--expose` values of a command, and enforces the limit on the number of ports.
pub fn all_exposed(values: &[String]) -> Result<Vec<String>, Error> {
    use oci::manifest::PORT_LIMIT;

    let mut all = Vec::new();
    for value in values {
        let wrong = |reason: String| Error::Flag { flag: "--expose", value: value.clone(), reason };
        all.extend(docker_types::parse::exposed(value).map_err(|error| wrong(error.to_string()))?);
        if all.len() > PORT_LIMIT {
            return Err(wrong(format!("the flags list more than {PORT_LIMIT} ports")));
        }
    }
    Ok(all)
}

/// Parses a `--cpus` value such as `1.5` or `1/2` into billionths of a CPU. 0 means unlimited.
pub fn nano_cpus(text: &str) -> Result<u64, ValueError> {
    let (numerator, denominator) = text.split_once('/').unwrap_or((text, "1"));
    match numerator.parse::<f64>().and_then(|numerator| Ok(numerator / denominator.parse::<f64>()?)) {
        Ok(cpus) if (0.0..=1e6).contains(&cpus) => Ok((cpus * 1e9).round() as u64),
        _ => Err(format!("{text:?} is not a number of CPUs such as 0.5").into()),
    }
}

/// Parses a `--restart` value: `no`, `always`, `unless-stopped` or `on-failure[:max]`.
pub fn restart(text: &str) -> Result<RestartPolicy, ValueError> {
    let (name, max) = text.split_once(':').unwrap_or((text, ""));
    if name.is_empty() && !text.is_empty() {
        return Err("expected no, always, unless-stopped or on-failure[:max-retries]".into());
    }

    let count = if max.is_empty() { Ok(0) } else { max.parse() };
    let maximum_retry_count = count.map_err(|_| format!("{max:?} is not a number of retries"))?;
    Ok(RestartPolicy { name: name.into(), maximum_retry_count })
}

/// Returns capability names sorted, and in the form `CAP_NAME`.
pub fn capabilities(names: &[String]) -> Vec<String> {
    let full = |name: String| if name == "ALL" { name } else { format!("CAP_{name}") };
    BTreeSet::from_iter(names.iter().map(|name| full(model::capability::normalize(name)))).into_iter().collect()
}

/// Returns `None` for an empty list, which Docker's CLI sends as `null`.
pub fn list<T>(items: Vec<T>) -> Option<Vec<T>> {
    (!items.is_empty()).then_some(items)
}

/// Parses `KEY=VALUE` and `KEY` items into a map. A bare `KEY` takes its value from `lookup`, which usually reads this
/// process's environment, and is omitted if `lookup` finds none.
pub fn environment(
    items: &[String],
    lookup: impl Fn(&str) -> Option<String>,
) -> Result<BTreeMap<String, String>, ValueError> {
    let mut entries = env_entries(&[], items, lookup);
    // Compose ignores an empty item.
    entries.retain(|entry| !entry.is_empty());
    docker_types::parse::environment(&entries).map(|(set, _)| set)
}

/// Returns Docker's `Env` for the entries of `--env-file` and `--env`. A name for which `lookup` finds no value is
/// dropped from a file, but kept from a flag, where it unsets the variable.
pub fn env_entries(from_files: &[String], items: &[String], lookup: impl Fn(&str) -> Option<String>) -> Vec<String> {
    let resolve = |entry: &String| match entry.contains('=') {
        true => Some(entry.clone()),
        false => lookup(entry).map(|value| format!("{entry}={value}")),
    };

    let given = items.iter().map(|entry| resolve(entry).unwrap_or_else(|| entry.clone()));
    from_files.iter().filter_map(resolve).chain(given).collect()
}

/// Returns an environment variable of this process as Docker's CLI would send it, even if it is not UTF-8.
pub fn variable(name: &str) -> Option<String> {
    std::env::var_os(name).map(decode)
}

/// Returns a parser for free text, such as a container's command, that need not be UTF-8.
pub fn any_text() -> impl TypedValueParser<Value = String> {
    OsStringValueParser::new().map(decode)
}

/// Returns a parser for a [`label`] that need not be UTF-8.
pub fn any_label() -> impl TypedValueParser<Value = String> {
    any_text().try_map(|text: String| label(&text))
}

/// Decodes an argument or a variable with [`model::text::replace_invalid`].
pub fn decode(value: OsString) -> String {
    model::text::replace_invalid(value.as_encoded_bytes())
}

/// Reads and parses several `--env-file` files, and returns their entries in order.
pub fn env_files(paths: &[std::path::PathBuf]) -> Result<Vec<String>, Error> {
    read_entries("--env-file", paths)
}

/// Reads a file of variables or labels.
pub fn read_file(path: &std::path::Path) -> Result<Vec<u8>, Error> {
    let read = std::fs::File::open(path).and_then(|file| model::input::read(file, model::input::FILE_MAX));
    read.map_err(|source| Error::File { action: "read", path: path.into(), source })
}

fn read_entries(flag: &'static str, paths: &[std::path::PathBuf]) -> Result<Vec<String>, Error> {
    let mut items = Vec::new();
    for path in paths {
        let bytes = read_file(path)?;
        // Labels are public, so their files are not decrypted.
        if flag == "--env-file" && compose::sops::is_encrypted(&bytes) {
            let variables =
                compose::sops::decrypt_env(path, bytes)?.parse_raw(&path.display().to_string(), &variable)?;
            items.extend(variables.into_iter().map(|(name, value)| format!("{name}={value}")));
            continue;
        }

        let entries = model::text::literal_entries(&bytes).map_err(|error| Error::Flag {
            flag,
            value: path.display().to_string(),
            reason: error.to_string(),
        })?;
        items.extend(entries);
    }
    Ok(items)
}

/// Merges the labels from `--label-file` files (one per line) and from `--label` flags. Flags take precedence.
pub fn all_labels(paths: &[std::path::PathBuf], items: &[String]) -> Result<BTreeMap<String, String>, Error> {
    let lines = read_entries("--label-file", paths)?;
    // As in Docker, a line without a value is ignored.
    let pairs = lines.iter().filter(|line| line.contains('=')).map(|line| docker_types::parse::key_value(line));
    let mut all = BTreeMap::from_iter(pairs);
    all.extend(labels(items));
    Ok(all)
}

/// Parses `KEY=VALUE` and `KEY` items into a label map. A bare `KEY` gets an empty value.
pub fn labels(items: &[String]) -> BTreeMap<String, String> {
    items.iter().map(|item| docker_types::parse::key_value(item)).collect()
}

/// Validates a `KEY[=VALUE]` label: the key must not be empty.
pub fn label(item: &str) -> Result<String, ValueError> {
    match item.split('=').next() {
        None | Some("") => Err("the label has no name".into()),
        Some(_) => Ok(item.to_owned()),
    }
}

/// A `--device` value: a device path, or a qualified Container Device Interface (CDI) name.
#[derive(Debug, Clone)]
pub enum DeviceFlag {
    /// A device path: `/dev/source[:/dev/target][:rwm]`.
    Path(DeviceMapping),
    /// A CDI name: `vendor.com/class=name`.
    Request(DeviceRequest),
}

/// Parses a `--device` value.
pub fn device_flag(value: &str) -> Result<DeviceFlag, ValueError> {
    match model::DeviceRequest::cdi(value) {
        Some(cdi) => Ok(DeviceFlag::Request(DeviceRequest {
            driver: cdi.driver,
            device_ids: Some(cdi.device_ids),
            ..DeviceRequest::default()
        })),
        None => device(value).map(DeviceFlag::Path),
    }
}

/// Parses a `--gpus` value: `all`, a count, or Docker's field list, such as `"device=0,2",capabilities=utility`.
pub fn gpus(value: &str) -> Result<DeviceRequest, ValueError> {
    let mut request = DeviceRequest { count: 1, ..DeviceRequest::default() };
    let mut has_count = false;
    let mut capabilities = Vec::new();
    let list = |text: &str| text.split(',').filter(|part| !part.is_empty()).map(str::to_owned).collect::<Vec<_>>();
    for field in model::csv::fields(value).map_err(|error| error.to_string())? {
        let (key, text) = field.split_once('=').unwrap_or(("count", &field));
        match key {
            "count" => {
                request.count = match text {
                    "all" => -1,
                    number => number.parse().ok().filter(|count| *count >= 0).ok_or_else(|| {
                        format!("invalid GPU count {number:?}: expected a number or all; use device=ID to select a GPU by name")
                    })?,
                };
                has_count = true;
            }
            "driver" => request.driver = text.to_owned(),
            "device" => request.device_ids = self::list(list(text)),
            "capabilities" => capabilities = list(text),
            "options" => {
                let pair = |pair: String| pair.split_once('=').map(|(key, value)| (key.to_owned(), value.to_owned()));
                let pairs: Option<_> = list(text).into_iter().map(pair).collect();
                request.options = pairs.ok_or("expected options=KEY=VALUE")?;
            }
            other => return Err(format!("{other:?} is not one of count, device, driver, capabilities, options").into()),
        }
    }

    if request.device_ids.is_some() {
        if has_count {
            return Err("specify either count or device, not both".into());
        }
        request.count = 0;
    }

    if !capabilities.iter().any(|capability| capability == "gpu") {
        capabilities.push("gpu".into());
    }
    Ok(DeviceRequest { capabilities: Some(vec![capabilities]), ..request })
}

fn device(value: &str) -> Result<DeviceMapping, ValueError> {
    let parts: Vec<&str> = value.split(':').collect();
    let is_permissions = |text: &str| !text.is_empty() && text.bytes().all(|b| b"rwm".contains(&b));
    let (source, target, permissions) = match parts[..] {
        [source] => (source, source, "rwm"),
        [source, permissions] if is_permissions(permissions) => (source, source, permissions),
        [source, target] => (source, target, "rwm"),
        [source, target, permissions] if is_permissions(permissions) => (source, target, permissions),
        _ => return Err("expected SOURCE[:TARGET][:rwm]".into()),
    };

    Ok(DeviceMapping {
        path_on_host: source.into(),
        path_in_container: target.into(),
        cgroup_permissions: permissions.into(),
    })
}

/// Parses a Go duration such as `1m30s`, `500ms` or `1.5h`.
pub fn duration(text: &str) -> Result<Duration, ValueError> {
    model::duration::parse(text).map_err(|_| format!("{text:?} is not a duration such as 30s or 1m30s").into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_sizes_and_durations() {
        assert_eq!(bytes("512m"), Ok(512 << 20));
        assert_eq!(bytes("1.5GiB"), Ok(3 << 29));
        assert_eq!(bytes("2t"), Ok(2 << 40));
        assert_eq!(bytes("7"), Ok(7));
        assert!(bytes("m").is_err());
        assert!(bytes("-1").is_err());
        assert!(bytes("1e400").is_err());
        assert_eq!(duration("1m30.5s"), Ok(Duration::from_millis(90_500)));
        assert_eq!(duration("0"), Ok(Duration::ZERO));
        assert!(duration("5").is_err());
        assert!(duration("").is_err());
        assert!(duration("s").is_err());

        let grace_period = docker_types::parse::grace_period;
        assert_eq!((grace_period(5), grace_period(-1)), (Duration::from_secs(5), Duration::MAX));
        assert_eq!((nano_cpus("0.5"), nano_cpus("0")), (Ok(500_000_000), Ok(0)));
        assert!(nano_cpus("-1").is_err());
        assert!(nano_cpus("NaN").is_err());
    }

    #[test]
    fn endless_files_and_repeated_ranges_are_refused() {
        let error = env_files(&["/dev/zero".into()]).unwrap_err().to_string();
        assert!(error.contains("larger than 16 MiB"), "{error}");

        assert_eq!(all_exposed(&vec!["1-65535".to_owned(); 3]).unwrap().len(), 3 * 65_535);
        let error = all_exposed(&vec!["1-65535".to_owned(); 1000]).unwrap_err().to_string();
        assert!(error.contains("more than 196605 ports"), "{error}");
    }

    #[test]
    fn bare_env_key_takes_value_from_process() {
        let lookup = |key: &str| (key == "HOME").then(|| "/root".to_owned());
        let items = ["A=1=2".into(), "HOME".into(), "NONE".into()];
        let map = environment(&items, lookup).unwrap();
        assert_eq!(map.len(), 2);
        assert_eq!(env_entries(&["GONE".into()], &items, lookup), ["A=1=2", "HOME=/root", "NONE"]);
        assert_eq!(map["A"], "1=2");
    }
}
