//! Clients that take locks with fencing numbers, as `docs/server/locks.md` explains to users. Sometimes a client writes
//! after its lock has expired. That write must fail if another client has taken the lock in the meantime.

use std::time::Duration;

use rand::RngExt;

use super::connection::{Request, request};
use super::{Client, PendingRequest, WriteOutcome};
use crate::simulation::cluster::Cluster;
use crate::simulation::timekeeping::{Expiry, Ttl};
use crate::simulation::world::{Plan, World};

/// The number of different locks.
const LOCKS: u32 = 2;
/// The key prefix of the lists that clients append to only while holding a lock.
const GUARDED: &str = "guarded";

/// A script that takes the lock `KEYS[1]` for `ARGV[2]` milliseconds. Returns the fencing number, or nil if the lock is
/// already held.
const ACQUIRE: &str = "\
if redis.call('SET', KEYS[1], ARGV[1], 'NX', 'PX', ARGV[2]) then
  return redis.call('INCR', KEYS[2])
end
";
/// A fenced write, as in `docs/server/locks.md`. If `ARGV[1]` is still the lock's latest fencing number, the script
/// appends `ARGV[2]` to the list `KEYS[2]`. Otherwise it returns 0.
const WRITE: &str = "\
if redis.call('GET', KEYS[1]) ~= ARGV[1] then
  return 0
end
return redis.call('RPUSH', KEYS[2], ARGV[2])
";

/// A lock that a client tries to take or has taken.
#[derive(Clone, Debug)]
pub(crate) struct Lock {
    /// The lock's ID, in the range `0..LOCKS`.
    id: u32,
    token: String,
    ttl: Duration,
    /// The time of the first request for the lock.
    requested_at: Duration,
    /// The fencing number, and the time at which the client received it. `None` until the lock is granted.
    grant: Option<(u64, Duration)>,
    /// The time at which the client first asked to release the lock.
    released_at: Option<Duration>,
}

/// The locking state of one simulated client.
#[derive(Default)]
pub(crate) struct Locker {
    /// The lock that the client is acquiring, or believes that it holds.
    lock: Option<Lock>,
    /// Whether a request that takes or releases the lock has no reply yet.
    pub(crate) is_waiting: bool,
    /// All locks that the client has taken.
    taken: Vec<Lock>,
}

impl Locker {
    /// Handles the reply to a request to acquire the lock.
    ///
    /// # Errors
    ///
    /// If the client has resent the request, and the two replies differ.
    pub(crate) fn note_reply(&mut self, reply: &[u8], now: Duration) -> Result<(), String> {
        let Some(lock) = &mut self.lock else {
            return Ok(());
        };
        let reply = String::from_utf8_lossy(reply);
        let number = reply.strip_prefix(':').map(str::trim_end);
        let number = number.and_then(|number| number.parse().ok());
        match (lock.grant, number) {
            (None, Some(number)) => {
                lock.grant = Some((number, now));
                self.taken.push(lock.clone());
            }
            (None, None) if reply == "$-1\r\n" => self.lock = None,
            (Some((before, _)), Some(number)) if before == number => {}
            _ => return Err(format!("{lock:?} was asked for again, and got {reply:?}")),
        }
        Ok(())
    }

    /// Handles the reply to the release.
    pub(crate) fn note_release(&mut self) {
        self.lock = None;
    }
}

fn eval(script: &str, keys: [&str; 2], args: [&str; 2]) -> Request {
    let words = ["EVAL", script, "2", keys[0], keys[1], args[0], args[1]];
    words.map(|word| word.as_bytes().to_vec()).to_vec()
}

