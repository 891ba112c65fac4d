//! The parts of the node that builds use.

use std::path::PathBuf;
use std::sync::Arc;

use agent::containers::ContainerManager;
use agent::events::Events;
use agent::peer_images::ImageSources;
use agent::service::ImagesService;
use agent::{Agent, KeyedLocks};
use image::{Store, Unpacker};

/// State shared by all builds on a node.
pub struct Node {
    /// Runs the containers of `RUN` steps.
    pub containers: ContainerManager,
    /// Pulls base images and pushes results.
    pub images: ImagesService,
    pub store: Arc<Store>,
    pub sources: Arc<ImageSources>,
    pub unpacker: Unpacker,
    pub events: Arc<Events>,
    /// The directories with the CDI specifications for `RUN --device`.
    pub cdi_dirs: Vec<PathBuf>,
    /// Locks for the directories of `RUN --mount=type=cache`, by cache ID.
    pub cache_locks: KeyedLocks<String, tokio::sync::Mutex<()>>,
}

impl Node {
    pub fn new(agent: &Agent, images: ImagesService) -> Node {
        let containers = agent.containers();
        Node {
            containers: containers.clone(),
            images,
            store: containers.images().clone(),
            sources: containers.sources().clone(),
            unpacker: containers.unpacker().clone(),
            events: containers.events().clone(),
            cdi_dirs: containers.host().cdi.clone(),
            cache_locks: KeyedLocks::default(),
        }
    }
}
