//! The checks at the end of a simulated run.

use std::collections::BTreeMap;
use std::time::Duration;

use super::SECOND;
use super::clients::connection::{Connection, ConnectionId, Owner, Port, Request, request};
use super::clients::once_keys::KeyRead;
use super::clients::{PAIR, Pushed, WATCHED_LIST, WriteOutcome, locks, standalone};
use super::cluster::id;
use super::service::Cause;
use super::timekeeping::Expiry;
use super::world::World;
use crate::member::Member;
use crate::redis::database::with_prefix;
use crate::redis::{Keyspace, Protocol, Reply, find};
use leasekv::linearizability::{Outcome, check};

/// Checks a finished run, and returns the first violation. The run must end with a fault-free period, so that the
/// cluster has had time to recover.
pub(super) fn judge(world: &mut World) -> Result<(), String> {
    let recently = world.cluster.now - Duration::from_secs(2);
    for (number, client) in world.clients.all.iter().enumerate() {
        if client.served_at < recently {
            let what = format!("all is well, but client {number} was last served at {:?}", client.served_at);
            let last = world.cluster.connections.all().iter().rposition(|it| it.owner == Owner::Client(number));
            return Err(last.map_or(what.clone(), |last| world.cluster.describe(ConnectionId(last), &what)));
        }
    }
    check_nobody_lags(world)?;
    for client in &mut world.clients.all {
        client.lose_connection(WriteOutcome::Unknown);
    }
    let mut operations = Vec::new();
    for client in &mut world.clients.all {
        operations.append(&mut client.operations);
    }
    match check(&operations) {
        Outcome::Linearizable { .. } => {}
        Outcome::Violation(violation) => return Err(format!("not linearizable: {violation}")),
        Outcome::GaveUp { key, .. } => {
            return Err(format!("the history of {key} is too hard to decide"));
        }
    }
    check_members_agree(world)?;
    check_once_keys(world)?;
    if let Some(scripts) = &world.clients.scripts {
        scripts.check_keys(most_advanced(world)?.keyspace())?;
    }
    locks::check_locks_exclusive(world)?;
    standalone::check_queue(&world.clients.all, most_advanced(world)?.keyspace())?;
    world.probes.check_keys(&world.cluster, most_advanced(world)?.keyspace())?;
    check_lists(world)
}

/// Checks that each member applies within a second what any has applied, while the clients go on. Then stops them, and
/// lets all members reach the same entry.
fn check_nobody_lags(world: &mut World) -> Result<(), String> {
    let applied = most_advanced(world)?.stats().applied;
    world.wait_for(&format!("all members applying entry {applied}"), SECOND, |it| {
        // Peers that detect a loss of data stop replicating to that member.
        let sound = it.cluster.machines.iter().filter(|machine| !machine.has_lost_data);
        sound.filter_map(|machine| machine.member()).all(|member| member.stats().applied >= applied)
    })?;
    world.settle();
    world.cluster.violation.take().map_or(Ok(()), Err)
}

/// The reply of a keyspace to a read.
pub(super) fn read(keyspace: &Keyspace, database: usize, request: &Request) -> Vec<u8> {
    let args: Vec<&[u8]> = request.iter().map(Vec::as_slice).collect();
    let (spec, mut reply) = (find(args[0]).expect("a command"), Vec::new());
    keyspace.read(spec, &with_prefix(database, &args), 0, &mut Reply::new(Protocol::Resp2, &mut reply));
    reply
}

/// Returns the member that has applied the most entries.
fn most_advanced(world: &World) -> Result<&Member, String> {
    let accepted = world.cluster.machines.iter().filter(|node| node.takes_part(world.cluster.now));
    let members = accepted.filter_map(|it| it.member());
    let member = members.max_by_key(|member| member.stats().applied);
    member.ok_or_else(|| "nobody is there".to_owned())
}

/// Reads back every write-once key, and checks that no acknowledged write is lost.
fn check_once_keys(world: &World) -> Result<(), String> {
    let keyspace = most_advanced(world)?.keyspace();
    for (position, once_key) in world.clients.once_keys.iter().enumerate() {
        let reply = read(keyspace, 0, &once_key.read_request());
        let look = KeyRead { position, sent_at: world.cluster.now, is_readonly: false };
        // Skip checking that the key expires on time. The clients checked expiry during the run.
        once_key.clone().check(look, &reply, world.cluster.now, &Expiry::default())?;
    }
    Ok(())
}

