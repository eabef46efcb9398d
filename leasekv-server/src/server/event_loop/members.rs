//! Serves the connections that other members have opened.

use super::Server;
use crate::server::process::frames::{self, Frame};
use crate::server::process::keep_alive::lock;
use crate::server::session::connections::{Connection, Connections, Remote};
use leasekv::consensus::Time;
use leasekv::id::Id;

/// The maximum number of reads from each member's connection after a long turn.
const CATCH_UP_READS: usize = 256;

impl Server {
    /// Reads what the other members have sent during a long turn. This comes before any timeout is checked and any
    /// client is served.
    pub(super) fn read_members(&mut self) {
        let connections = self.shared.connections.iter();
        let members = connections.filter(|it| matches!(it.remote, Remote::Member(_)));
        let members: Vec<usize> = members.map(|it| Connections::index_of(it.id)).collect();
        for index in members {
            for _ in 0..CATCH_UP_READS {
                self.ready.retain(|other| *other != index);
                self.read(index);
                let connection = self.shared.connections.get(index);
                if !connection.is_some_and(|it| it.is_ready) {
                    break;
                }
            }
        }
    }

    /// Processes bytes that a member has sent after its handshake. Returns the number of processed bytes.
    pub(super) fn receive(
        &mut self,
        connection: &mut Connection,
        from: Id,
        bytes: &[u8],
        now: Time,
    ) -> Result<usize, String> {
        if !connection.liveness.is_in_use() {
            // The peer has reconnected. Its handshake alone did not show that, because it may have been a late one.
            let is_old = |other: &Connection| other.liveness.is_in_use() || other.id < connection.id;
            self.disconnect(from, "the member has opened a new connection", is_old);
        }
        let (mut at, mut has_ping, mut has_answer) = (0, false, false);
        while let Some((frame, supplement)) = frames::next_with_supplement(bytes, &mut at)? {
            has_ping |= matches!(frame, Frame::Ping);
            has_answer |= frame.is_answer();
            match frame {
                Frame::Busy => lock(&self.links).note_busy(from, now),
                Frame::Ping => lock(&self.links).note_ping(from),
                _ => {}
            }
            self.shared.node.receive_with(now, from, frame, supplement);
        }
        if at < bytes.len() {
            self.shared.node.member.note_receiving(now, from);
        }
        if has_answer || at < bytes.len() {
            lock(&self.links).note_echo(from, now);
        }
        if connection.liveness.note_bytes(now, has_ping) && connection.output.is_empty() {
            connection.output.buffer_mut().push(frames::ACK);
        }
        Ok(at)
    }

    /// Closes the connections from members on which nothing has arrived for long. `polled_at` is when the event loop
    /// last looked for input.
    pub(super) fn disconnect_silent_members(&mut self, polled_at: Time) {
        let node = &self.shared.node;
        let is_dead = |it: &&Connection| {
            let Remote::Member(id) = it.remote else {
                return false;
            };
            let sends_echoes = node.echo_request(id, polled_at).is_some();
            it.liveness.is_dead(it.since, polled_at, sends_echoes)
        };
        let dead = self.shared.connections.iter().filter(is_dead);
        let dead: Vec<usize> = dead.map(|it| Connections::index_of(it.id)).collect();
        for index in dead {
            if let Some(mut connection) = self.shared.connections.take(index) {
                connection.stream.abort();
                self.close(&connection, "nothing was received for too long");
            }
        }
    }

    /// Closes those connections from another member that `is_meant` selects, without reporting that member as failed.
    pub(super) fn disconnect(&mut self, member: Id, reason: &str, is_meant: impl Fn(&Connection) -> bool) {
        let old = self.shared.connections.iter();
        let old = old.filter(|it| matches!(it.remote, Remote::Member(id) if id == member) && is_meant(it));
        let old: Vec<usize> = old.map(|it| Connections::index_of(it.id)).collect();
        for index in old {
            let Some(mut old) = self.shared.connections.take(index) else {
                continue;
            };
            // For a member's connection, `close` would tell Raft that the member may have failed. Avoid that by making
            // the connection anonymous.
            old.remote = Remote::Unknown { is_over_limit: false };
            self.close(&old, reason);
        }
    }
}
