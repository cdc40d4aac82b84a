//! The state of the process for those who watch it from outside: metrics for Prometheus, and notifications for systemd.

use crate::alerts::EventCounts;
use kula_actor::{Gauge, Registry};
use kula_disk::Disk;
use kula_operator::{Operator, ProcessUse};
use std::{
    convert::Infallible,
    ffi::OsString,
    os::{
        linux::net::SocketAddrExt,
        unix::{
            ffi::OsStrExt,
            net::{SocketAddr, UnixDatagram},
        },
    },
    sync::Arc,
    time::Duration,
};

/// Interval of the metrics, and of the signs of life for systemd's watchdog.
const EVERY: Duration = Duration::from_secs(1);
/// Readings of the resident memory in each interval. Overload can fill a small node within a second.
const MEMORY_READINGS: u32 = 5;
/// The same while the process holds over half of `node.memory`.
const SHORT_MEMORY_READINGS: u32 = 20;
/// Open files are counted one by one, so only once in this many intervals.
const FILES_ONE_IN: u64 = 10;

type MemoryWatcher = Box<dyn Fn(bool, usize) + Send + Sync>;

static ON_SHORT_MEMORY: std::sync::OnceLock<MemoryWatcher> = std::sync::OnceLock::new();

/// Names the function that is told, several times a second, whether the process holds over half of `node.memory`, and the bytes
/// of that setting. It is for the binary, which alone knows its allocator. Only the first call counts.
pub fn watch_memory(tell: impl Fn(bool, usize) + Send + Sync + 'static) {
    ON_SHORT_MEMORY.get_or_init(|| Box::new(tell));
}

pub struct Vitals {
    pub registry: Registry,
    pub disk: Arc<dyn Disk>,
    pub operator: Operator,
    pub events: Arc<EventCounts>,
    pub manager: ServiceManager,
}

/// The socket at which systemd listens to a service of `Type=notify` (sd_notify(3)); None without systemd.
#[derive(Clone)]
pub struct ServiceManager(Option<OsString>);

impl ServiceManager {
    pub fn of_environment() -> Self {
        ServiceManager(std::env::var_os("NOTIFY_SOCKET"))
    }

    /// Sends assignments such as `READY=1`. A message that cannot be sent at once is lost, and the next one says the same.
    pub fn notify(&self, state: &str) {
        let Some(socket) = &self.0 else { return };
        let send = || {
            let address = match socket.as_bytes().strip_prefix(b"@") {
                Some(name) => SocketAddr::from_abstract_name(name)?,
                None => SocketAddr::from_pathname(socket)?,
            };
            let sender = UnixDatagram::unbound()?;
            sender.set_nonblocking(true)?;
            sender.send_to_addr(state.as_bytes(), &address)
        };
        drop(send());
    }
}

impl Vitals {
    /// Reports until it is dropped. It runs on the supervisor's thread, so the watchdog notices if that hangs.
    pub async fn report(&self) -> Infallible {
        let gauge = |name, help| self.registry.gauge(name, help, &[]);
        let version = [("version", env!("CARGO_PKG_VERSION"))];
        self.registry.gauge("kula_build_info", "1, with the version of the software as a label", &version).set(1);
        let ready = gauge("kula_ready", "1 while the node takes requests");
        let unencrypted =
            gauge("kula_unencrypted_members", "Members without a master key, while another member has one");
        let free = gauge("kula_disk_free_bytes", "Free space on the file system of the data directory");
        let total = gauge("kula_disk_size_bytes", "Size of the file system of the data directory");
        let memory = gauge("kula_process_resident_bytes", "Memory of the process that is in RAM");
        let files = gauge("kula_process_open_files", "Files and sockets that the process has open");
        let limit = rustix::process::getrlimit(rustix::process::Resource::Nofile).current;
        let limit = limit.unwrap_or(u64::MAX);
        set(&gauge("kula_process_files_max", "Files and sockets that the process may have open"), limit);
        let mut interval = 0_u64;
        loop {
            let is_serving = self.operator.is_serving();
            ready.set(is_serving.into());
            set(&unencrypted, self.operator.unencrypted_members().len() as u64);
            self.events.publish(&self.registry);
            if let Ok(space) = self.disk.space() {
                set(&free, space.free_bytes);
                set(&total, space.total_bytes);
            }
            resident_bytes("VmRSS:").into_iter().for_each(|bytes| set(&memory, bytes));
            if interval.is_multiple_of(FILES_ONE_IN)
                && let Some(left) = self.disk.files_left()
            {
                set(&files, limit.saturating_sub(left as u64));
            }
            if self.manager.0.is_some() {
                self.manager.notify(&self.status(is_serving));
            }
            interval += 1;
            self.watch_memory().await;
        }
    }

    /// Tells the accounts and the allocator the size of the process, for one interval.
    async fn watch_memory(&self) {
        let (memory, mut watched) = (self.registry.memory(), Duration::ZERO);
        while watched < EVERY {
            // Pages of the binary are left out, because the kernel drops them before it ends a process.
            let bytes = resident_bytes("RssAnon:").and_then(|bytes| usize::try_from(bytes).ok()).unwrap_or(0);
            let is_short = bytes > memory.total() / 2;
            memory.set_resident(bytes);
            ON_SHORT_MEMORY.get().inspect(|tell| tell(is_short, memory.total()));
            if is_short {
                kula_resources::freed::collect_everywhere();
            }
            let pause = EVERY / if is_short { SHORT_MEMORY_READINGS } else { MEMORY_READINGS };
            tokio::time::sleep(pause).await;
            watched += pause;
        }
    }

    /// The sign of life for systemd, with the line that `systemctl status` shows.
    fn status(&self, is_serving: bool) -> String {
        if is_serving {
            return "READY=1\nWATCHDOG=1\nSTATUS=serving".into();
        }
        let why = self.operator.refused_by().or_else(|| self.operator.waits_for());
        format!("WATCHDOG=1\nSTATUS={}", why.unwrap_or_else(|| "starting".into()).replace('\n', " "))
    }
}

/// The figures of the process for the plots of the operations page.
pub fn process_use() -> ProcessUse {
    // The count follows the limits of a container, and reads several files for it.
    static CORES: std::sync::LazyLock<usize> =
        std::sync::LazyLock::new(|| std::thread::available_parallelism().map_or(1, usize::from));
    let cpu = rustix::time::clock_gettime(rustix::time::ClockId::ProcessCPUTime);
    ProcessUse::new(Duration::try_from(cpu).unwrap_or_default(), *CORES, resident_bytes("VmRSS:"))
}

fn set(gauge: &Gauge, value: u64) {
    gauge.set(i64::try_from(value).unwrap_or(i64::MAX));
}

#[allow(clippy::disallowed_methods, reason = "the kernel's account of the process, not a file of the database")]
fn resident_bytes(field: &str) -> Option<u64> {
    // Asking for the size of a page would end the process under Valgrind.
    let status = std::fs::read_to_string("/proc/self/status").ok()?;
    let kibibytes: u64 = status.split_once(field)?.1.split_whitespace().next()?.parse().ok()?;
    Some(kibibytes << 10)
}
