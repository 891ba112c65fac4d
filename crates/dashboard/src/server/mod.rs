//! The HTTP server: connections, authentication and static files.

mod assets;
mod credentials;
mod handler;
mod listener;
mod origin;
mod peer;
mod sessions;
#[cfg(test)]
mod tests;

use std::convert::Infallible;
use std::sync::Arc;
use std::time::{Duration, Instant};

use api::client::Connection;
use model::access::Principal;

pub use self::assets::Assets;
use self::handler::Handler;
pub use self::listener::{DEFAULT_ADDRESS, Listener};
pub use self::origin::Tls;
use self::sessions::Sessions;
use crate::app::{App, Context};
use crate::error::Error;

/// How long an unused sign-in link is valid.
pub const LINK_LIFETIME: Duration = Duration::from_secs(15 * 60);
/// How long a link from [`Links::create_for_user`] is valid.
const LAUNCH_LIFETIME: Duration = Duration::from_secs(2 * 60);

/// A dashboard that is ready to serve browsers.
pub struct Dashboard {
    listener: Listener,
    assets: Assets,
    app: App,
    sessions: Arc<Sessions>,
}

impl Dashboard {
    /// Asks the daemon for the role of `connection`, and starts watching the cluster.
    ///
    /// # Errors
    /// Fails if the daemon is unreachable, rejects the client or is too old.
    pub async fn new(
        listener: Listener,
        assets: Assets,
        connection: Connection,
        context: Context,
    ) -> Result<Self, Error> {
        Ok(Self { listener, assets, app: App::connect(connection, context).await?, sessions: Arc::default() })
    }

    /// Returns the identity that every signed-in browser acts as.
    pub fn principal(&self) -> &Principal {
        &self.app.principal
    }

    /// Returns a handle that creates sign-in links.
    pub fn links(&self) -> Links {
        Links { origin: self.listener.origin(), sessions: self.sessions.clone() }
    }

    /// Accepts connections until the future is dropped.
    pub async fn serve(self) -> Infallible {
        let handler = Handler::new(self.app, self.assets, self.sessions, self.listener.tls.clone());
        self.listener.serve(Arc::new(handler)).await
    }
}

/// Creates links that each sign in one browser. The token is in the fragment, so a link preview does not use it up.
pub struct Links {
    origin: String,
    sessions: Arc<Sessions>,
}

impl Links {
    /// Creates a link that anyone can use. It must not appear on a command line.
    ///
    /// # Errors
    /// Returns [`Error::Random`] if no token can be generated.
    pub fn create(&self) -> Result<String, Error> {
        self.link(LINK_LIFETIME, None)
    }

    /// Creates a link that only a local process of the user `uid` can use. It may be passed to a browser as an
    /// argument, which other users can read.
    ///
    /// # Errors
    /// Returns [`Error::Random`] if no token can be generated.
    pub fn create_for_user(&self, uid: u32) -> Result<String, Error> {
        self.link(LAUNCH_LIFETIME, Some(uid))
    }

    fn link(&self, lifetime: Duration, uid: Option<u32>) -> Result<String, Error> {
        Ok(format!("{}/#token={}", self.origin, self.sessions.issue_token(Instant::now() + lifetime, uid)?))
    }
}
