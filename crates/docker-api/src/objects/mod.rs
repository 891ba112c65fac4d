//! The operations on objects that take more than one RPC, or that the daemon leaves to its clients.

pub mod containers;
pub mod images;
pub mod layers;
pub mod networks;
pub mod pinned_image;
pub mod private_images;
pub mod system;
pub mod volumes;
