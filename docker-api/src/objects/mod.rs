//! The operations on images, networks and volumes that take more than one RPC, or that the daemon leaves to its clients.

pub mod images;
pub mod layers;
pub mod networks;
pub mod system;
pub mod volumes;
