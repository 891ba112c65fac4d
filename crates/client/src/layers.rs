//! Computes the disk space that images share through common layers. Pure.

use std::collections::BTreeMap;

use api::node::Image;

/// A layer on disk. Two layers are the same only if they have the same content and the same parent layers.
struct Layer {
    size: u64,
    images: usize,
    /// Whether a container uses any image that has this layer.
    active: bool,
}

/// The distinct layers of a node's images, keyed by layer chain.
pub struct Layers(BTreeMap<Vec<String>, Layer>);

impl Layers {
    /// Collects the layers of `images`.
    pub fn from_images(images: &[Image]) -> Self {
        let mut layers: BTreeMap<Vec<String>, Layer> = BTreeMap::new();
        for image in images {
            for (chain, size) in chains(image) {
                let layer = layers.entry(chain).or_insert(Layer { size, images: 0, active: false });
                layer.images += 1;
                layer.active |= image.containers > 0;
            }
        }
        Self(layers)
    }

    /// Returns the total size in bytes, counting each layer once.
    pub fn size(&self) -> u64 {
        self.0.values().map(|layer| layer.size).sum()
    }

    /// Returns the size in bytes of the layers that no container uses.
    pub fn unused_size(&self) -> u64 {
        self.0.values().filter(|layer| !layer.active).map(|layer| layer.size).sum()
    }

    /// Returns the size in bytes of the layers that `image` shares with other images.
    pub fn shared_size(&self, image: &Image) -> u64 {
        let others = |chain: &Vec<String>| self.0.get(chain).is_some_and(|layer| layer.images > 1);
        chains(image).filter(|(chain, _)| others(chain)).map(|(_, size)| size).sum()
    }
}

/// Returns each layer's chain (the layer and all its parents) together with the layer's size in bytes.
fn chains(image: &Image) -> impl Iterator<Item = (Vec<String>, u64)> + '_ {
    let sizes = image.layer_sizes.iter().enumerate();
    sizes.map(|(index, size)| (image.layers.iter().take(index + 1).cloned().collect(), *size))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn image(layers: &[(&str, u64)], containers: u32) -> Image {
        Image {
            layers: layers.iter().map(|(id, _)| (*id).to_owned()).collect(),
            layer_sizes: layers.iter().map(|(_, size)| *size).collect(),
            containers,
            ..Image::default()
        }
    }

    #[test]
    fn shared_layers_are_counted_once() {
        let images = [image(&[("a", 100), ("b", 10)], 1), image(&[("a", 100), ("c", 5)], 0), image(&[("b", 10)], 0)];
        let layers = Layers::from_images(&images);
        assert_eq!((layers.size(), layers.unused_size()), (125, 15));
        let shared: Vec<u64> = images.iter().map(|image| layers.shared_size(image)).collect();
        assert_eq!(shared, [100, 100, 0], "the same content on different parents is a different layer");
    }
}
