//! Parses the image names and platforms in query parameters, and compares platforms with those of images.

use api::node::Image;
use oci::Reference;
use oci::manifest::Platform;

use crate::http::{ApiError, Query, Result};

/// Parses `name`. The parameter `tag`, which may also be a digest, replaces the tag or digest in `name`.
pub fn with_tag(name: &str, query: &Query) -> Result<Reference> {
    let reference: Reference = name.strip_suffix(':').unwrap_or(name).parse().map_err(ApiError::bad_request)?;
    let Some(tag) = query.get("tag") else { return Ok(reference) };
    let separator = if tag.starts_with("sha256:") { '@' } else { ':' };
    format!("{}{separator}{tag}", reference.name()).parse().map_err(ApiError::bad_request)
}

/// Returns the parameter `platform` as `OS/ARCHITECTURE[/VARIANT]`. Clients send that form, one of the first two
/// parts, or a JSON object.
pub fn platform(query: &Query) -> Result<Option<String>> {
    Ok(match query.get("platform") {
        None => None,
        Some(text) if text.starts_with('{') => query.json::<Option<Platform>>("platform")?.map(|it| it.to_string()),
        Some(text) => Some(text.parse::<Platform>().map_err(ApiError::bad_request)?.to_string()),
    })
}

/// Returns the platform of a save or load. As in Docker with `overlay2`, there can be only one.
pub fn single_platform(query: &Query) -> Result<Option<String>> {
    if query.all("platform").count() > 1 {
        return Err(ApiError::bad_request("a node stores one platform of an image: name at most one platform"));
    }
    platform(query)
}

/// Returns the values of the parameter `platforms`, which are JSON objects, as `OS/ARCHITECTURE[/VARIANT]`.
pub fn platforms(query: &Query) -> Result<Vec<String>> {
    let parse = |text: &str| match serde_json::from_str::<Platform>(text) {
        Ok(platform) => Ok(platform.to_string()),
        Err(error) => Err(ApiError::bad_request(format!("invalid JSON in platforms: {error}"))),
    };
    query.all("platforms").filter(|text| !text.is_empty()).map(parse).collect()
}

/// Returns status 404 if the image is for another platform, so that the client pulls the right one.
pub fn check_platform(name: &str, image: &Image, platform: &str) -> Result<()> {
    let wanted: oci::manifest::Platform = platform.parse().map_err(ApiError::bad_request)?;
    if wanted.accepts(&oci::manifest::Platform::new(&image.os, &image.architecture)) {
        return Ok(());
    }
    Err(ApiError::not_found(format!(
        "image with reference {name} was found but does not match the specified platform: wanted {platform}, actual: {}/{}",
        image.os, image.architecture
    )))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tag_parameter_replaces_the_tag_in_the_name() {
        let name = |name, query: &str| with_tag(name, &Query::parse(query)).map(|found| found.familiar());
        assert_eq!(name("host:5000/box:1", "tag=2").unwrap(), "host:5000/box:2");
        assert_eq!(name("box:1", "tag=").unwrap(), "box:1");
        let digest = format!("sha256:{}", "a".repeat(64));
        assert_eq!(name("box:1", &format!("tag={digest}")).unwrap(), format!("box@{digest}"));
        assert!(name("box", "tag=a/b").is_err());
        assert!(name("Box", "").is_err());
    }

    #[test]
    fn platform_has_several_forms() {
        for text in ["linux/arm64", "arm64", r#"{"os":"linux","architecture":"arm64"}"#] {
            assert_eq!(platform(&Query::parse(&format!("platform={text}"))).unwrap().unwrap(), "linux/arm64");
        }
    }
}
