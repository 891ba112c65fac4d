//! Decides which image names the client of a call may use and change.

use std::collections::BTreeSet;
use std::sync::Arc;

use image::catalog::Writer;
use model::SecretData;
use model::access::ReadScope;
use model::tenant::Tenant;
use oci::Reference;
use registry::{Credentials, Requester};
use tonic::{Request, Status};

use super::visible::VisibleImages;
use crate::images::{check_lookup, decode_credentials, is_cluster_image};
use crate::node::Node;
use crate::offload::blocking;

/// The extension of a deployer's request that reads the local manager's state. Each check reads it again, because a
/// client can keep a request open. It returns `None` if the manager has stopped.
#[derive(Clone)]
pub struct TenantSource(pub Arc<dyn Fn() -> Option<Tenant> + Send + Sync>);

/// The extension of a request that finds the stored registry credentials which its client may use.
#[derive(Clone)]
pub struct StoredCredentials(pub Arc<FindCredentials>);

/// Takes the name of a service and an image.
type FindCredentials = dyn Fn(&str, &str) -> Option<SecretData> + Send + Sync;

/// The rights of one call's client to the images of a node. Every check passes for an admin.
#[derive(Clone)]
pub struct ImageAccess {
    node: Arc<Node>,
    requester: Requester,
    reads: Arc<ReadScope>,
    nested: BTreeSet<String>,
    tenant: Option<TenantSource>,
    credentials: Option<StoredCredentials>,
}

fn denied(reason: &str) -> Status {
    Status::permission_denied(format!("permission denied: {reason}"))
}

impl ImageAccess {
    /// Returns the rights of the client of `request`.
    pub(crate) fn new<T>(node: &Arc<Node>, request: &Request<T>) -> Self {
        Self {
            node: node.clone(),
            requester: Requester::of_call(request.extensions()),
            reads: Arc::new(api::read_scope::of(request)),
            nested: api::read_scope::nested(request),
            tenant: request.extensions().get().cloned(),
            credentials: request.extensions().get().cloned(),
        }
    }

    /// Returns the party on whose behalf the call contacts registries.
    pub fn requester(&self) -> &Requester {
        &self.requester
    }

    /// Returns the role that is stored with the client's tags.
    pub fn writer(&self) -> Writer {
        if self.requester == Requester::Operator { Writer::Admin } else { Writer::Deployer }
    }

    pub(crate) fn visible(&self) -> VisibleImages {
        VisibleImages::new(&self.node, &self.reads, self.nested.clone())
    }

    /// Returns the client's current share of the cluster, or `None` for an admin.
    ///
    /// # Errors
    /// Fails if a deployer's request came through another node.
    pub fn tenant(&self) -> Result<Option<Tenant>, Status> {
        if self.requester == Requester::Operator {
            return Ok(None);
        }
        let tenant = self.tenant.as_ref().and_then(|source| (source.0)());
        tenant.map(Some).ok_or_else(|| denied("a deployer can do this only on the manager that it is connected to"))
    }

    /// Returns credentials that one of the named `services` stores, and with which the client may resolve `image`.
    pub(super) fn stored_credentials(&self, services: &[String], image: &str) -> Option<Credentials> {
        let StoredCredentials(find) = self.credentials.as_ref()?;
        decode_credentials(&services.iter().find_map(|service| find(service, image))?)
    }

    /// Checks that `name` does not belong to another stack. The result does not depend on whether the image exists.
    pub fn check_read(&self, name: &Reference) -> Result<(), Status> {
        let repository = name.familiar_name();
        if self.tenant()?.is_some_and(|tenant| tenant.images.is_foreign(&repository)) {
            return Err(denied(&format!(
                "the image {repository} belongs to another stack; an admin can share it by tagging it with a name of \
                 no stack"
            )));
        }
        Ok(())
    }

    /// Checks that `name` is a tag in a repository of the client's stacks.
    pub fn check_owner(&self, name: &Reference) -> Result<(), Status> {
        let Some(Tenant { images, .. }) = self.tenant()? else { return Ok(()) };
        let name = name.clone().with_default_tag();
        if name.digest().is_some() || images.own_stack(&name.familiar_name()).is_none() {
            let stack = images.own.first().map_or("STACK", String::as_str);
            return Err(denied(&format!(
                "{} is not a tag of your stacks; use {stack}_NAME or registry.orca/{stack}/NAME, or push to another \
                 registry with `orca build --push -t DESTINATION PATH` or `orca push IMAGE DESTINATION`",
                name.familiar()
            )));
        }
        Ok(())
    }

    /// Checks that the client may create, move or remove the tag `name`.
    pub async fn check_write(&self, name: &Reference) -> Result<(), Status> {
        if self.writer() == Writer::Admin {
            return Ok(());
        }
        self.check_owner(name)?;

        let name = name.clone().with_default_tag();
        let known = self.node.image_sources.resolve_cluster_tag(&self.node.images, &name).await;
        if known.is_some_and(|known| known.writer == Writer::Admin) {
            return Err(crate::Error::from(image::Error::AdminTag(name.familiar())).into());
        }
        Ok(())
    }

    /// Returns whether the client may push to `name` but not store it, because it is a name in an outside registry.
    pub fn is_remote_only(&self, name: &Reference) -> Result<bool, Status> {
        let is_not_own = |tenant: Tenant| tenant.images.own_stack(&name.familiar_name()).is_none();
        Ok(self.tenant()?.is_some_and(is_not_own) && !is_cluster_image(name))
    }

    /// Checks that the client may push to `name`. A push without a separate source reads the local tag.
    pub async fn check_push(&self, name: &Reference, has_source: bool) -> Result<(), Status> {
        if has_source && self.is_remote_only(name)? { Ok(()) } else { self.check_write(name).await }
    }

    /// Returns the text by which the store finds the image that the client wants to tag or push. A deployer can use an
    /// ID only for the images that its stacks own or run.
    pub(super) async fn source(&self, text: String) -> Result<String, Status> {
        let Some(Tenant { images, .. }) = self.tenant()? else { return Ok(text) };
        if let Ok(name) = text.parse::<Reference>() {
            self.check_read(&name)?;
        }

        let own = VisibleImages::new(&self.node, &Arc::new(ReadScope::Stacks(images.own)), images.others);
        let store = self.node.images.clone();
        let requester = self.requester.clone();
        let find = move || match check_lookup(&store, &requester, &text) {
            Ok(()) => Ok(text),
            Err(_) => own.resolve(&store, text),
        };
        Ok(blocking("looking up an image", find).await?)
    }
}
