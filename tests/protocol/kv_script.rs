//! Scripted tests of whole replicas: consensus, entry forwarding and the key-value store together.

use std::collections::HashMap;
use std::fmt::Write as _;
use std::sync::Arc;

use goldenscript::{Argument, Command};
use leasekv::consensus::{Index, LogId, Message};
use leasekv::id::Id;
use leasekv::kv::{self, Answer, AnswerReport, Operation, Outcome, Put, Request, TakeOver};
use leasekv::replica::{Options, PeerMessage, Replica};

use crate::machine::submit;
use crate::pinned;
use crate::script::{CommonRunner, Result, Subject, positional, replica};

#[derive(Default)]
pub(crate) struct KvScript {
    common: CommonRunner<Replica>,
    request_count: usize,
    outcomes: HashMap<(Id, String), Outcome>,
}

impl Subject for Replica {
    fn options(changes: &str) -> Result<Options> {
        let mut options = pinned::replica();
        options.set_from_text(changes)?;
        Ok(options)
    }

    fn peer_message(message: Message<kv::Command>, report: Option<(Index, Index)>) -> PeerMessage {
        let report = report.map(|(applied, settled)| AnswerReport { applied, settled, forgotten: Index::ZERO });
        PeerMessage { message, report }
    }

    /// Parses a word from a test script as a log command.
    /// - `take_over:1:2:5`: replica 2 takes over replica 1's job of answering the puts after index 5.
    /// - `stranger`: a put whose client is to be answered by a replica outside the cluster.
    /// - Any other word: a put with that word as its value. The client is to be answered by the replica in `answerer`.
    fn command(name: &str, _: LogId, answerer: Id) -> kv::Command {
        let parts: Vec<u64> = name.split(':').filter_map(|part| part.parse().ok()).collect();
        if let [from, by, after] = parts[..] {
            return kv::Command::TakeOver(TakeOver { from: Id(from as u16), by: Id(by as u16), after: Index(after) });
        }
        kv::Command::Put(Arc::new(Put {
            key: "k".to_owned(),
            value: name.to_owned(),
            client: Id(0x20),
            mid: name.to_owned(),
            answerer: if name == "stranger" { Id(0x77) } else { answerer },
        }))
    }

    fn state(&self) -> String {
        let view = self.view();
        let service = view.service();
        let mut text = format!(" applied={}", service.applied());
        if service.pending_proposals() > 0 {
            write!(text, " owed={}", service.pending_proposals()).expect("memory");
        }
        if service.waiting_count() > 0 {
            write!(text, " waiting={}", service.waiting_count()).expect("memory");
        }
        text
    }
}

impl goldenscript::Runner for KvScript {
    type Command = Command;

    fn run(&mut self, command: &Command, _: &goldenscript::Context) -> Result<String> {
        let KvScript { common, request_count, outcomes } = self;
        if command.name == "cluster" {
            *request_count = 0;
            outcomes.clear();
        }
        let mut format_answer = |answer: &Answer| describe_answer(outcomes, answer);
        if !common.run(command, &mut format_answer)? {
            let harness = common.harness()?;
            match command.name.as_str() {
                "put" | "get" => {
                    let to = replica(command, 0)?;
                    for mut operation in operations(command)? {
                        *request_count += 1;
                        let mut arguments = command.consume_args();
                        let client = arguments.take_key("client").unwrap_or("0");
                        let client = Id(0x15 + client.parse::<u16>()?);
                        let mid = arguments.take_key("mid").map(str::to_owned);
                        let mid = mid.unwrap_or_else(|| format!("m{request_count}"));
                        let what = match &operation {
                            Operation::Get { key } => format!("get {key}"),
                            Operation::Put { key, value } => format!("put {key}={value}"),
                        };
                        harness.record(&format!("{client} asks {to} {mid}: {what}"));
                        let pad: usize = arguments.take_key("pad").unwrap_or("0").parse()?;
                        if let Operation::Put { value, .. } = &mut operation {
                            value.push_str(&"~".repeat(pad));
                        }
                        let request = Request { client, mid, operation };
                        harness.schedule_call(to, |replica: &mut Replica, now| submit(replica, now, request));
                    }
                    harness.run(std::time::Duration::ZERO, &mut format_answer);
                }
                other => return Err(format!("unknown command {other}").into()),
            }
        }
        Ok(common.harness()?.take_transcript())
    }
}

fn operations(command: &Command) -> Result<Vec<Operation>> {
    if command.name == "get" {
        let key = positional(command, 1)?.to_owned();
        return Ok(vec![Operation::Get { key }]);
    }
    let puts: Vec<_> = command
        .args
        .iter()
        .filter_map(|argument| match argument {
            Argument::KeyValue(key, value) if !["client", "mid", "pad"].contains(&key.as_str()) => {
                Some(Operation::Put { key: key.clone(), value: value.clone() })
            }
            _ => None,
        })
        .collect();
    match puts.is_empty() {
        true => Err("put ID key=value".into()),
        false => Ok(puts),
    }
}

fn describe_answer(outcomes: &mut HashMap<(Id, String), Outcome>, answer: &Answer) -> String {
    let outcome = match &answer.outcome {
        Outcome::Stored => "ok".to_owned(),
        Outcome::Value(value) => format!("ok {value:?}"),
        Outcome::Redirect => format!("redirect to {}", answer.leader),
        Outcome::Fail => "fail".to_owned(),
    };
    let attempt = (answer.client, answer.mid.clone());
    let again = match outcomes.get(&attempt) {
        None => "",
        Some(Outcome::Stored | Outcome::Value(_)) => " (DUPLICATE)",
        Some(Outcome::Redirect | Outcome::Fail) => " (UNEXPECTED)",
    };
    outcomes.insert(attempt, answer.outcome.clone());
    format!("answers {} {}: {outcome}{again}", answer.client, answer.mid)
}
