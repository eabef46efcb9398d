//! Scripted tests of consensus and replication, without the key-value service. The log's commands are plain words.

use std::convert::Infallible;
use std::time::Duration;

use goldenscript::Command;
use leasekv::consensus::{Index, LogId, Message, options};
use leasekv::id::Id;
use leasekv::routes;

use crate::machine::{Agreement, Word};
use crate::pinned;
use crate::script::{Result, Stage, Subject, duration, number, positional, replica};
use crate::story::Story;

#[derive(Default)]
pub(crate) struct ConsensusScript {
    stage: Stage<Agreement>,
}

impl Subject for Agreement {
    fn options(changes: &str) -> Result<(options::Options, routes::Options)> {
        let mut options = pinned::replica();
        options.set_from_text(changes)?;
        Ok((options.consensus, options.routes))
    }

    fn letter(message: Message<Word>, _: Option<(Index, Index)>) -> Message<Word> {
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
        let mut told = |answer: &Infallible| match *answer {};
        if !self.stage.run(command, &mut told)? {
            let story = self.stage.story()?;
            let id = replica(command, 0)?;
            match command.name.as_str() {
                "propose" => {
                    let words = command.args.iter().skip(1);
                    propose(story, id, words.map(|word| word.to_string()));
                }
                "propose_many" => {
                    let count: u64 = number(command, 1)?;
                    propose(story, id, (1..=count).map(|word| word.to_string()));
                }
                "stream" => {
                    let count: u64 = number(command, 1)?;
                    let interval = duration(positional(command, 2)?)?;
                    story.quietly(|story| {
                        for word in 1..=count {
                            propose(story, id, std::iter::once(word.to_string()));
                            story.run(interval, &mut told);
                        }
                        story.count();
                    });
                }
                "seek_lease" => act(story, id, |it| {
                    it.consensus.seek_lease().expect("a leader is asked");
                }),
                "suspect" => act(story, id, |it| it.consensus.suspect_leader()),
                "hand_over" => act(story, id, |it| {
                    assert!(it.consensus.hand_over(), "nobody can take the office");
                }),
                "hurry" => act(story, id, |it| it.consensus.hurry_election()),
                "allow_founding" => {
                    let is_allowed = positional(command, 1)?.parse()?;
                    act(story, id, move |it| it.consensus.allow_founding(is_allowed));
                }
                "wish" => {
                    let (awaited, reads) = wishes(command)?;
                    act(story, id, move |it| {
                        it.routes.set_awaited(&it.consensus, awaited, reads)
                    });
                }
                other => return Err(format!("unknown command {other}").into()),
            }
            story.run(Duration::ZERO, &mut told);
        }
        Ok(self.stage.story()?.take_text())
    }
}

fn act(story: &mut Story<Agreement>, id: Id, act: impl FnOnce(&mut Agreement) + 'static) {
    story.post(id, |it: &mut Agreement, now| {
        it.consensus.set_clock(now);
        it.routes.follow(&it.consensus);
        act(it);
    });
}

fn propose(story: &mut Story<Agreement>, id: Id, words: impl Iterator<Item = String>) {
    for word in words {
        act(story, id, |it| {
            let proposed = it.consensus.propose(Word(word));
            proposed.expect("a leader is asked");
        });
    }
}

fn wishes(command: &Command) -> Result<(Option<(Id, Index)>, usize)> {
    let mut arguments = command.consume_args();
    let awaited = arguments.take_key("awaited").map(|text| -> Result<_> {
        let (id, index) = text.split_once(':').ok_or("ID:INDEX")?;
        Ok((Id(id.parse()?), Index(index.parse()?)))
    });
    let reads = arguments.take_key("reads").unwrap_or("0").parse()?;
    Ok((awaited.transpose()?, reads))
}
