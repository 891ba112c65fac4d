//! The routes for swarm.

use crate::http::Routes;

pub fn routes(routes: Routes) -> Routes {
    routes
}
