//! The state that the requests of a build share.

use std::sync::{Arc, OnceLock};

use axum::body::Body;
use docker_api::http::Engine;
use model::access::{Role, Scope};
use parking_lot::Mutex;
use registry::{Registries, Requester};
use sys::git::Access;
use sys::keyed_lock::KeyedLocks;
use tokio::sync::{Notify, OwnedMutexGuard, OwnedSemaphorePermit, Semaphore, mpsc, oneshot, watch};
use tonic::Status;

use super::job::Job;
use super::proto::{Attrs, SolveRequest};
use super::session::{Client, Link};
use super::status::{Events, Progress};
use super::table::Table;
use crate::client::{BuildContext, ConfinedFetch, Fetcher, Keyring};
use crate::layer::ContextLimits;

/// The number of concurrent builds. Others wait, because each may occupy threads while its client is slow.
const RUNNING_MAX: usize = 64;

/// The builds and sessions of all callers.
pub struct State {
    pub sessions: Table<Link>,
    pub solves: Table<Arc<Solve>>,
    /// The progress of each `Control.Solve`, until `Control.Status` takes it.
    pub events: Table<Arc<Mutex<Option<Events>>>>,
    /// Cancels a `POST /build`.
    pub cancels: Table<Arc<Notify>>,
    /// Passes a context to the `POST /build` that waits for it, which drops the sender when it has read the body.
    pub uploads: Table<mpsc::Sender<(Body, oneshot::Sender<()>)>>,
    running: Arc<Semaphore>,
    /// The lock that each deployer's running build holds, so that one user cannot take all of `running`.
    deployers: KeyedLocks<String, tokio::sync::Mutex<()>>,
    registries: Registries,
}

impl State {
    pub fn new(registries: Registries) -> State {
        State {
            sessions: Table::new("session"),
            solves: Table::new("build"),
            events: Table::new("build"),
            cancels: Table::new("build"),
            uploads: Table::new("build"),
            running: Arc::new(Semaphore::new(RUNNING_MAX)),
            deployers: KeyedLocks::default(),
            registries,
        }
    }
}

/// An open `Control.Solve` call.
pub struct Solve {
    pub request: SolveRequest,
    pub progress: Progress,
    pub fetcher: Fetcher,
    /// The finished build, which other builds may use as a context, and the metadata of its outputs.
    pub built: OnceLock<(Job, Attrs)>,
    /// The remote source that the client solved last in order to read files, with the ID of its reference.
    pub source: Mutex<Option<(String, BuildContext)>>,
    /// Ends the call.
    pub finish: mpsc::Sender<Result<(), Status>>,
}

/// One caller's access to the daemon and to the shared state.
#[derive(Clone)]
pub struct Frontend {
    pub engine: Engine,
    pub state: Arc<State>,
}

impl Frontend {
    /// Returns whether the caller is a deployer.
    pub fn is_confined(&self) -> bool {
        self.engine.caller().role != Role::Admin
    }

    /// Waits until the caller may start a build. Hold the guards while it runs.
    pub async fn wait_for_turn(&self) -> (Option<OwnedMutexGuard<()>>, Option<OwnedSemaphorePermit>) {
        let own = self.state.deployers.get(self.engine.caller().name.clone());
        let turn = if self.is_confined() { Some(own.lock_owned().await) } else { None };
        // The semaphore is never closed.
        (turn, self.state.running.clone().acquire_owned().await.ok())
    }

    /// Returns a fetcher that has none of the daemon's git credentials, and a guard that cancels it when dropped.
    pub fn fetcher(&self) -> (Fetcher, watch::Sender<()>) {
        let (guard, cancel) = watch::channel(());
        let requester = Requester::Confined(Scope(self.engine.caller().stacks.clone()));
        let fetcher = Fetcher {
            temp_dir: self.engine.temp_dir().to_owned(),
            access: Access::NONE,
            secrets: None,
            cancel: Some(cancel),
            warn: |warning| tracing::warn!(warning, "a build uses an insecure source"),
            confined: self.is_confined().then(|| ConfinedFetch {
                registries: self.state.registries.on_behalf_of(requester),
                context_limits: ContextLimits::for_deployer(),
            }),
        };
        (fetcher, guard)
    }

    /// Returns the client of one of the caller's sessions. With an empty ID, the client offers no services.
    pub async fn client(&self, session: &str, fetcher: &Fetcher) -> Result<Client, Status> {
        let link = match session {
            "" => None,
            id => Some(self.state.sessions.wait(self.engine.caller(), id).await?),
        };

        let mut client = Client { link, fetcher: fetcher.clone(), logins: Default::default() };
        let keyring = client.clone();
        client.fetcher.secrets = Some(Arc::new(move |id: &str| keyring.secret(id)));
        Ok(client)
    }
}
