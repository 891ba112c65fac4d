//! Images and the credentials for their registries.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use image::Store;
use image::catalog::Origin;
use image::store::ImageSummary;
use k8s_cri::v1 as wire;
use oci::Reference;
use registry::Credentials;
use tonic::Status;

use super::non_empty;
use crate::status::Result;

/// Describes the image with this name or ID, or returns `None` if the node lacks it. Blocks.
pub fn find(store: &Store, text: &str) -> agent::Result<Option<wire::Image>> {
    let found = store.summary(text).and_then(|summary| {
        let user = store.get(&summary.id.to_string())?.config.config.user.clone();
        Ok(with_user(summary_row(&summary), &user))
    });

    match found {
        Err(image::Error::NoSuchImage(_)) => Ok(None),
        found => Ok(Some(found?)),
    }
}

fn summary_row(summary: &ImageSummary) -> wire::Image {
    let full_name = |name: &String| name.parse::<Reference>().map_or_else(|_| name.clone(), |name| name.to_string());
    wire::Image {
        id: summary.id.to_string(),
        repo_tags: summary.repo_tags.iter().map(full_name).collect(),
        repo_digests: summary.repo_digests.iter().map(full_name).collect(),
        // The kubelet takes a size of 0 for a broken image.
        size: summary.size.max(1),
        // The kubelet deletes the unused images that are not pinned, and one that a user built may have no other copy.
        pinned: summary.origin != Origin::Kubelet,
        ..Default::default()
    }
}

/// Adds the image's `USER[:GROUP]`, by which the kubelet enforces `runAsNonRoot`.
fn with_user(image: wire::Image, user: &str) -> wire::Image {
    let user = user.split(':').next().unwrap_or_default();
    match user.parse() {
        Ok(value) => wire::Image { uid: Some(wire::Int64Value { value }), ..image },
        Err(_) => wire::Image { username: user.into(), ..image },
    }
}

/// Converts the credentials of a pull, or returns `None` if all their fields are empty.
pub fn credentials(auth: wire::AuthConfig) -> Result<Option<Credentials>> {
    let wire::AuthConfig { mut username, mut password, auth, identity_token, registry_token, .. } = auth;
    if username.is_empty() && !auth.is_empty() {
        let decoded = STANDARD.decode(auth.trim()).ok().and_then(|bytes| String::from_utf8(bytes).ok());
        let pair = decoded.as_deref().and_then(|text| text.split_once(':'));
        let malformed = || Status::invalid_argument("invalid registry credentials: expected USER:PASSWORD in Base64");
        (username, password) = pair.map(|(user, secret)| (user.to_owned(), secret.to_owned())).ok_or_else(malformed)?;
    }

    let is_anonymous = username.is_empty() && identity_token.is_empty() && registry_token.is_empty();
    let credentials =
        Credentials::from_fields(username, password, non_empty(identity_token), non_empty(registry_token));
    Ok((!is_anonymous).then_some(credentials))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn user_is_a_number_or_a_name() {
        let numeric = with_user(wire::Image::default(), "1000:50");
        assert_eq!(numeric.uid, Some(wire::Int64Value { value: 1000 }));
        assert_eq!(numeric.username, "");

        let named = with_user(wire::Image::default(), "www-data:www-data");
        assert_eq!(named.uid, None);
        assert_eq!(named.username, "www-data");
    }

    #[test]
    fn encoded_credentials_may_have_a_colon_in_the_password() {
        let encoded = |auth: String| credentials(wire::AuthConfig { auth, ..Default::default() });

        let Some(Credentials::Password { username, password }) = encoded(STANDARD.encode("ci:a:b")).unwrap() else {
            panic!("expected a password");
        };
        assert_eq!([username, password], ["ci", "a:b"]);
        assert!(encoded(String::new()).unwrap().is_none());
        assert!(encoded("not Base64".into()).is_err());
    }
}
