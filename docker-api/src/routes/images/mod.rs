//! The routes for images.

use crate::http::Routes;

pub fn routes(routes: Routes) -> Routes {
    routes
}
