//! Measures failover time: kills or freezes the leader under load, and waits until puts succeed again.

use std::net::SocketAddr;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use crate::codec::{Answer, BlockingClient, key};
use crate::systems::{Kind, System};
use crate::table::{Table, median};

/// The number of leader failures per system and kind of fault.
const KILLS: usize = 20;
const CLIENTS: u64 = 8;
/// The timeout after which a client connects to another server.
const TIMEOUT: Duration = Duration::from_millis(100);
/// The time without faults before each kill, in which the restarted server catches up.
const RECOVERY_TIME: Duration = Duration::from_secs(2);

/// A function that makes the server with the given index fail.
pub(crate) type Fault = fn(&mut System, usize);

/// Measures how long writes are unavailable after the leader is killed (`kill -9`) or frozen (`SIGSTOP`).
pub(crate) fn measure(systems: &mut [System], table: &mut Table) {
    compare(systems, System::kill, "kill -9", 120.0, table);
    compare(systems, System::freeze, "SIGSTOP", 1_000.0, table);
}

/// Makes the leader of each benchmarked store fail repeatedly. Adds the median and the longest outage to `table`.
fn compare(systems: &mut [System], fault: Fault, name: &str, wanted_ms: f64, table: &mut Table) {
    let mut all: Vec<(Kind, Vec<f64>)> = systems.iter().map(|it| (it.kind, Vec::new())).collect();
    for _ in 0..KILLS {
        for (system, (_, outages)) in systems.iter_mut().zip(&mut all) {
            outages.push(outage(system, fault).as_secs_f64() * 1_000.0);
        }
    }
    let medians: Vec<(Kind, f64)> =
        all.iter().map(|(kind, outages)| (*kind, median(outages.iter().copied()))).collect();
    let longest: Vec<(Kind, f64)> =
        all.iter().map(|(kind, outages)| (*kind, outages.iter().copied().fold(0.0, f64::max))).collect();
    table.value_at_most(&format!("outage after {name} of the leader, median, ms"), &medians, wanted_ms);
    table.value_at_most(&format!("  the longest of {KILLS}, ms"), &longest, 1_000.0);
}

/// State shared by the clients and the thread that kills the leader.
#[derive(Default)]
struct Shared {
    is_over: AtomicBool,
    /// The time at which the call that kills or freezes the leader returned. `None` until then.
    dead_at: Mutex<Option<Instant>>,
    /// The time of the first acknowledgement of a put that was sent after `dead_at`.
    acknowledged_at: Mutex<Option<Instant>>,
}

/// Makes the leader fail. Returns the time from the fault to the first acknowledgement of a put that was sent after it.
pub(crate) fn outage(system: &mut System, fault: Fault) -> Duration {
    let shared = Shared::default();
    let (kind, addresses) = (system.kind, system.addresses.clone());
    let leader = system.leader();
    let killed_at = thread::scope(|scope| {
        for client in 0..CLIENTS {
            let (shared, addresses) = (&shared, &addresses);
            scope.spawn(move || put_until_over(client, kind, addresses, shared));
        }
        thread::sleep(RECOVERY_TIME);
        let killed_at = Instant::now();
        fault(system, leader);
        *shared.dead_at.lock().expect("nobody panics") = Some(Instant::now());
        while shared.acknowledged_at.lock().expect("nobody panics").is_none() {
            assert!(killed_at.elapsed() < Duration::from_secs(60), "no new leader");
            thread::sleep(Duration::from_millis(1));
        }
        shared.is_over.store(true, Ordering::Relaxed);
        killed_at
    });
    // A frozen leader must be killed before it can be restarted.
    system.kill(leader);
    system.restart(leader);
    let acknowledged_at = shared.acknowledged_at.into_inner().expect("nobody panics");
    acknowledged_at.expect("waited for") - killed_at
}

/// Sets one key after the other, and follows redirects to the leader. Records in `shared` when the outage ends.
fn put_until_over(client: u64, kind: Kind, addresses: &[SocketAddr], shared: &Shared) {
    let mut others = addresses.iter().cycle().skip(client as usize);
    let mut connection = None;
    let mut next = None;
    for number in 0.. {
        if shared.is_over.load(Ordering::Relaxed) {
            return;
        }
        let address = next.take().or_else(|| others.next().copied());
        let connected = match &mut connection {
            Some(connection) => Ok(connection),
            None => BlockingClient::connect(address.expect("without end"), kind.codec(), TIMEOUT)
                .map(|it| connection.insert(it)),
        };
        let sent_at = Instant::now();
        match connected.and_then(|it| it.put(&key(client * 1_000 + number % 1_000))) {
            Ok(Answer::Done(_)) => {
                let dead_at = *shared.dead_at.lock().expect("nobody panics");
                if dead_at.is_some_and(|dead_at| sent_at > dead_at) {
                    let mut first = shared.acknowledged_at.lock().expect("nobody panics");
                    first.get_or_insert_with(Instant::now);
                }
            }
            Ok(Answer::Refused(text)) => {
                // The error may name the leader's address.
                let named = text.strip_prefix("MOVED ");
                next = named.and_then(|it| it.rsplit(' ').next()?.parse().ok());
                connection = None;
                if text.starts_with("READONLY") {
                    // A replica of Valkey refuses at once. Leave the processors to the failover.
                    thread::sleep(Duration::from_millis(10));
                }
            }
            Err(_) => {
                connection = None;
                thread::sleep(Duration::from_millis(1));
            }
        }
    }
}
