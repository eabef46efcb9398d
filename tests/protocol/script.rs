//! The commands of the test scripts, in the syntax of the crate goldenscript. Defaults are in parentheses.
//!
//! | command | effect |
//! | --- | --- |
//! | `cluster N [OPTION=VALUE...]` | creates replicas `0` to `N-1`. The default options are in `pinned.rs`; the value `default` stands for the product's default |
//! | `elected ID` | elects that replica, then runs for 400 ms so that the others learn who leads |
//! | `log ID TERM...` | gives the replica a log with entries of these terms |
//! | `run 50ms` | lets time pass; a message takes 0.1 ms |
//! | `timeout ID` | sets the clock of that replica forward to its next deadline. Real clocks do not jump, so scripts about leases must not use it |
//! | `kill ID` / `forget ID` | stops the replica for ever / restarts it without its memory |
//! | `crash ID [parts=N]` | with `storage=disk`: kills the replica. N unsynced changes survive (default: 0) |
//! | `restart ID` | restarts a crashed replica from its disk |
//! | `sync ID 5ms` | with `storage=disk`: sets the duration of a write of that replica (1 ms) |
//! | `pause ID` | suspends the replica, and queues the messages to it |
//! | `resume ID` | resumes a paused replica, and delivers the queued messages together |
//! | `messages on\|off` | shows every delivered message, or only lost ones and the effects of the others |
//! | `info on\|off` | shows what `RUST_LOG=info` prints |
//! | `count` | shows the number of messages sent since the last count |
//! | `status` | shows the state of every replica |
//!
//! The network:
//!
//! | command | effect |
//! | --- | --- |
//! | `partition ID...` | cuts these replicas off from the others, and ends earlier cuts |
//! | `deaf ID` | loses all messages to that replica, but none from it |
//! | `cut FROM TO` | loses all messages in that direction |
//! | `heal` | ends all cuts |
//! | `lose FROM TO COUNT` | loses the next messages that would arrive on that link |
//! | `lossy N` | loses every Nth message; 0: none |
//! | `delay FROM TO COUNT 5ms` | sets the delay of the next messages that are sent on that link |
//! | `double FROM TO COUNT` | delivers the next messages that are sent on that link twice |
//!
//! To inject a made-up message: `forge FROM TO KIND [KEY=VALUE...] [FLAG...]`
//!
//! | kind | keys and flags |
//! | --- | --- |
//! | all | `term`; `leader`: the leader that the sender follows (the sender); `applied`, `settled`: the indices reported by the sender's service |
//! | `append` | `index`, `at`: index and term of the previous entry; `entries=E,...`; `entry_term`: the term of these entries (`term`); `commit`; `receipts=ID:INDEX,...`; `then`: the next replica on the route; `quiet`: no response is wanted; `deferred`; `in_doubt` |
//! | `matched`, `refused` | `index`, `at`; `for`: the follower that the receipt is about (the sender); `commit` |
//! | `pre_vote`, `vote` | `index`, `at`: index and term of the last entry; `suspicion` |
//! | `pre_vote_granted`, `vote_granted` | `index`, `at`: index and term of the last entry |
//!
//! Only for replicas with the key-value service:
//!
//! | command | effect |
//! | --- | --- |
//! | `put ID key=value... [client=C] [mid=M] [pad=BYTES]` / `get ID key [client=C]` | sends a client's request to that replica. Several puts arrive together. `pad` makes the values longer than shown |
//!
//! Only for tests of the Raft layer alone:
//!
//! | command | effect |
//! | --- | --- |
//! | `propose ID word...` / `propose_many ID COUNT` | proposes these commands, or COUNT commands, to that replica |
//! | `stream ID COUNT 10ms` | proposes COUNT commands at this interval, and shows nothing |
//! | `seek_lease ID` | tells that leader that a read needs a lease |
//! | `hand_over ID` | lets that leader transfer its leadership to a follower |
//! | `suspect ID` / `hurry ID` | tells that replica that the leader seems to have failed / that a request waits for a leader |
//! | `allow_founding ID true\|false` | sets whether that replica may help to elect a leader with an empty log |
//! | `wish ID [awaited=ID:INDEX] [reads=N]` | tells that leader which follower must report an applied index, and how many reads wait |

use std::error::Error;
use std::time::Duration;

use goldenscript::{Argument, Command};
use leasekv::consensus::{Index, LogId, Message};
use leasekv::id::Id;

use crate::forge::{forge_log, forge_message};
use crate::harness::{HOP, Harness};
use crate::machine::Machine;

pub(crate) type Result<T> = std::result::Result<T, Box<dyn Error>>;

/// The system that a script tests: either the Raft layer alone, or a replica with the key-value service on top.
pub(crate) trait Subject: Machine {
    /// Returns the test defaults from `pinned.rs`, with the comma-separated overrides in `changes` applied.
    fn options(changes: &str) -> Result<Self::Options>;

    /// Wraps a Raft message in the message type of the system under test.
    ///
    /// `report` holds two indices that the sender reports: how far it has applied the log, and how far the puts in the
    /// log have been answered.
    fn peer_message(message: Message<Self::Command>, report: Option<(Index, Index)>) -> Self::PeerMessage;

    /// Creates a dummy command for a log entry that a script injects. If the command is a put, `answerer` is the
    /// replica that must answer the client.
    fn command(name: &str, at: LogId, answerer: Id) -> Self::Command;

    /// Extra text that the script command `status` shows after the replica's Raft state.
    fn state(&self) -> String;
}

/// Holds a script's cluster, and runs the commands that every kind of script supports.
pub(crate) struct CommonRunner<M: Subject> {
    pub(crate) harness: Option<Harness<M>>,
}

