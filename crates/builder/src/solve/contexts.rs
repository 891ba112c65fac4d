//! Loads build contexts from the client, and caches them for later builds.

use std::sync::Arc;

use agent::offload::blocking;
use image::Store;
use image::store::{CacheKey, Lease};
use oci::Reference;
use registry::Requester;
use sys::redact::redact_url;
use tonic::Status;

use super::error::{BuildError, Result};
use super::job::BuildJob;
use super::session::Origin;
use crate::layer::{Context, ContextCache, KeyWriter};

/// The number of caches of one context, for builds that run at the same time. Further builds use none.
const CACHES_MAX: u8 = 4;
/// The most bytes of a context's name that the build cache lists.
const NAME_MAX: usize = 256;

impl BuildJob {
    /// Returns the build context for `origin`, requesting its file list from the client on first use.
    pub(super) async fn context(&self, origin: &Origin) -> Result<Arc<Context>> {
        if *origin == Origin::default()
            && let Some(problem) = &self.start.context_error
        {
            return Err(BuildError::invalid(problem.clone()));
        }

        let cell = self.contexts.lock().entry(origin.clone()).or_default().clone();
        cell.get_or_try_init(|| self.load_context(origin)).await.cloned()
    }

    async fn load_context(&self, origin: &Origin) -> Result<Arc<Context>> {
        let mut context = Context::new(build_client::spool(self.scratch.path()).map_err(Status::from)?);
        if let Some(stack) = &self.confinement {
            context.limits = stack.context_limits.clone();
        }

        let title = match (origin.remote, origin.name.as_str()) {
            (true, source) => format!("[internal] fetch {}", redact_url(source)),
            (false, "") => "[internal] load build context".to_owned(),
            (false, name) => format!("[context {name}] load files"),
        };
        let step = self.client.start_step(title).await?;
        let id = self.client.files(origin, &mut context).await?;
        // Clients from before context IDs do not check, and a release is deployed by the digest of its source.
        if !id.is_empty() && self.start.release.is_none() {
            context.rely_on_client_checks();
        }

        if let Some(cache) = self.context_cache(origin, id).await? {
            context.use_cache(cache, !self.start.no_cache);
        }
        self.client.finish_step(step, false, None).await?;
        Ok(Arc::new(context))
    }

    /// Opens the cache of the context that the client calls `id`. A release uses the cache of its repository instead,
    /// because CI checks out into changing directories.
    async fn context_cache(&self, origin: &Origin, id: String) -> Result<Option<ContextCache>> {
        let mut name = match (&self.start.release, self.start.tags.first()) {
            (Some(_), Some(tag)) => tag.parse::<Reference>()?.name(),
            _ if id.is_empty() => return Ok(None),
            _ => id,
        };

        // Dockerfiles may have their own ignore files, and would evict each other's files.
        let mut key = KeyWriter::new("sent files");
        key.field(&name).field(&origin.name).field(&self.start.name);
        if let Requester::Confined(stacks) = self.service.access().requester() {
            key.list(&stacks.0);
        }
        let key = self.own_key(key.finish());
        name.truncate(name.floor_char_boundary(NAME_MAX));

        let store = self.store.clone();
        let now = self.now;
        let opened = blocking("reading the build cache", move || Ok(open_unused(&store, &key, &name, now))).await?;
        let opened = opened.unwrap_or_else(|error| {
            tracing::warn!(%error, "failed to open the cache of a build context; the build will request all files");
            None
        });

        Ok(opened.map(|(cache, lease)| {
            self.hold_lease(lease);
            cache
        }))
    }

    /// Requests those of the `wanted` files that no earlier build has received.
    pub(super) async fn fetch_changed(
        &self,
        origin: &Origin,
        context: &Arc<Context>,
        wanted: Vec<(u32, u64)>,
    ) -> Result<()> {
        let files = context.clone();
        let changed = blocking("reading the build cache", move || Ok(files.restore(wanted))).await?;
        if changed.is_empty() || self.start.release.is_none() {
            return self.client.contents(origin, context, changed).await;
        }

        let step = self.client.start_step(format!("[internal] send changed files: {}", changed.len())).await?;
        self.client.contents(origin, context, changed).await?;
        self.client.finish_step(step, false, None).await
    }

    /// Updates the caches of all contexts. Call this once, when the build has succeeded or failed.
    pub(super) async fn save_contexts(&self) {
        let contexts = Vec::from_iter(self.contexts.lock().values().filter_map(|cell| cell.get().cloned()));
        for context in contexts {
            if let Ok(Err(error)) = blocking("caching build files", move || Ok(context.save())).await {
                tracing::warn!(%error, "failed to cache a build context; the next build will request it again");
            }
        }
    }
}

/// Opens the first cache of the context `key` that no other build is using.
fn open_unused(store: &Store, key: &CacheKey, name: &str, now: i64) -> image::Result<Option<(ContextCache, Lease)>> {
    for number in 0..CACHES_MAX {
        let mut numbered = KeyWriter::new("context cache");
        numbered.field(key.to_bytes()).field([number]);
        let (directory, lease) = store.context_cache(&numbered.finish(), name, now)?;

        let opened = ContextCache::open(&directory);
        if let Some(cache) = opened.map_err(|error| image::Error::io("open", directory.display(), error))? {
            return Ok(Some((cache, lease)));
        }
    }
    Ok(None)
}
