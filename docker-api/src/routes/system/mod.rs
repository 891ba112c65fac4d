//! The routes for system.

use crate::http::Routes;

pub fn routes(routes: Routes) -> Routes {
    routes
}
