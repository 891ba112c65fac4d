//! The routes for streams.

use crate::http::Routes;

pub fn routes(routes: Routes) -> Routes {
    routes
}
