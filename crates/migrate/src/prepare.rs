//! Creates the objects in Orca while Docker's containers run.

use std::path::Path;

use serde_json::{Value, json};
use volume::exact::Writers;

use crate::Reporter;
use crate::document::{items, name, text};
use crate::engine::Engine;
use crate::error::{Result, if_found};
use crate::plan::{ContainerMove, ImageMove, VolumeMove};
use crate::tree::TreeCopy;

/// Copies and tags an image, and returns Orca's ID.
pub async fn image(docker: &Engine, orca: &Engine, image: &ImageMove, reporter: &dyn Reporter) -> Result<String> {
    let title = format!("Image {}", image.title);
    reporter.working(&title, "Copying");
    let id = match &image.copy {
        Some(id) => id.clone(),
        None => orca.load_image(docker, &image.id).await?,
    };

    for tag in image.tags.iter().filter(|tag| !tag.contains('@')) {
        orca.post(&format!("/images/{id}/tag?repo={tag}"), &Value::Null).await?;
    }
    reporter.done(&title, "Copied");
    Ok(id)
}

/// Creates and fills a volume. Returns the copy if it needs a final pass.
pub async fn volume(orca: &Engine, volume: &VolumeMove, reporter: &dyn Reporter) -> Result<Option<TreeCopy>> {
    let created = orca.post("/volumes/create", &volume.request).await?;
    let Some(source) = &volume.source else { return Ok(None) };

    let copy = TreeCopy::new(format!("Volume {}", name(&created)), source, Path::new(text(&created["Mountpoint"])))?;
    fill(copy, volume.is_live, reporter)
}

/// Creates a container from Orca's `image`, with its writable layer. Returns the copy if it needs a final pass.
pub async fn container(
    orca: &Engine,
    container: &ContainerMove,
    image: &str,
    reporter: &dyn Reporter,
) -> Result<Option<TreeCopy>> {
    // The tag may have moved to a newer image since the container was created.
    let mut request = container.request.clone();
    let tagged = if_found(orca.get(&format!("/images/{}/json", text(&request["Image"]))).await)?;
    if tagged.is_none_or(|tagged| tagged["Id"] != image) {
        request["Image"] = json!(image);
    }

    let name = &container.member.name;
    let created = orca.post(&format!("/containers/create?name={name}"), &request).await?;
    items(&created["Warnings"]).for_each(|warning| reporter.warn(&format!("container {name}: {}", text(warning))));
    let Some(layer) = &container.layer else { return Ok(None) };

    // Orca creates a container's directories when its files are first accessed. The path need not exist.
    if_found(orca.get(&format!("/containers/{name}/archive?path=/.orca-no-such-file")).await)?;
    let details = orca.inspect(name).await?;
    let target = Path::new(text(&details["GraphDriver"]["Data"]["UpperDir"]));
    fill(TreeCopy::new(format!("Container {name}"), layer, target)?, container.member.is_up(), reporter)
}

fn fill(mut copy: TreeCopy, is_live: bool, reporter: &dyn Reporter) -> Result<Option<TreeCopy>> {
    update(&mut copy, if is_live { Writers::Running } else { Writers::Stopped }, reporter)?;
    Ok(is_live.then_some(copy))
}

/// Brings a copy up to date.
pub fn update(copy: &mut TreeCopy, writers: Writers, reporter: &dyn Reporter) -> Result<()> {
    reporter.working(&copy.title, "Copying");
    copy.update(writers)?;
    reporter.done(&copy.title, if writers == Writers::Stopped { "Verified" } else { "Copied" });
    Ok(())
}
