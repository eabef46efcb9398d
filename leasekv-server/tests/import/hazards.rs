//! Imports by seed, from sources with limits and through faults. The judge reads both sides itself.
//!
//! - Status 0 means that the target equals the named server, but for what the last line names.
//! - The source evicts nothing and refuses no write, unless the import has warned of that before it began to copy.
//! - An operator who takes the step that each refusal names reaches status 0.
//! - With ample room, there is no warning on it, and the finish takes few requests. No warning is repeated.

use rand::rngs::StdRng;
use rand::seq::{IndexedRandom, SliceRandom};
use rand::{RngExt, SeedableRng};
use rustix::process::Signal;

use super::contents::{assert_equal, info_number, repeat, send};
use super::evidence::replica_of;
use super::follower::Follower;
use super::libraries::load;
use super::memory::leave_room;
use super::programs::{Redis, import};
use super::protection::{FEWER_RIGHTS, add_user, flood};
use crate::client::{Client, Value};
use crate::cluster::Cluster;
use crate::proxy::Proxy;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    Stall,
    Close,
    Freeze,
    Kill,
    Restart,
    Failover,
}

/// Each adds the element `v` with the number `i` to the key `k`.
const ADDITIONS: [&str; 6] = [
    "r('RPUSH', k, v)",
    "r('ZADD', k, i, v)",
    "r('SADD', k, v)",
    "r('HSET', k, i, v)",
    "r('XADD', k, '*', 'f', v)",
    "r('SET', k .. ':' .. i, v, 'EX', 5000)",
];

/// Fills a source with many small elements, among which there are runs of large ones.
fn fill(client: &mut Client, random: &mut StdRng) {
    repeat(client, 300, "r('SET', i, i, 'EX', 5000)");
    for key in 0..random.random_range(1..4) {
        let (small, large, bytes) =
            (1 << random.random_range(0..13), random.random_range(0..40), 25 << random.random_range(6..14));
        let (first, add) = (random.random_range(0..=small), ADDITIONS.choose(random).expect("some"));
        let value = format!("i .. string.rep('x', i > {first} and i <= {first} + {large} and {bytes} or 0)");
        repeat(client, small + large, &format!("local k, v = 'uneven{key}', {value} {add}"));
    }
    flood(client, 1);
    if random.random_bool(0.7) {
        load(client, "first", "f", "1");
    }
}

/// Writes what needs hardly any room. Returns the number of refusals.
fn write(client: &mut Client, random: &mut StdRng) -> usize {
    let requests = ["SET % 1", "DEL %", "EXPIRE % 4000", "APPEND % 2", "RPUSH list %", "LPOP list", "HSET hash % 1"];
    let mut is_refused = || {
        let request = requests.choose(random).expect("some").replace('%', &random.random_range(0..400).to_string());
        matches!(client.submit(&request.split(' ').collect::<Vec<_>>()), Value::Error(_))
    };
    (0..200).filter(|_| is_refused()).count()
}