impl<M: Subject> Default for CommonRunner<M> {
    fn default() -> Self {
        CommonRunner { harness: None }
    }
}

impl<M: Subject> CommonRunner<M> {
    pub(crate) fn harness(&mut self) -> Result<&mut Harness<M>> {
        self.harness.as_mut().ok_or_else(|| "start with `cluster N`".into())
    }

    /// Runs a command that is common to all kinds of scripts. Returns `false` for any other command.
    pub(crate) fn run(
        &mut self,
        command: &Command,
        format_answer: &mut dyn FnMut(&M::Answer) -> String,
    ) -> Result<bool> {
        if command.name == "cluster" {
            let size = positional(command, 0)?.parse()?;
            let mut changes = Vec::new();
            for argument in &command.args {
                if let Argument::KeyValue(name, value) = argument {
                    let mut defaults = leasekv::replica::Options::default().settings().into_iter();
                    let default = defaults.find(|(_, known, _)| known == name && value == "default");
                    let value = default.map_or_else(|| value.clone(), |(.., default)| default);
                    changes.push(format!("{name}={value}"));
                }
            }
            self.harness = Some(Harness::new(size, &M::options(&changes.join(","))?));
            return Ok(true);
        }
        let harness = self.harness()?;
        match command.name.as_str() {
            "elected" => {
                let id = replica(command, 0)?;
                harness.quietly(|story| {
                    story.time_out(id, format_answer);
                    story.run(Duration::from_millis(400), format_answer);
                    story.count();
                });
                let leader = harness.cluster.nodes[&id].machine.consensus();
                if !leader.is_leader() {
                    return Err(format!("{id} was not elected").into());
                }
            }
            "run" => harness.run(duration(positional(command, 0)?)?, format_answer),
            "timeout" => harness.time_out(replica(command, 0)?, format_answer),
            "partition" => harness.partition(&replicas(command, 0)?),
            "deaf" => harness.cut_incoming(replica(command, 0)?),
            "cut" => harness.cut(replica(command, 0)?, replica(command, 1)?),
            "heal" => harness.heal(),
            "lose" => {
                let count = number(command, 2)?;
                harness.lose(replica(command, 0)?, replica(command, 1)?, count);
            }
            "lossy" => harness.lose_every(number(command, 0)?),
            "delay" => {
                let time = duration(positional(command, 3)?)?;
                let (from, to) = (replica(command, 0)?, replica(command, 1)?);
                harness.set_delays(from, to, number(command, 2)?, vec![time]);
            }
            "double" => {
                let (from, to) = (replica(command, 0)?, replica(command, 1)?);
                harness.set_delays(from, to, number(command, 2)?, vec![HOP, HOP]);
            }
            "kill" => harness.kill(replica(command, 0)?),
            "forget" => harness.forget(replica(command, 0)?),
            "crash" => {
                let mut arguments = command.consume_args();
                let parts = arguments.take_key("parts").unwrap_or("0").parse()?;
                harness.crash(replica(command, 0)?, parts);
            }
            "restart" => harness.restart(replica(command, 0)?),
            "sync" => {
                let write_time = duration(positional(command, 1)?)?;
                harness.cluster.node(replica(command, 0)?).disk.write_time = write_time;
            }
            "pause" => harness.pause(replica(command, 0)?),
            "resume" => {
                harness.resume(replica(command, 0)?);
                harness.run(Duration::ZERO, format_answer);
            }
            "messages" => harness.shows_messages = positional(command, 0)? == "on",
            "info" => crate::info_log::capture(positional(command, 0)? == "on"),
            "count" => harness.count(),
            "status" => harness.status(M::state),
            "log" => {
                let terms: Vec<u64> =
                    (1..command.args.len()).map(|position| number(command, position)).collect::<Result<_>>()?;
                let id = replica(command, 0)?;
                harness.quietly(|story| forge_log(story, id, &terms, format_answer));
            }
            "forge" => {
                let (from, to) = (replica(command, 0)?, replica(command, 1)?);
                let peer_message = forge_message(harness, command)?;
                harness.forge(from, to, peer_message);
                harness.run(Duration::ZERO, format_answer);
            }
            _ => return Ok(false),
        }
        Ok(true)
    }
}

pub(crate) fn positional(command: &Command, position: usize) -> Result<&str> {
    command
        .args
        .iter()
        .filter_map(|argument| match argument {
            Argument::Positional(text) => Some(text.as_str()),
            _ => None,
        })
        .nth(position)
        .ok_or_else(|| format!("{}: argument {position} is missing", command.name).into())
}

/// The command's argument at `position`, as a number.
pub(crate) fn number<N>(command: &Command, position: usize) -> Result<N>
where
    N: std::str::FromStr<Err = std::num::ParseIntError>,
{
    Ok(positional(command, position)?.parse()?)
}

pub(crate) fn replica(command: &Command, position: usize) -> Result<Id> {
    Ok(Id(positional(command, position)?.parse()?))
}

fn replicas(command: &Command, from: usize) -> Result<Vec<Id>> {
    (from..command.args.len()).map(|position| replica(command, position)).collect()
}

pub(crate) fn duration(text: &str) -> Result<Duration> {
    let (number, unit) = text.split_at(text.find(char::is_alphabetic).ok_or("a unit")?);
    let number: f64 = number.parse()?;
    match unit {
        "ms" => Ok(Duration::from_secs_f64(number / 1e3)),
        "s" => Ok(Duration::from_secs_f64(number)),
        _ => Err("ms or s".into()),
    }
}
