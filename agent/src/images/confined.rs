//! Decides which local images a deployer or a confined container may name.

use image::Store;
use image::store::TagInfo;
use model::confinement::is_own_image;
use oci::Reference;
use registry::Requester;

use super::cluster_registry::is_cluster_image;

/// Returns whether `requester` may use a stored tag. Another user's credentials may have pulled it, so a confined
/// requester has to ask the registry instead.
pub fn may_use_tag(requester: &Requester, name: &Reference, tag: &TagInfo) -> bool {
    let Requester::Confined(scope) = requester else { return true };
    !tag.pulled || is_cluster_image(name) || scope.0.iter().any(|stack| is_own_image(stack, &name.familiar_name()))
}

/// Checks that `requester` may look `text` up in `store`. A confined requester needs a digest or a usable tag, because
/// it could guess an ID one digit at a time. The managers check who owns the name.
///
/// # Errors
/// Returns [`image::Error::NoSuchImage`], whether or not the image exists.
pub fn check_lookup(store: &Store, requester: &Requester, text: &str) -> image::Result<()> {
    let is_usable = |name: Reference| {
        name.digest().is_some() || store.resolve_tag(&name).is_some_and(|tag| may_use_tag(requester, &name, &tag))
    };
    if *requester == Requester::Operator || text.parse().map(Reference::with_default_tag).is_ok_and(is_usable) {
        return Ok(());
    }
    Err(image::Error::NoSuchImage(text.to_owned()))
}

#[cfg(test)]
mod tests {
    use image::catalog::{Origin, Writer};
    use model::access::Scope;

    use super::*;

    #[test]
    fn ids_and_pulled_tags_are_hidden_from_a_confined_requester() {
        let dir = tempfile::tempdir().unwrap();
        let store = Store::open(dir.path()).unwrap();
        let names = ["busybox", "private.example/app:1"].map(|name| name.parse::<Reference>().unwrap());
        let (id, digest) =
            store.finish_build(Origin::User, Writer::Admin, &Default::default(), &[], &names, 0).unwrap();
        store.record_repo_digest(&names[1], digest, &id).unwrap();
        let shop = Requester::Confined(Scope(["shop".into()].into()));

        let id = id.to_string();
        for text in ["private.example/app:1", id.as_str(), &id[..9], &id[7..], &id[7..8]] {
            assert!(check_lookup(&store, &shop, text).is_err(), "{text}");
            assert!(check_lookup(&store, &Requester::Operator, text).is_ok(), "{text}");
        }
        check_lookup(&store, &shop, "busybox").unwrap();
        check_lookup(&store, &shop, &names[1].at_digest(digest).to_string()).unwrap();
    }
}