pub(crate) fn play(program: &str, seed: u64) {
    let random = &mut StdRng::seed_from_u64(seed);
    let policy = *["allkeys-lru", "volatile-lru", "noeviction"].choose(random).expect("some");
    let room_mib = *[None, Some(8), Some(44), Some(44), Some(60)].choose(random).expect("some");
    let users = [("", "PING"), ("mover:PASSWORD@", "PING"), ("mover:PASSWORD@", FEWER_RIGHTS)];
    let (login, rights) = *users.choose(random).expect("some");
    let mut faults = vec![Fault::Stall, Fault::Close, Fault::Freeze, Fault::Kill];
    faults.shuffle(random);
    faults.truncate(random.random_range(0..4));
    faults.extend([Fault::Restart, Fault::Failover].get(random.random_range(0..5)));
    let setup = format!("seed {seed}: {policy}, room {room_mib:?} MiB, {login} {rights}, {faults:?}");

    let admit = |source: &Redis| {
        add_user(&mut source.client());
        send(&mut source.client(), rights);
        // Without this right, an import of a source with libraries is refused before any hazard.
        send(&mut source.client(), "ACL SETUSER mover +function|list");
    };
    let (mut source, target) = (Redis::start_program(program, &["--maxmemory-policy", policy]), Cluster::start(1, &[]));
    admit(&source);
    fill(&mut source.client(), random);
    room_mib.inspect(|mib| leave_room(&mut source.client(), mib << 20));
    let (mut proxy, mut new_master) = (Proxy::start(source.address), None);
    let start = |proxy: &Proxy| {
        Follower::start(
            import(&format!("redis://{login}{}", proxy.address), target.address(0)).args(["--timeout", "5"]),
        )
    };
    let mut follower = start(&proxy);
    follower.await_line("importing from");
    let has_warned = follower.said().contains("an import that stalls can");
    let mut refusals = write(&mut source.client(), random);
    let assert_is_unharmed = |source: &Redis, refusals| {
        let evictions = info_number(&mut source.client(), "evicted_keys");
        assert!(has_warned || evictions + refusals == 0, "{setup}: {evictions} evictions, {refusals} refusals");
    };
    if random.random() {
        follower.find_line("ready:");
    }
    for fault in &faults {
        match fault {
            Fault::Stall => proxy.stall(false),
            Fault::Close => proxy.reset(),
            Fault::Freeze => follower.signal(Signal::STOP),
            Fault::Kill => {
                drop(follower);
                follower = start(&proxy);
                follower.find_line("continuing");
            }
            Fault::Restart => {
                let address = source.address;
                drop(source);
                source = Redis::start_at(address, program, &[]);
                admit(&source);
                fill(&mut source.client(), random);
            }
            Fault::Failover => {
                // The replica's buffers are not the import's.
                send(&mut source.client(), "CONFIG SET maxmemory 0");
                let new = new_master.insert(replica_of(&source, program));
                admit(new);
                send(&mut new.client(), "REPLICAOF NO ONE; SET later 1");
                send(&mut source.client(), &format!("REPLICAOF 127.0.0.1 {}", new.address.port()));
                continue;
            }
        }
        let megabytes = if matches!(fault, Fault::Stall | Fault::Freeze) { 110 } else { 1 };
        refusals += flood(&mut source.client(), megabytes) + write(&mut source.client(), random);
        assert_is_unharmed(&source, refusals);
        follower.signal(Signal::CONT);
    }

    for _ in 0..5 {
        follower.signal(Signal::USR1);
        if follower.find_line("not finished:").is_some() {
            continue;
        }
        let (status, said) = follower.end();
        assert_is_unharmed(&source, refusals);
        assert!(said.matches("may be too large").count() <= usize::from(room_mib.is_some()), "{setup}: {said}");
        if status == Some(0) || said.contains("Raise its maxmemory") {
            send(&mut source.client(), "CONFIG SET maxmemory 0");
        }
        if status == Some(0) {
            assert!(new_master.is_none(), "{setup}: {said}");
            let [theirs, ours] = [source.client(), target.client(0)].map(|mut it| it.submit(&["FCALL", "f", "0"]));
            assert!(theirs == ours, "{setup}: {theirs:?}, {ours:?}: {said}");
            return assert_equal(source.client(), target.client(0));
        }
        assert_eq!(status, Some(1), "{setup}: {said}");
        if said.contains("empty the target") || said.contains("or empty it") {
            send(&mut target.client(0), "FLUSHALL; FUNCTION FLUSH");
        }
        if let Some(new) = new_master.take_if(|_| said.contains("master")) {
            (proxy, source) = (Proxy::start(new.address), new);
        }
        follower = start(&proxy);
        follower.find_line("ready:");
    }
    panic!("{setup}: the named steps do not lead to the end");
}

/// Follows a source that is more than half full, but whose collections are all far smaller than its room.
pub(crate) fn play_with_ample_room(program: &str, seed: u64) {
    let random = &mut StdRng::seed_from_u64(seed);
    let policy = *["allkeys-lru", "noeviction"].choose(random).expect("some");
    let (source, target) = (Redis::start_program(program, &["--maxmemory-policy", policy]), Cluster::start(1, &[]));
    let (mut client, add) = (source.client(), ADDITIONS[seed as usize % 4]);
    let (room_mib, elements) = (random.random_range(48..60), random.random_range(60_000..100_000));
    let setup = format!("seed {seed}: {policy}, room {room_mib} MiB, {elements} times {add}");
    repeat(&mut client, 32, "r('SETRANGE', i, 1000000, 'x')");
    repeat(&mut client, 5 * 1_100, "r('SADD', 'numbers' .. i % 5, i)");
    repeat(&mut client, elements, &format!("local k, v = 'busy', 'member' .. i {add}"));
    leave_room(&mut client, room_mib << 20);
    let follower = Follower::ready(&mut import(&source.url(), target.address(0)));
    repeat(&mut client, 1, &format!("local k, v = 'busy', 'last' {add}"));
    let reads = |client: &mut Client| -> usize {
        let stats = client.submit(&["INFO", "commandstats"]).text();
        let lines = stats.lines().filter_map(|line| line.strip_prefix("cmdstat_")?.split_once(":calls="));
        let parts = lines.filter(|(name, _)| ["lrange", "zrange", "sscan", "hscan"].contains(name));
        parts.filter_map(|(_, rest)| rest.split(',').next()?.parse::<usize>().ok()).sum()
    };
    let (before, said) = (reads(&mut client), follower.finish());
    let counts = ["warning", "the target never evicts"].map(|part| said.matches(part).count());
    assert_eq!(counts, [usize::from(policy != "noeviction"); 2], "{setup}: {said}");
    // The key is copied and compared, in parts of about 2,000 elements.
    let requests = reads(&mut client) - before;
    assert!(requests <= elements / 400, "{setup}: the finish takes {requests} requests");
    assert_equal(source.client(), target.client(0));
}
