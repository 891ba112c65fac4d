//! The routes for networks.

use crate::http::Routes;

pub fn routes(routes: Routes) -> Routes {
    routes
}
