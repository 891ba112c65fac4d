//! The handlers of the Engine API. The `builder` crate adds those for builds.

mod containers;
mod images;
mod networks;
mod prune_filters;
mod streams;
mod swarm;
mod system;
mod unsupported;
mod volumes;

use crate::http::Routes;

/// Returns the routes of this crate.
pub fn all() -> Routes {
    let areas = [
        containers::routes,
        images::routes,
        networks::routes,
        streams::routes,
        swarm::routes,
        system::routes,
        unsupported::routes,
        volumes::routes,
    ];
    areas.into_iter().fold(Routes::default(), |routes, add| add(routes))
}
