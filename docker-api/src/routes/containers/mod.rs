//! The routes for containers.

use crate::http::Routes;

pub fn routes(routes: Routes) -> Routes {
    routes
}
