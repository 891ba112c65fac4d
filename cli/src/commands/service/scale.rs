//! `orca service scale`.

use model::ServiceSpec;

use super::combine_errors;
use super::progress::{self, Operation};
use super::update::update_with_retry;
use super::wait::{WaitError, WaitFlags};
use crate::client::{Client, DaemonTarget};
use crate::error::{Error, Result};
use crate::output::format;

/// Arguments of `orca service scale`.
#[derive(Debug, clap::Args)]
pub struct ScaleArgs {
    #[command(flatten)]
    pub wait: WaitFlags,
    /// Services and their desired numbers of replicas
    #[arg(required = true, value_name = "SERVICE=REPLICAS")]
    scales: Vec<String>,
}

/// Sets the number of replicas of each service and waits for them to converge.
pub async fn scale(host: &DaemonTarget, args: ScaleArgs) -> Result<()> {
    let mut scales = Vec::new();
    for scale in &args.scales {
        let parsed = scale.split_once('=').and_then(|(name, count)| Some((name, count.parse::<u32>().ok()?)));
        let invalid = || Error::Flag {
            flag: "SERVICE=REPLICAS",
            value: scale.clone(),
            reason: "expected a service and a number, such as web=3".into(),
        };
        scales.push(parsed.filter(|(name, _)| !name.is_empty()).ok_or_else(invalid)?);
    }

    let mut client = Client::connect(host).await?;
    let mut failed = Vec::new();
    let mut changed = Vec::new();
    let mut version = 0;
    for (name, count) in scales {
        let scaled = update_with_retry(&mut client, name, false, |service| {
            let mode = service.spec.mode.scaled(count).ok_or_else(|| {
                let reason = "scale can only be used with replicated or replicated-job mode";
                Error::Precondition(format!("{name}: {reason}, not {}", service.spec.mode.as_str()))
            })?;
            Ok(ServiceSpec { mode, ..service.spec.clone() })
        });

        match scaled.await {
            Ok((service, since)) => {
                format::write(&format!("{name} scaled to {count}\n"))?;
                changed.push(service.id);
                version = version.max(since);
            }
            Err(Error::WaitFailed { reason, code, outcome }) => {
                failed.push(reason);
                return Err(Error::WaitFailed { reason: failed.join("\n"), code, outcome });
            }
            Err(error) => failed.push(error.to_string()),
        }
    }

    let waited = progress::wait_for_services(&mut client, &changed, version, Operation::Scale, &args.wait).await;
    if changed.is_empty() { combine_errors(failed) } else { partial_result(failed, waited) }
}

/// Returns the result of a command that changed at least one service. `failed` lists the errors for the services that
/// it could not change.
///
/// Any such error gives the exit code for a failed operation. The exit code for a rejected request would wrongly imply
/// that nothing changed.
fn partial_result(mut failed: Vec<String>, waited: Result<()>) -> Result<()> {
    if failed.is_empty() {
        return waited;
    }
    failed.extend(waited.err().map(|error| error.to_string()));
    Err(WaitError::Failed(failed.join("\n")).into_error("", None))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn partial_failure_exits_with_operation_failed_code() {
        let slow = || Err(WaitError::TimedOut(std::time::Duration::ZERO).into_error("orca service ps web", None));
        let code = |failed: &[&str], waited| {
            let failed = failed.iter().map(|&message| message.to_owned()).collect();
            partial_result(failed, waited).err().map(|error| (error.exit_code(125), error.to_string().lines().count()))
        };
        assert_eq!((code(&[], Ok(())), code(&[], slow())), (None, Some((124, 1))));
        assert_eq!((code(&["no db"], Ok(())), code(&["no db"], slow())), (Some((122, 1)), Some((122, 2))));
    }
}