/// Adds the client's next request: acquire a lock, write while holding it, or release it. Returns `false` while the
/// client is waiting for the reply to an acquire or release request.
pub(crate) fn add_request(client: &mut Client, cluster: &mut Cluster) -> bool {
    let (now, rng) = (cluster.now, &mut cluster.rng);
    if client.locker.is_waiting {
        return false;
    }
    let unique = client.unique_string();
    let lock = client.locker.lock.get_or_insert_with(|| Lock {
        id: rng.random_range(0..LOCKS),
        token: unique.clone(),
        ttl: Duration::from_millis(rng.random_range(1..1_500)),
        requested_at: now,
        grant: None,
        released_at: None,
    });
    let name = lock.id;
    let (key, fence) = (format!("lock{name}"), format!("fence{name}"));
    let (pending, request) = match (lock.grant, rng.random_range(0..10)) {
        (Some((number, _)), 3..) => {
            let (list, element) = (format!("{GUARDED}{name}"), format!("{unique}:{number}"));
            let request = eval(WRITE, [&fence, &list], [&number.to_string(), &element]);
            (PendingRequest::Push { list, element }, request)
        }
        (Some(_), 1..) => {
            let request = match rng.random() {
                true => request(&["DELIFEQ", &key, &lock.token]),
                false => request(&["DELEX", &key, "IFEQ", &lock.token]),
            };
            let taken = client.locker.taken.last_mut().expect("it has a number");
            taken.released_at.get_or_insert(now);
            (PendingRequest::ReleaseLock, request)
        }
        // Acquire the lock. One time in ten, a client that already holds it sends this request again, to simulate a
        // retry. `ONCE` makes the server repeat its first reply instead of running the script again.
        _ => {
            let ttl = lock.ttl.as_millis().to_string();
            let mut request = vec![b"ONCE".to_vec(), lock.token.clone().into_bytes()];
            request.extend(eval(ACQUIRE, [&key, &fence], [&lock.token, &ttl]));
            (PendingRequest::AcquireLock, request)
        }
    };
    client.locker.is_waiting = !matches!(pending, PendingRequest::Push { .. });
    client.add(request, pending);
    true
}

/// Whether clients need a lock to append to this list.
pub(crate) fn is_guarded(list: &str) -> bool {
    list.starts_with(GUARDED)
}

impl Lock {
    /// Whether two grants of the same lock certainly overlapped: `self` was still held when `next` was granted.
    fn overlaps(&self, next: &Lock, expiry: &Expiry) -> bool {
        let Some((_, taken_at)) = next.grant else {
            return false;
        };
        let ttl = Ttl { sent_at: self.requested_at, made_at: self.requested_at, length: self.ttl };
        taken_at < expiry.end(ttl, taken_at).start && self.released_at.is_none_or(|released| taken_at < released)
    }
}

/// Checks that no two clients held a lock at the same time, and that each lock's fencing numbers are unique and
/// increasing.
pub(crate) fn check_locks_exclusive(world: &World) -> Result<(), String> {
    let taken = world.clients.all.iter().flat_map(|client| &client.locker.taken);
    let mut taken: Vec<(u64, Duration, &Lock)> =
        taken.filter_map(|lock| lock.grant.map(|(number, at)| (number, at, lock))).collect();
    taken.sort_unstable_by_key(|(number, ..)| *number);
    for (position, (number, _, lock)) in taken.iter().enumerate() {
        let mut higher = taken[position + 1..].iter();
        let wrong = higher.find(|(other, arrived_at, it)| {
            let is_older = other == number || *arrived_at < lock.requested_at;
            it.id == lock.id && (is_older || lock.overlaps(it, &world.cluster.expiry))
        });
        if let Some((_, _, other)) = wrong {
            return Err(format!("{lock:?} was taken, and {other:?}"));
        }
    }
    Ok(())
}

/// Checks that no former lock holder appended to `list` after a newer holder did. Each element ends with its writer's
/// fencing number, so these numbers must never decrease. A list that no lock guards is not checked.
pub(crate) fn check_fencing_order<'e>(list: &str, elements: impl Iterator<Item = &'e str>) -> Result<(), String> {
    let mut last = 0;
    for element in elements.filter(|_| is_guarded(list)) {
        let number = element.rsplit(':').next().and_then(|it| it.parse().ok());
        let number: u64 = number.ok_or("an element without a number")?;
        if number < last {
            return Err(format!("{list} has {element} after one of holder {last}"));
        }
        last = number;
    }
    Ok(())
}

/// Checks that the simulation exercises fencing: clients must often try to write after they have lost their lock.
#[test]
fn writes_of_earlier_holders_are_refused() {
    let refused = |seed| {
        let mut world = World::new(seed, &Plan { has_locks: true, ..Plan::default() });
        world.run_until(Duration::from_secs(6));
        let pushed = world.clients.all.iter().flat_map(|client| &client.pushed);
        let refused = pushed.filter(|it| is_guarded(&it.list) && it.outcome == WriteOutcome::Fenced);
        refused.count()
    };
    let refused: usize = (0..5).map(refused).sum();
    assert!(refused > 10, "{refused}");
}

#[test]
fn the_page_for_users_has_the_same_requests() {
    let page = include_str!("../../../../docs/server/locks.md");
    for request in [ACQUIRE, r#""DELEX", name, "IFEQ", token"#, "DELIFEQ name token"] {
        assert!(page.contains(request), "{request}");
    }
}
