//! A simulated operating system, with the names of `server::process::system`.
//!
//! Each thread has one [`System`] for all machines of its run. The simulation [enters](enter) a machine before it calls a
//! server, so that sockets and clocks are that machine's. Work takes time: each reading of a clock advances it.
//!
//! | file | contents |
//! | --- | --- |
//! | this one | clocks, random numbers and threads |
//! | `network` | TCP between the machines |
//! | `defects` | its lasting faults |
//! | `delays` | how long the members' messages have taken |
//! | `sockets` | the handles and the events of mio, and signals |
//! | `directory` | stands in for the data directory and its thread |

pub(super) mod defects;
pub(super) mod delays;
mod directory;
pub(super) mod network;
mod sockets;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io::{self, Write};
use std::path::Path;
use std::sync::LazyLock;
use std::time::{Duration, Instant};

use rand::distr::{Distribution, StandardUniform};
use rand::rngs::Xoshiro256PlusPlus;
use rand::{RngExt, SeedableRng};

use crate::redis::Stopwatch;
use crate::server::process::system::Pause;
use leasekv::disk::DirectoryOwner;
use leasekv::disk::simulated::SimulatedDisk;
use leasekv::machine::clock::{Clock, TRUE_RATE_PPB, TimeOfDay};
use network::{CLIENT_HOST, Network};

pub(crate) use directory::Directory;
pub(crate) use sockets::*;

/// The work between two readings of a clock. A plain command has two of them.
const CLOCK_TICK: Duration = Duration::from_nanos(200);

/// The work of a thread, which the simulation calls when its pause has passed.
pub(crate) type Tick = Box<dyn FnMut() -> Pause>;

/// A machine as its process sees it.
#[derive(Clone, Copy)]
pub(crate) struct Host {
    pub(super) index: usize,
    pub(super) clock: Clock,
    pub(super) wall_clock: TimeOfDay,
}

impl Host {
    pub(super) const CLIENTS: Host = Host {
        index: CLIENT_HOST,
        clock: Clock { start: Duration::ZERO, rate_ppb: TRUE_RATE_PPB },
        wall_clock: TimeOfDay { ahead_ms: 0 },
    };
}

pub(super) struct System {
    /// It also has the true time, which runs ahead of the simulation's while a machine works.
    pub(super) network: Network,
    host: Host,
    rng: Xoshiro256PlusPlus,
    /// The work between two readings of the stopwatch for requests.
    stopwatch_tick: Duration,
    /// The thread that a server has just started.
    pub(super) new_thread: Option<Tick>,
    /// The files of the machines whose members have freed their keys.
    pub(super) files: BTreeMap<usize, (SimulatedDisk, DirectoryOwner)>,
    /// Whether the network's memory is left out of the allocator's figures, as the kernel's would be.
    pub(super) hides_allocations: bool,
}

impl System {
    pub(super) fn new(seed: u64, stopwatch_tick: Duration) -> System {
        let mut rng = Xoshiro256PlusPlus::seed_from_u64(seed);
        System {
            network: Network::new(rng.random()),
            host: Host::CLIENTS,
            rng,
            stopwatch_tick,
            new_thread: None,
            files: BTreeMap::new(),
            hides_allocations: false,
        }
    }

    /// Returns the true time, and charges `work`.
    fn read_time(&mut self, work: Duration) -> Duration {
        let now = self.network.now;
        self.network.now += work;
        now
    }
}

thread_local! {
    static SYSTEM: RefCell<System> = RefCell::new(System::new(0, Duration::ZERO));
}

pub(super) fn with<R>(act: impl FnOnce(&mut System) -> R) -> R {
    SYSTEM.with_borrow_mut(act)
}

pub(super) fn with_network<R>(act: impl FnOnce(&mut Network) -> R) -> R {
    with(|system| {
        if !system.hides_allocations {
            return act(&mut system.network);
        }
        let mut result = None;
        allocation_counter::opt_out(|| result = Some(act(&mut system.network)));
        result.expect("it has run")
    })
}

/// Calls `work` on a machine, and returns its result with the time that it has taken.
pub(super) fn enter<R>(host: Host, work: impl FnOnce() -> R) -> (R, Duration) {
    let began = with(|system| {
        system.host = host;
        system.network.now
    });
    let result = work();
    with(|system| {
        system.host = Host::CLIENTS;
        (result, std::mem::replace(&mut system.network.now, began) - began)
    })
}

pub(crate) fn now() -> Instant {
    static BOOT: LazyLock<Instant> = LazyLock::new(Instant::now);
    *BOOT + time_since_boot()
}

pub(crate) fn time_since_boot() -> Duration {
    with(|system| {
        let now = system.read_time(CLOCK_TICK);
        system.host.clock.read(now).since_epoch()
    })
}

pub(crate) fn unix_time() -> Duration {
    with(|system| Duration::from_millis(system.host.wall_clock.read(system.network.now)))
}

/// The process seems huge in every third second, so that it defragments its keys.
pub(crate) fn resident_bytes() -> Option<u64> {
    Some(u64::from(time_since_boot().as_secs().is_multiple_of(3)) << 40)
}

/// A copy of this machine's files, and the owner that the simulated disk has written into them.
pub(crate) fn own_files(_: &Path, _: DirectoryOwner) -> (SimulatedDisk, DirectoryOwner) {
    with(|system| {
        let (files, owner) = &system.files[&system.host.index];
        (files.copy(0), *owner)
    })
}

pub(crate) fn stopwatch() -> Stopwatch {
    Stopwatch::new(|| with(|system| system.read_time(system.stopwatch_tick)))
}

pub(crate) fn random<T>() -> T
where
    StandardUniform: Distribution<T>,
{
    with(|system| system.rng.random())
}

#[derive(Debug)]
pub(crate) struct Repeater;

impl Repeater {
    pub(crate) fn start(_name: &str, tick: impl FnMut() -> Pause + Send + 'static) -> io::Result<Repeater> {
        with(|system| system.new_thread = Some(Box::new(tick)));
        Ok(Repeater)
    }

    /// A parked thread wakes by itself now and then, as a real one may.
    pub(crate) fn wake(&self) {}
}

/// Prints what `RUST_LOG` selects of the servers' logs, with the true time and the machine.
pub(super) fn print_logs() {
    let mut logger = env_logger::Builder::from_env(env_logger::Env::new().default_filter_or("off"));
    logger.is_test(true).target(env_logger::Target::Stdout).format(|to, record| {
        let (now, index) = with(|system| (system.network.now, system.host.index));
        writeln!(to, "{:>12.3} ms    {index} logs: {}", now.as_secs_f64() * 1e3, record.args())
    });
    logger.init();
}
