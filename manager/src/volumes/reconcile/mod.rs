//! Plans the next steps of volume moves and standbys.

mod failover;
pub(crate) mod moves;
pub(crate) mod standbys;
