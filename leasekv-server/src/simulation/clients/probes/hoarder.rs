//! A client that asks for far longer replies than their estimates, and takes them late. It fills a small `--max-buffers`.
//!
//! Each request must get its right reply or the refusal for that limit, and a refused write must have no effect.

use std::collections::VecDeque;

use rand::RngExt;

use super::{Complaint, News, Probe, connect, next_news};
use crate::simulation::clients::connection::{ConnectionId, Manner, Owner, words};
use crate::simulation::cluster::Cluster;
use crate::simulation::coverage::Case;

const VALUE_BYTES: usize = 900;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Asked {
    Fill,
    Read,
    Count,
}

#[derive(Default)]
pub(super) struct Hoarder {
    connection: Option<ConnectionId>,
    unanswered: VecDeque<Asked>,
    /// The number of this connection's counts that have run.
    count: usize,
}

impl Hoarder {
    fn send(&mut self, cluster: &mut Cluster, id: ConnectionId, pipeline: Vec<Asked>, manner: Manner) {
        let line = |asked: &Asked| match asked {
            Asked::Fill => {
                let short: String = (0..40).map(|field| format!(" {field} 0")).collect();
                format!("HSET hoard n{} 0 long {}{short}", id.0, "x".repeat(VALUE_BYTES))
            }
            Asked::Read => format!("HMGET hoard long n{}", id.0),
            Asked::Count => format!("HINCRBY hoard n{} 1", id.0),
        };
        cluster.send(id, &Vec::from_iter(pipeline.iter().map(|asked| words(&line(asked)))), manner);
        self.unanswered = pipeline.into();
    }
}

impl Probe for Hoarder {
    fn take_turn(&mut self, cluster: &mut Cluster, owner: Owner) -> Result<(), Complaint> {
        if !self.unanswered.is_empty() || cluster.limits.buffer_bytes.is_none() || !cluster.rng.random_bool(0.2) {
            return Ok(());
        }
        if let Some(id) = self.connection {
            let share = if cluster.rng.random() { 0.0 } else { 0.05 };
            let pipeline =
                (0..100).map(|_| if cluster.rng.random_bool(share) { Asked::Count } else { Asked::Read }).collect();
            let manner = if cluster.rng.random() { Manner::Deaf } else { Manner::Lazy };
            self.send(cluster, id, pipeline, manner);
        } else {
            let member = cluster.ready_member();
            self.connection = connect(cluster, owner, member);
            self.connection.into_iter().for_each(|id| self.send(cluster, id, vec![Asked::Fill], Manner::Whole));
        }
        Ok(())
    }

    fn on_news(&mut self, cluster: &mut Cluster, id: ConnectionId) -> Result<(), Complaint> {
        while self.connection == Some(id)
            && let Some(news) = next_news(cluster, id)
        {
            let News::Reply(reply) = news else {
                *self = Hoarder::default();
                break;
            };
            let is_right = match self.unanswered.pop_front() {
                Some(Asked::Read | Asked::Count) if reply.starts_with("-ERR not run") => {
                    cluster.coverage.count(Case::RefusedForBuffers);
                    true
                }
                Some(Asked::Count) => {
                    self.count += 1;
                    reply == format!(":{}\r\n", self.count)
                }
                Some(Asked::Read) => reply.len() > VALUE_BYTES && reply.ends_with(&format!("\n{}\r\n", self.count)),
                asked => asked.is_some() && reply.starts_with(':'),
            };
            if !is_right {
                return Err((id, format!("a long pipeline gets a wrong reply after {} counts", self.count)));
            }
        }
        Ok(())
    }
}
