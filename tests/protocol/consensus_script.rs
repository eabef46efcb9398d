//! Scripted tests of consensus and replication, without the key-value service. The log's commands are plain words.

use std::convert::Infallible;
use std::time::Duration;

use goldenscript::Command;
use leasekv::consensus::{Index, LogId, Message, options};
use leasekv::id::Id;
use leasekv::routes;

use crate::harness::Harness;
use crate::machine::{RaftNode, Word};
use crate::pinned;
use crate::script::{CommonRunner, Result, Subject, duration, number, positional, replica};

#[derive(Default)]
pub(crate) struct ConsensusScript {
    common: CommonRunner<RaftNode>,
}

impl Subject for RaftNode {
    fn options(changes: &str) -> Result<(options::Options, routes::Options)> {
        let mut options = pinned::replica();
        options.set_from_text(changes)?;
        Ok((options.consensus, options.routes))
    }

    fn peer_message(message: Message<Word>, _: Option<(Index, Index)>) -> Message<Word> {
        message
    }

    fn command(name: &str, _: LogId, _: Id) -> Word {
        Word(name.to_owned())
    }

    fn state(&self) -> String {
        String::new()
    }
}

impl goldenscript::Runner for ConsensusScript {
    type Command = Command;

    fn run(&mut self, command: &Command, _: &goldenscript::Context) -> Result<String> {
        let mut format_answer = |answer: &Infallible| match *answer {};
        if !self.common.run(command, &mut format_answer)? {
            let harness = self.common.harness()?;
            let id = replica(command, 0)?;
            match command.name.as_str() {
                "propose" => {
                    let words = command.args.iter().skip(1);
                    propose(harness, id, words.map(|word| word.to_string()));
                }
                "propose_many" => {
                    let count: u64 = number(command, 1)?;
                    propose(harness, id, (1..=count).map(|word| word.to_string()));
                }
                "stream" => {
                    let count: u64 = number(command, 1)?;
                    let interval = duration(positional(command, 2)?)?;
                    harness.quietly(|story| {
                        for word in 1..=count {
                            propose(story, id, std::iter::once(word.to_string()));
                            story.run(interval, &mut format_answer);
                        }
                        story.count();
                    });
                }
                "seek_lease" => schedule_action(harness, id, |it| {
                    it.consensus.renew_lease().expect("a leader is asked");
                }),
                "suspect" => schedule_action(harness, id, |it| it.consensus.suspect_leader()),
                "hand_over" => schedule_action(harness, id, |it| {
                    assert!(it.consensus.transfer_leadership(), "nobody can take the office");
                }),
                "hurry" => schedule_action(harness, id, |it| it.consensus.hurry_election()),
                "allow_founding" => {
                    let is_allowed = positional(command, 1)?.parse()?;
                    schedule_action(harness, id, move |it| it.consensus.allow_bootstrap(is_allowed));
                }
                "wish" => {
                    let (awaited, reads) = parse_wish(command)?;
                    schedule_action(harness, id, move |it| it.routes.set_awaited(&it.consensus, awaited, reads));
                }
                other => return Err(format!("unknown command {other}").into()),
            }
            harness.run(Duration::ZERO, &mut format_answer);
        }
        Ok(self.common.harness()?.take_transcript())
    }
}

fn schedule_action(harness: &mut Harness<RaftNode>, id: Id, act: impl FnOnce(&mut RaftNode) + 'static) {
    harness.schedule_call(id, |it: &mut RaftNode, now| {
        it.consensus.set_clock(now);
        it.routes.sync_with_consensus(&it.consensus);
        act(it);
    });
}

fn propose(harness: &mut Harness<RaftNode>, id: Id, words: impl Iterator<Item = String>) {
    for word in words {
        schedule_action(harness, id, |it| {
            let proposed = it.consensus.propose(Word(word));
            proposed.expect("a leader is asked");
        });
    }
}

fn parse_wish(command: &Command) -> Result<(Option<(Id, Index)>, usize)> {
    let mut arguments = command.consume_args();
    let awaited = arguments.take_key("awaited").map(|text| -> Result<_> {
        let (id, index) = text.split_once(':').ok_or("ID:INDEX")?;
        Ok((Id(id.parse()?), Index(index.parse()?)))
    });
    let reads = arguments.take_key("reads").unwrap_or("0").parse()?;
    Ok((awaited.transpose()?, reads))
}