/// Checks that all members take part, and that those which have applied the same entries have equal keyspaces.
fn check_members_agree(world: &World) -> Result<(), String> {
    let mut states = BTreeMap::new();
    for (index, node) in world.cluster.machines.iter().enumerate() {
        if node.is_off && (node.has_lost_data || !world.cluster.members().is_peer(id(index))) {
            continue;
        }
        let member = node.member().ok_or("a member is down")?;
        match (node.takes_part(world.cluster.now), node.has_lost_data) {
            (true, true) if world.cluster.asks_witness(index) => {
                return Err(format!("{index} has lost data, and takes part"));
            }
            (true, _) => {}
            (false, true) => continue,
            (false, false) => return Err(format!("{index} is refused, and has forgotten nothing")),
        }
        let through = member.stats().applied;
        let frozen = member.keyspace().freeze();
        let (mut state, mut start) = (Vec::new(), 0);
        while start < frozen.end_number() {
            let (part, end) = frozen.encode_chunk(start, 1 << 20);
            state.extend(part);
            start = end;
        }
        if *states.entry(through).or_insert_with(|| state.clone()) != state {
            return Err(format!("different keyspaces through {through}"));
        }
    }
    Ok(())
}

/// Whether a request without a reply may have been refused for lack of a leader, after which later ones may run. A client
/// sees each refusal only if the server has closed the connection in good order. The standalone port refuses none.
fn may_have_missed_refusal(connection: &Connection) -> bool {
    connection.port == Port::Listen && matches!(connection.cause, None | Some(Cause::ClientLeft | Cause::End))
}

/// Checks the lists that the clients have pushed to:
/// - An acknowledged push appears exactly once, and a refused push does not appear.
/// - Each connection's pushes were executed in the order sent, and none was skipped.
fn check_lists(world: &World) -> Result<(), String> {
    let keyspace = most_advanced(world)?.keyspace();
    let mut positions: BTreeMap<(String, String), usize> = BTreeMap::new();
    let pushed = || world.clients.all.iter().flat_map(|client| &client.pushed);
    let mut lists: Vec<&str> = pushed().map(|it| &*it.list).collect();
    lists.sort_unstable();
    lists.dedup();
    let read =
        |list: &str| String::from_utf8(read(keyspace, 0, &request(&["LRANGE", list, "0", "-1"]))).expect("a text");
    if read(PAIR.0) != read(PAIR.1) {
        return Err("a transaction was run in part".to_owned());
    }
    for (position, element) in read(WATCHED_LIST).lines().skip(2).step_by(2).enumerate() {
        if element != position.to_string() {
            return Err(format!("{element} is element {position} of a watched list"));
        }
    }
    for list in lists {
        let reply = read(list);
        locks::check_fencing_order(list, reply.lines().skip(2).step_by(2))?;
        for (position, element) in reply.lines().skip(2).step_by(2).enumerate() {
            let before = positions.insert((list.to_owned(), element.to_owned()), position);
            if before.is_some() {
                return Err(format!("{element} is in {list} twice"));
            }
        }
    }
    // For each connection and list: the position of the latest element that was appended.
    let mut last: BTreeMap<(ConnectionId, &str), usize> = BTreeMap::new();
    // For each connection: the first push that was lost (no reply, and not in the list). No later push on that
    // connection may take effect.
    let mut ended: BTreeMap<ConnectionId, &str> = BTreeMap::new();
    for it in pushed() {
        let Pushed { list, element, connection, outcome } = it;
        let blame = |what: String| Err(world.cluster.describe(*connection, &what));
        let position = positions.get(&(list.clone(), element.clone())).copied();
        match (outcome, position) {
            (WriteOutcome::Done, None) => {
                return blame(format!("{element} was acknowledged and is gone"));
            }
            (WriteOutcome::NotDone | WriteOutcome::Fenced, Some(_)) => {
                return blame(format!("{element} was refused and is there"));
            }
            // A push to a list that a lock guards does nothing unless the client holds the lock. So a missing element
            // does not prove that the server skipped the request.
            (WriteOutcome::Unknown, None) if locks::is_guarded(list) => {}
            (WriteOutcome::Unknown, None) if may_have_missed_refusal(&world.cluster.connections[*connection]) => {}
            (WriteOutcome::Unknown, None) => {
                ended.entry(*connection).or_insert(element);
            }
            (_, Some(position)) => {
                if let Some(missing) = ended.get(connection) {
                    return blame(format!("{element} was done, and {missing} before it not"));
                }
                if let Some(before) = last.insert((*connection, list), position)
                    && before > position
                {
                    return blame(format!("{element} is in {list} before an earlier one"));
                }
            }
            (WriteOutcome::NotDone | WriteOutcome::Fenced, None) => {}
        }
    }
    Ok(())
}
