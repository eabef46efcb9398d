//! Plays the scripts in `tests/transcripts`, which show what clients at both ports see of a fault, and what the log gets.
//! They have the syntax of the crate goldenscript, and `UPDATE_GOLDENFILES=1` updates their output.
//!
//! | command | effect |
//! | --- | --- |
//! | `cluster` | starts the members `A`, `B` and `C`, of which `A` leads |
//! | `connect CLIENT MEMBER PORT` | connects to the `cluster` or `standalone` port. `leader` names the present leader |
//! | `send CLIENT WORD…` | sends a request, and lets no time pass |
//! | `run TIME` | lets time pass, and shows each client's new replies and unanswered requests |
//! | `wait TIME` | lets time pass, and leaves the replies to the next `run` |
//! | `log MEMBER` | shows the writes in a member's log |
//! | `sync TIME` | sets the duration of a sync on all disks |
//! | `crash MEMBER`, `start MEMBER`, `freeze MEMBER TIME` | ends, starts or pauses a process |
//! | `cut MEMBER`, `heal` | cuts a member off from the others, but not from its clients; or ends that |
//! | `handover MEMBER` | begins a leader transfer to this member |
//!
//! The output leaves out what depends on timing: the entries' indexes, the entries without writes, and the winner of an
//! election. Terms count from 1, without those that have no writes. To check that, each script is played with
//! three seeds, or with `SEEDS=A..B`.

use std::collections::{BTreeMap, VecDeque};
use std::error::Error;
use std::fmt::Write;
use std::path::Path;
use std::time::Duration;

use goldenscript::{Command, Context};

use crate::redis::marks::Mark;
use crate::simulation::clients::connection::{ConnectionId, request};
use crate::simulation::clients::direct::quiet_world;
use crate::simulation::cluster::{LISTEN_PORT, id};
use crate::simulation::seeds_from_env;
use crate::simulation::system::network::address;
use crate::simulation::world::{Plan, World};
use leasekv::consensus::Index;

const NAMES: [&str; 3] = ["A", "B", "C"];

type Outcome<T> = Result<T, Box<dyn Error>>;

struct Stage {
    world: World,
    /// The machine of member `A`.
    first_leader: usize,
    /// Each client's connection and unanswered requests.
    clients: BTreeMap<String, (ConnectionId, VecDeque<String>)>,
    /// The terms that have been shown.
    terms: Vec<u64>,
}

fn duration(text: &str) -> Outcome<Duration> {
    Ok(text.parse::<jiff::SignedDuration>()?.try_into()?)
}

impl Stage {
    fn new(seed: u64) -> Stage {
        let mut world = quiet_world(seed, Plan::default());
        (0..3).for_each(|index| world.cluster.set_sync(index, Duration::from_millis(1)));
        Stage { first_leader: world.cluster.leader(), world, clients: BTreeMap::new(), terms: Vec::new() }
    }

    fn machine(&self, name: &str) -> Outcome<usize> {
        let leader = (0..3).filter_map(|index| Some((self.world.cluster.leader_term(index)?, index))).max();
        let named = NAMES.iter().position(|it| *it == name).map(|position| (self.first_leader + position) % 3);
        Ok(if name == "leader" { leader.map(|(_, index)| index) } else { named }.ok_or("there is no such member")?)
    }

    fn play(&mut self, name: &str, args: &[&str]) -> Outcome<String> {
        let member = self.machine(args.get(usize::from(name == "connect")).unwrap_or(&""));
        let (world, clients) = (&mut self.world, &mut self.clients);
        match (name, args) {
            ("connect", [client, _, port @ ("cluster" | "standalone")]) => {
                let connect = if *port == "cluster" { World::connect } else { World::connect_standalone };
                clients.insert((*client).to_owned(), (connect(world, member?), VecDeque::new()));
                world.run_for(Duration::from_millis(10));
            }
            ("send", [client, words @ ..]) => {
                let (connection, unanswered) = clients.get_mut(*client).ok_or("there is no such client")?;
                world.send_all(*connection, &[request(words)]);
                unanswered.push_back(words.join(" "));
            }
            ("run", [time]) => {
                world.run_for(duration(time)?);
                assert_eq!(world.cluster.violation, None);
                return self.replies();
            }
            ("wait", [time]) => world.run_for(duration(time)?),
            ("log", [name]) => return self.log(name, member?),
            ("sync", [time]) => {
                let time = duration(time)?;
                (0..3).for_each(|index| world.cluster.set_sync(index, time));
            }
            ("crash", [_]) => world.cluster.crash(member?),
            ("start", [_]) => world.cluster.start(member?),
            ("freeze", [_, time]) => world.cluster.freeze(member?, duration(time)?),
            ("cut", [_]) => world.cluster.cut_off(member?),
            ("heal", []) => world.cluster.heal(),
            ("handover", [_]) => {
                let (leader, to) = (world.cluster.leader(), id(member?));
                while world.cluster.with_node(leader, |node| node.member.begin_transfer(Some(to))).is_none() {
                    world.run_for(Duration::from_micros(100));
                }
            }
            _ => return Err(format!("unknown command {name} {args:?}").into()),
        }
        Ok(String::new())
    }

