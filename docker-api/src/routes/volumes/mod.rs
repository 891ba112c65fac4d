//! The routes for volumes.

use crate::http::Routes;

pub fn routes(routes: Routes) -> Routes {
    routes
}
