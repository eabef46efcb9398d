//! A restricted user tries to read and to change a foreign key, in every way, and must always be refused.
//!
//! Each member has a user of its own, so a leader knows the rights only if they come with the request.

use rand::RngExt;
use rand::seq::IndexedRandom;

use super::{Complaint, News, Probe, connect, next_news, send};
use crate::redis::rights::Users;
use crate::redis::{Keyspace, Protocol, Reply, find};
use crate::server::config::users::UsersFile;
use crate::simulation::clients::connection::{ConnectionId, Owner};
use crate::simulation::cluster::Cluster;
use crate::simulation::coverage::Case;
use leasekv::consensus::Term;

/// The commands of each attempt. Only a command that reaches the foreign key replies with an integer.
const ATTEMPTS: [&[&str]; 9] = [
    &["INCR foreign"],
    &["MULTI", "SET own:a 1", "EXISTS foreign", "EXEC"],
    &["EVAL return(redis.call('INCR','foreign')) 0"],
    &["EVAL redis.call('SET','own:a',1)return(redis.pcall('INCR','foreign')) 0"],
    &["EVAL_RO return(redis.call('EXISTS','foreign')) 0"],
    &["SET own:a 1", "EVAL_RO return(redis.call('EXISTS','foreign')) 0"],
    &["ONCE TOKEN EVAL return(redis.call('INCR','foreign')) 0"],
    &["MULTI", "EVAL_RO return(redis.call('EXISTS','foreign')) 0", "EXEC"],
    &["MULTI", "SET own:a 1", "EVAL_RO return(redis.call('EXISTS','foreign')) 0", "EXEC"],
];

/// The usual rules of the user `worker`.
pub(crate) const WORKER: &str = "on ~queue*";

pub(crate) fn users(member: usize, worker: &str) -> UsersFile {
    let text = format!(
        "user default on ~* &* +@all\nuser of-{member} on >secret ~own:* +@all\nuser worker >secret +@all {worker}"
    );
    let (users, warnings) = Users::parse(&text).expect("it is valid");
    UsersFile { path: "users".into(), users, warnings, terminated_file: None }
}

#[derive(Default)]
pub(super) struct Restricted {
    connection: Option<ConnectionId>,
    is_logged_in: bool,
    /// The connection and the term of the last attempt.
    last: Option<(ConnectionId, Term)>,
}

impl Probe for Restricted {
    fn take_turn(&mut self, cluster: &mut Cluster, owner: Owner) -> Result<(), Complaint> {
        let Some(id) = self.connection else {
            let member = cluster.rng.random_range(0..cluster.machines.len());
            (self.connection, self.is_logged_in) = (connect(cluster, owner, member), false);
            self.connection.inspect(|id| send(cluster, *id, &[format!("AUTH of-{member} secret")]));
            return Ok(());
        };
        if self.is_logged_in && !cluster.connections[id].is_waiting() {
            let (lines, token) =
                (ATTEMPTS.choose(&mut cluster.rng).expect("there are some"), cluster.next_number().to_string());
            send(cluster, id, &Vec::from_iter(lines.iter().map(|line| line.replace("TOKEN", &token))));
            self.last = Some((id, cluster.term_at(id)));
        }
        Ok(())
    }

    fn on_news(&mut self, cluster: &mut Cluster, id: ConnectionId) -> Result<(), Complaint> {
        while self.connection == Some(id)
            && let Some(news) = next_news(cluster, id)
        {
            match news {
                News::End => self.connection = None,
                News::Reply(reply) if !self.is_logged_in => self.is_logged_in = reply == "+OK\r\n",
                News::Reply(reply) if !super::integers(&reply).is_empty() => {
                    return Err((id, "a restricted user has reached a foreign key".to_owned()));
                }
                News::Reply(reply) if reply.contains("ACL failure") && self.last < Some((id, cluster.term_at(id))) => {
                    cluster.coverage.count(Case::DeniedAcrossFailover);
                }
                News::Reply(_) => {}
            }
        }
        Ok(())
    }

    fn check_keys(&self, keyspace: &Keyspace) -> Result<(), Complaint> {
        let (exists, mut reply) = (find(b"exists").expect("a command"), Vec::new());
        keyspace.read(exists, &[b"exists", b"foreign"], 0, &mut Reply::new(Protocol::Resp2, &mut reply));
        match self.last {
            Some((id, _)) if reply != b":0\r\n" => Err((id, "a restricted user has written a foreign key".to_owned())),
            _ => Ok(()),
        }
    }
}