    fn replies(&mut self) -> Outcome<String> {
        let mut text = String::new();
        for (client, (connection, unanswered)) in &mut self.clients {
            let connection = &mut self.world.cluster.connections[*connection];
            for reply in connection.replies.drain(..) {
                let reply = String::from_utf8(reply)?;
                let words = reply.lines().filter(|line| !line.starts_with(['$', '*']) || line.ends_with("-1"));
                let words = words
                    .map(|line| if line.ends_with("-1") { "(nil)" } else { line.trim_start_matches([':', '+', '-']) });
                let request = unanswered.pop_front().ok_or("a reply has no request")?;
                writeln!(text, "{client}: {request} → {}", Vec::from_iter(words).join(" "))?;
            }
            let state = if connection.has_ended { "gets no reply" } else { "waits" };
            unanswered.iter().try_for_each(|request| writeln!(text, "{client}: {request} {state}"))?;
            if connection.has_ended {
                writeln!(text, "{client} is disconnected")?;
            }
        }
        self.clients.retain(|_, (connection, _)| !self.world.cluster.connections[*connection].has_ended);
        for name in NAMES {
            text = text.replace(&address(self.machine(name)?, LISTEN_PORT).to_string(), name);
        }
        Ok(text)
    }

    fn log(&mut self, name: &str, member: usize) -> Outcome<String> {
        let (log, mut text) = (self.world.cluster.member(member).consensus().log(), String::new());
        for index in (1..=log.last_index().0).map(Index) {
            let entry = log.entry(index).ok_or("the log is compacted")?;
            for args in entry.command().into_iter().flat_map(|batch| batch.requests()).filter(|it| !Mark::is_one(it)) {
                if !self.terms.contains(&entry.term.0) {
                    self.terms.push(entry.term.0);
                }
                let term = self.terms.iter().filter(|it| **it <= entry.term.0).count();
                let state = if index <= log.commit_index() { "" } else { "  (not committed)" };
                writeln!(text, "  term {term}  {}{state}", args.join(&b' ').escape_ascii())?;
            }
        }
        Ok(format!("log of {name}:\n{}", if text.is_empty() { "  no writes" } else { &text }))
    }
}

struct Script {
    seed: u64,
    stage: Option<Stage>,
}

impl goldenscript::Runner for Script {
    type Command = Command;

    fn run(&mut self, command: &Command, _: &Context) -> Outcome<String> {
        if command.name == "cluster" {
            // A thread has only one simulated network.
            self.stage = None;
            self.stage = Some(Stage::new(self.seed));
            return Ok(String::new());
        }
        let mut args = command.consume_args();
        let words = Vec::from_iter(std::iter::from_fn(|| args.next_pos()));
        args.reject_next()?;
        self.stage.as_mut().ok_or("there is no cluster")?.play(&command.name, &words)
    }
}

#[test]
fn every_transcript_is_as_recorded() {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/transcripts");
    let paths =
        Vec::from_iter(directory.read_dir().expect("the scripts are there").map(|it| it.expect("a file").path()));
    assert!(!paths.is_empty());
    for (path, seed) in paths.iter().flat_map(|path| seeds_from_env().unwrap_or(0..3).map(move |seed| (path, seed))) {
        println!("{}, seed {seed}", path.display());
        goldenscript::run(&mut Script { seed, stage: None }, path).expect("the script can be run");
    }
}
