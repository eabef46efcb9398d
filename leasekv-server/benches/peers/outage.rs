//! Measures failover time: kills or freezes the leader under load, and waits until puts succeed again.

use std::net::SocketAddr;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use comfy_table::Table;
use comfy_table::presets::ASCII_MARKDOWN;

use crate::codec::{Answer, BlockingClient, key};
use crate::systems::{Kind, System};
use crate::table::{median, rounded};

/// The number of leader failures per kind of fault.
const KILLS: usize = 20;
const CLIENTS: u64 = 8;
/// The timeout after which a client connects to another server.
const TIMEOUT: Duration = Duration::from_millis(100);
/// The time without faults before each kill, in which the restarted server catches up.
const RECOVERY_TIME: Duration = Duration::from_secs(2);

/// A function that makes the server with the given index fail.
pub(crate) type Fault = fn(&mut System, usize);

/// Measures how long writes are unavailable after the leader is killed (`kill -9`) or frozen (`SIGSTOP`).
pub(crate) fn measure() -> Table {
    let mut table = Table::new();
    table.load_style(ASCII_MARKDOWN).set_header(["outage of leasekv, ms", "median", "longest"]);
    let mut system = System::start(Kind::Leasekv);
    for (name, fault) in [("kill -9", System::kill as Fault), ("SIGSTOP", System::freeze)] {
        let outages: Vec<f64> = (0..KILLS).map(|_| outage(&mut system, fault).as_secs_f64() * 1e3).collect();
        let longest = outages.iter().copied().fold(0.0, f64::max);
        table.add_row([format!("after {name} of the leader"), rounded(median(outages.into_iter())), rounded(longest)]);
    }
    table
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
            Ok(Answer::Done) => {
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
