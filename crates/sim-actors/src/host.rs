//! A machine and the node on it: the production tree of actors on one thread, with everything below it simulated.

use crate::{
    clock::{HostClock, Wall},
    net::SimNet,
    story::Story,
};
use futures::future::LocalBoxFuture;
use kula_access::Access;
use kula_catalog::SchemaHandle;
use kula_clock::SeededEntropy;
use kula_disk::{SimDisk, Survivors};
use kula_extension::Routes;
use kula_kv::KeyValues;
use kula_node::{
    Assembled, StartError, StartOptions, Threads, World, assemble,
    config::{Config, Loaded},
};
use kula_operator::Operator;
use kula_ring::RingHandle;
use kula_tls::NodeTls;
use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    pin::pin,
    sync::{Arc, Mutex, PoisonError},
};
use tokio::sync::{Notify, mpsc};

/// The disks of all machines, as they are now: a power loss puts another one in place.
#[derive(Clone, Default)]
pub struct Disks(Arc<Mutex<Vec<Placed>>>);

/// A disk, and how many were there before it that are lost for good.
#[derive(Clone)]
pub struct Placed {
    pub disk: SimDisk,
    pub lost: u32,
}

impl Disks {
    pub fn push(&self, disk: SimDisk) {
        self.all().push(Placed { disk, lost: 0 });
    }

    pub fn get(&self, machine: usize) -> SimDisk {
        self.all()[machine].disk.clone()
    }

    /// Replaces a machine's disk by its state after a power loss.
    pub fn set(&self, machine: usize, disk: SimDisk) {
        self.all()[machine].disk = disk;
    }

    /// Gives a machine another disk. The contents of the previous one are lost.
    pub fn replace(&self, machine: usize, disk: SimDisk) {
        let placed = &mut self.all()[machine];
        (placed.disk, placed.lost) = (disk, placed.lost + 1);
    }

    /// The content of each disk if the power failed at this moment: ground truth of what is durable.
    pub fn durable(&self) -> Vec<Placed> {
        let durable = |placed: &Placed| Placed { disk: placed.disk.crash(Survivors::None), lost: placed.lost };
        self.all().iter().map(durable).collect()
    }

    /// Whether this is still the machine's disk, and not one that is lost.
    pub fn is_there(&self, machine: usize, placed: &Placed) -> bool {
        self.all()[machine].lost == placed.lost
    }

    fn all(&self) -> std::sync::MutexGuard<'_, Vec<Placed>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A client's request to a running node, in the node's own thread and time: the part that stands behind an HTTP
/// handler.
pub type Request = Box<dyn FnOnce(Handles) -> LocalBoxFuture<'static, ()>>;

/// Requests that wait to be taken by a node: a plan never has as many under way.
const REQUESTS_MAX: usize = 1_024;

/// The handles that HTTP's handlers have of a node.
#[derive(Clone)]
pub struct Handles {
    pub keys: KeyValues,
    pub operator: Operator,
    pub routes: Routes,
    pub access: Option<Access>,
    pub ring: RingHandle,
    pub schema: SchemaHandle,
    pub feeds: kula_extension::Feeds,
}

impl Handles {
    pub fn of(assembled: &Assembled) -> Handles {
        Handles {
            keys: assembled.keys.clone(),
            operator: assembled.operator.clone(),
            routes: assembled.routes.clone(),
            access: assembled.access.clone(),
            ring: assembled.ring.clone(),
            schema: assembled.schema.clone(),
            feeds: assembled.feeds.clone(),
        }
    }
}

/// A running node, seen from outside.
pub struct Life {
    pub handles: Handles,
    pub requests: mpsc::Sender<Request>,
    pub stop: Arc<Notify>,
}

/// The end of a node by itself.
pub enum Ended {
    /// The node was told to stop or is no member any more, and has drained.
    Stopped,
    NotStarted(StartError),
    Failed(StartError),
}

pub struct Machine {
    pub index: usize,
    pub name: String,
    pub config: Config,
    pub tls: Option<NodeTls>,
    pub seed: u64,
    pub first_format: u8,
    pub wall: Wall,
    pub disks: Disks,
    pub story: Story,
    pub boots: Cell<u64>,
    pub life: RefCell<Option<Life>>,
    pub ended: RefCell<Option<Ended>>,
}

impl Machine {
    /// Whether clients are served here.
    pub fn is_ready(&self) -> bool {
        self.life.borrow().as_ref().is_some_and(|life| life.handles.operator.is_serving())
    }

    /// Hands a request to the node; false if none runs, or it is not taken.
    pub fn ask(&self, request: Request) -> bool {
        self.life.borrow().as_ref().is_some_and(|life| life.requests.try_send(request).is_ok())
    }

    /// One life of the node, to its end.
    pub async fn live(&self) {
        self.boots.set(self.boots.get() + 1);
        let seed = self.seed ^ (self.boots.get() << 32);
        let world = World {
            disk: Arc::new(self.disks.get(self.index)),
            net: Arc::new(SimNet),
            clock: Arc::new(HostClock::new(self.wall.clone())),
            entropy: Arc::new(SeededEntropy::new(seed)),
            threads: Threads::shared_as(if self.seed.is_multiple_of(2) { 2 } else { 1 }),
        };
        let loaded = Loaded { config: self.config.clone(), origins: BTreeMap::new() };
        let log = self.story.logger(&self.name);
        let options =
            StartOptions { tls: self.tls.clone(), first_format: Some(self.first_format), ..StartOptions::default() };
        let ended = match assemble(&loaded, &options, world, &log).await {
            Ok(assembled) => match self.run(assembled).await {
                Ok(()) => Ended::Stopped,
                Err(error) => Ended::Failed(error),
            },
            Err(error) => Ended::NotStarted(error),
        };
        self.life.replace(None);
        self.ended.replace(Some(ended));
    }

    async fn run(&self, assembled: Assembled) -> Result<(), StartError> {
        let (requests, mut asked) = mpsc::channel::<Request>(REQUESTS_MAX);
        let stop = Arc::new(Notify::new());
        let handles = Handles::of(&assembled);
        let readiness = assembled.readiness.clone();
        let stopping = stop.clone();
        self.life.replace(Some(Life { handles: handles.clone(), requests, stop }));
        let membership = assembled.join.clone();
        let stop = async move {
            futures::future::select(pin!(stopping.notified()), pin!(kula_node::removed(&membership))).await;
            readiness.set_stopping();
        };
        let serve = async move {
            while let Some(request) = asked.recv().await {
                tokio::task::spawn_local(request(handles.clone()));
            }
        };
        let serving = tokio::task::spawn_local(serve);
        let ended = assembled.supervise(|| (), stop).await;
        serving.abort();
        ended
    }
}
