//! Parses the `--log-driver` and `--log-opt` flags.

use model::{LogConfig, LogDriver};

use crate::error::{Error, Result};

/// Parses `--log-driver` and `--log-opt`, and validates each option on its own. The options can be validated together
/// only after the daemon's defaults have been merged in.
pub fn config(driver: Option<&str>, options: &[String]) -> Result<LogConfig> {
    let invalid = |flag, value: &str, reason: String| Error::Flag { flag, value: value.into(), reason };
    let driver = match driver {
        None => LogDriver::Default,
        Some(name) => LogDriver::parse(name).map_err(|error| invalid("--log-driver", name, error.to_string()))?,
    };
    if driver == LogDriver::None && !options.is_empty() {
        return Err(invalid("--log-opt", &options.join(" "), "the logging driver none has no options".into()));
    }

    let pair = |option: &String| match option.split_once('=') {
        Some((key, value)) => Ok((key.trim().to_owned(), value.to_owned())),
        None => Err(invalid("--log-opt", option, "expected KEY=VALUE".into())),
    };
    let log = LogConfig { driver, options: options.iter().map(pair).collect::<Result<_>>()? };
    log.check().map_err(|error| invalid("--log-opt", &options.join(" "), error.to_string()))?;
    Ok(log)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_driver_or_option_is_named_in_error() {
        let options = |texts: &[&str]| texts.iter().map(|text| (*text).to_owned()).collect::<Vec<_>>();
        let log = config(Some("local"), &options(&["max-size=1m", "max-file=2"])).unwrap();
        assert_eq!((log.driver, log.options.len()), (LogDriver::Local, 2));
        assert_eq!(config(None, &[]).unwrap(), LogConfig::default());

        for (driver, option, expected) in [
            ("splunk", "", "splunk"),
            ("local", "max-size", "KEY=VALUE"),
            ("local", "fluentd-address=x", "fluentd-address"),
        ] {
            let texts = if option.is_empty() { Vec::new() } else { options(&[option]) };
            let error = config(Some(driver), &texts).unwrap_err().to_string();
            assert!(error.contains(expected), "{error}");
        }
    }
}
