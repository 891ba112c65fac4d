//! What `orca stack deploy --preview` adds to a deployment. The managers turn the stack into a preview.

use compose::project::LoadedProject;
use model::preview;

use super::list;
use crate::client::Client;
use crate::error::{Error, Result};
use crate::output::format::{self, Format};

/// The preview that a deployment creates or updates.
pub struct PreviewTarget {
    pub stack: String,
    name: String,
    host: String,
}

/// Returns the stack of the preview `name` of `parent`.
pub fn stack_name(parent: &str, name: &str) -> Result<String> {
    preview::stack_name(parent, name).map_err(Error::Usage)
}

impl PreviewTarget {
    /// Looks up the preview `name` of `stack`. Without a name, `stack` may be that of a preview itself.
    ///
    /// # Errors
    /// Fails before anything is built if the parent allows no previews.
    pub async fn find(client: &Client, stack: &str, name: Option<&str>) -> Result<Option<Self>> {
        let Some((parent, name)) = name.map(|name| (stack, name)).or(preview::split(stack)) else { return Ok(None) };
        let stack = stack_name(parent, name)?;

        let summary = client::releases::summaries(client, Some(parent)).await?.pop();
        let domain = summary.map(|it| it.preview_domain).filter(|domain| !domain.is_empty());
        let domain = domain.ok_or_else(|| Error::Precondition(preview::missing_settings(parent)))?;
        Ok(Some(Self { host: preview::main_host(&stack, &domain), name: name.to_owned(), stack }))
    }

    /// Returns the variables by which the Compose files can adapt to the preview.
    pub fn variables(&self) -> [(&'static str, String); 2] {
        [("ORCA_PREVIEW", self.name.clone()), ("ORCA_PREVIEW_HOST", self.host.clone())]
    }

    /// Keeps the builds from moving the parent's tags. A preview mounts no host path, so the project's files are sent.
    pub fn prepare(loaded: &mut LoadedProject) {
        loaded.project.rename_built_images();
        loaded.is_daemon_remote = true;
    }

    /// Prints the URL after a deployment. After a failed one, removes the preview unless it has worked before.
    pub async fn conclude(self, client: &Client, result: Result<()>, format: Option<&Format>) -> Result<()> {
        if let Err(mut error) = result {
            if crate::commands::service::has_failed(&error)
                && !client::releases::is_installed(client, &self.stack).await?
            {
                client::services::remove_stack(client, &self.stack, Vec::new()).await?;
                crate::output::progress::done("Preview", &self.name, "Removed, because its first release has failed");
                if let Error::ReleaseFailed { report, .. } = &mut error {
                    report.services.iter_mut().for_each(|service| service.state = "removed".into());
                }
            }
            return Err(error);
        }

        let summary = client::releases::summaries(client, Some(&self.stack)).await?.pop();
        let summary = summary.ok_or(Error::NotFound { kind: "preview", name: self.name })?;
        match format {
            Some(format) => list::print_one(client, &summary, format).await,
            None => format::write(&format!("{}\n", summary.url)),
        }
    }
}
