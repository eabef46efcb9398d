//! Builds a [`Sight`] from the notes of the replicas' processes, and from what the run does with their datagrams.

use std::collections::{HashMap, VecDeque};
use std::ops::Range;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use super::notes::{self, Note};
use crate::record::journal::MessageNumber;
use crate::record::sight::{
    Change, Edit, Exception, Gap, Order, Probe, Read, Replica, Sent, Sight, Source, SourceLocation, StackNumber,
    Variable, Wait,
};
use leasekv::id::Id;

/// The most bytes that the sends and reads of a run take.
const MAX_MESSAGE_BYTES: usize = 128 << 20;
/// The number of the stack without places.
const NO_STACK: StackNumber = 0;

#[derive(Debug)]
pub(super) struct Recorder {
    pub sight: Sight,
    stacks: HashMap<Vec<SourceLocation>, StackNumber>,
    processes: Vec<Process>,
    message_bytes: usize,
    /// The processor time that all processes have reported.
    pub used: Duration,
}

/// What is needed to read the notes of a replica's present process.
#[derive(Debug, Default)]
struct Process {
    /// These three translate the process's numbers into those of the sight.
    sources: Vec<usize>,
    stacks: Vec<StackNumber>,
    variables: Vec<usize>,
    /// The datagrams that it has been given and has not read.
    unread: VecDeque<(Rc<[u8]>, Option<MessageNumber>)>,
    used: Duration,
}

impl Recorder {
    pub(super) fn new(replicas: usize) -> Recorder {
        Recorder::sharing(&Sight { stacks: vec![Vec::new()], ..Sight::default() }, replicas)
    }

    /// A recorder that gives the files and stacks of `earlier` the same numbers.
    pub(super) fn sharing(earlier: &Sight, replicas: usize) -> Recorder {
        Recorder {
            sight: Sight {
                sources: earlier.sources.clone(),
                stacks: earlier.stacks.clone(),
                replicas: vec![Replica::default(); replicas],
                ..Sight::default()
            },
            stacks: earlier.stacks.iter().cloned().zip(0..).collect(),
            processes: (0..replicas).map(|_| Process::default()).collect(),
            message_bytes: 0,
            used: Duration::ZERO,
        }
    }

    pub(super) fn note_start(&mut self, index: usize, time: Duration) {
        let replica = &mut self.sight.replicas[index];
        let mut exists = vec![false; replica.variables.len()];
        for change in &replica.changes {
            exists[change.variable] = change.edit != Edit::Gone;
        }
        let order = next_order(replica);
        let gone = (0..exists.len()).filter(|&variable| exists[variable]);
        replica.changes.extend(gone.map(|variable| Change { order, time, variable, stack: None, edit: Edit::Gone }));
        replica.wait = None;
        self.processes[index] = Process::default();
    }

    pub(super) fn note_delivered(&mut self, index: usize, datagram: Rc<[u8]>, number: Option<MessageNumber>) {
        if self.has_room() {
            // A program that never reads must not fill the memory.
            self.message_bytes += size_of::<Read>() + datagram.len();
            self.processes[index].unread.push_back((datagram, number));
        }
    }

    /// Takes the notes and the datagrams of a turn that began at `start`. The datagrams get the positions in
    /// [`Replica::sends`] that are returned; past the limit there are none.
    pub(super) fn note_turn(
        &mut self,
        index: usize,
        start: Duration,
        notes: &[u8],
        sent: &[(Duration, Vec<u8>)],
    ) -> Range<usize> {
        let has_room = self.has_room();
        if !has_room && !self.sight.gaps.iter().any(|gap| matches!(gap, Gap::Places(_))) {
            self.sight.gaps.push(Gap::Places(start));
        }
        let sent = if has_room { sent } else { &[] };
        let first = self.sight.replicas[index].sends.len();
        for note in notes::parse(notes) {
            match note {
                Note::Send(position, stack, queued) if position < sent.len() => {
                    self.add_sends(index, first, &sent[..=position]);
                    let (stack, queued) = (self.stack(index, stack), self.known_stack(index, queued));
                    let send = &mut self.sight.replicas[index].sends[first + position];
                    (send.stack, send.queued) = (stack, queued);
                }
                Note::Read(..) if !has_room => {}
                other => self.add(index, start, other),
            }
        }
        self.add_sends(index, first, sent);
        first..first + sent.len()
    }

    /// Notes that the simulation has got a datagram, and which numbers it gave out for it.
    pub(super) fn note_handled(
        &mut self,
        (index, position): (usize, usize),
        time: Duration,
        numbers: Range<MessageNumber>,
        header: Option<(Id, Arc<str>)>,
    ) {
        let send = &mut self.sight.replicas[index].sends[position];
        (send.handled, send.numbers, send.header) = (Some(time), numbers, header);
    }

    pub(super) fn finish(mut self) -> Sight {
        for replica in &mut self.sight.replicas {
            // The numbers must be in order, also those of a datagram that never arrived.
            let mut end = 0;
            for send in &mut replica.sends {
                if send.handled.is_none() {
                    send.numbers = end..end;
                }
                end = send.numbers.end;
            }
        }
        self.sight
    }

    pub(super) fn lacks_syntax(&self) -> bool {
        self.sight.sources.is_empty() || self.sight.sources.iter().any(|it| it.statements.is_empty())
    }

    fn has_room(&self) -> bool {
        self.message_bytes < MAX_MESSAGE_BYTES
    }

    /// Adds those datagrams of a turn that are still missing. `first` is the position of the turn's first one.
    fn add_sends(&mut self, index: usize, first: usize, sent: &[(Duration, Vec<u8>)]) {
        let replica = &mut self.sight.replicas[index];
        for (time, bytes) in sent.iter().skip(replica.sends.len() - first) {
            self.message_bytes += size_of::<Sent>() + bytes.len();
            replica.sends.push(Sent {
                order: next_order(replica),
                time: *time,
                handled: None,
                numbers: 0..0,
                header: None,
                text: String::from_utf8_lossy(bytes).into(),
                stack: NO_STACK,
                queued: None,
            });
        }
    }

    fn stack(&self, index: usize, number: usize) -> StackNumber {
        self.known_stack(index, number).unwrap_or(NO_STACK)
    }

    fn known_stack(&self, index: usize, number: usize) -> Option<StackNumber> {
        self.processes[index].stacks.get(number.checked_sub(1)?).copied()
    }

    fn location(&self, index: usize, (source, line, function): notes::RawLocation) -> Option<SourceLocation> {
        Some(SourceLocation { source: *self.processes[index].sources.get(source)?, line, function: function.into() })
    }

    fn add(&mut self, index: usize, start: Duration, note: Note) {
        let at = Duration::from_nanos;
        match note {
            Note::Source(name, text) => {
                let sources = &mut self.sight.sources;
                let known = sources.iter().position(|it| it.name == name);
                self.processes[index].sources.push(known.unwrap_or(sources.len()));
                sources.extend(known.is_none().then_some(Source { name, text, statements: Vec::new() }));
            }
            Note::Syntax(source, mut statements) => {
                if let Some(&source) = self.processes[index].sources.get(source) {
                    statements.iter_mut().for_each(|it| it.source = source);
                    statements.sort_by_key(|it| it.line);
                    self.sight.sources[source].statements = statements;
                }
            }
            Note::Stack(locations) => {
                let locations: Vec<SourceLocation> =
                    locations.into_iter().filter_map(|it| self.location(index, it)).collect();
                let stacks = &mut self.sight.stacks;
                let number = *self.stacks.entry(locations).or_insert_with_key(|locations| {
                    stacks.push(locations.clone());
                    stacks.len() - 1
                });
                self.processes[index].stacks.push(number);
            }
            Note::Send(..) => {}
            Note::Read(time, size, stack) => {
                let stack = self.stack(index, stack);
                let replica = &mut self.sight.replicas[index];
                if let Some((bytes, number)) = self.processes[index].unread.pop_front() {
                    let text = String::from_utf8_lossy(&bytes).into();
                    replica.reads.push(Read { order: next_order(replica), time: at(time), number, text, size, stack });
                }
            }
            Note::Wait(time, stack, is_for_socket, has_timeout) => {
                let stack = self.stack(index, stack);
                self.sight.replicas[index].wait = Some(Wait { time: at(time), stack, is_for_socket, has_timeout });
            }
            Note::Ending(time, text, stack, is_caught) => {
                let stack = self.stack(index, stack);
                self.add_exception(
                    index,
                    Exception { time: at(time), text, stack, count: 1, is_caught, is_last: true },
                );
            }
            Note::Caught(time, text, stack, count) => {
                let stack = self.stack(index, stack);
                let caught = Exception { time: at(time), text, stack, count, is_caught: true, is_last: false };
                self.add_exception(index, caught);
            }
            Note::Exit(time, stack) => self.sight.replicas[index].exit = Some((at(time), self.stack(index, stack))),
            Note::Hang(stack) => self.sight.replicas[index].hang = Some(self.stack(index, stack)),
            Note::Held(back) => {
                let replica = &mut self.sight.replicas[index];
                replica.held_read = (0..replica.reads.len()).nth_back(back);
            }
            Note::Used(time) => {
                let before = std::mem::replace(&mut self.processes[index].used, at(time));
                self.used += at(time).saturating_sub(before);
            }
            Note::Variable(name, scope) => {
                let (variables, variable) = (&mut self.sight.replicas[index].variables, Variable { name, scope });
                let known = variables.iter().position(|it| *it == variable);
                self.processes[index].variables.push(known.unwrap_or(variables.len()));
                variables.extend(known.is_none().then_some(variable));
            }
            Note::Change(time, variable, stack, edit) => {
                let stack = self.known_stack(index, stack);
                let replica = &mut self.sight.replicas[index];
                if let Some(&variable) = self.processes[index].variables.get(variable) {
                    let (order, time) = (next_order(replica), at(time));
                    // The last change of a restless variable is noted late.
                    let later = replica.changes.iter().rev().take_while(|it| it.order == order && it.time > time);
                    let position = replica.changes.len() - later.count();
                    replica.changes.insert(position, Change { order, time, variable, stack, edit });
                    replica
                        .probes
                        .iter_mut()
                        .rev()
                        .take_while(|it| it.changes > position)
                        .for_each(|it| it.changes += 1);
                }
            }
            Note::Ran(source, lines) => {
                if let Some(&source) = self.processes[index].sources.get(source) {
                    let runs = lines.into_iter().map(|(line, time)| ((source, line), at(time)));
                    self.sight.replicas[index].last_runs.extend(runs);
                }
            }
            Note::Probe(time, stack, is_raised, expressions) => {
                let stack = self.stack(index, stack);
                let replica = &mut self.sight.replicas[index];
                let (order, changes) = (next_order(replica), replica.changes.len());
                replica.probes.push(Probe { time: at(time), order, changes, stack, is_raised, expressions });
            }
            Note::Full => self.sight.gaps.push(Gap::Size(start)),
            Note::Lost => self.sight.gaps.push(Gap::Lost(start)),
        }
    }

    fn add_exception(&mut self, index: usize, new: Exception) {
        let Sight { stacks, replicas, .. } = &mut self.sight;
        let exceptions = &mut replicas[index].exceptions;
        // The exception that ends a watched program has been noted before, as if it had been caught.
        let is_same = |it: &&mut Exception| {
            !it.is_last && it.text == new.text && stacks[it.stack].first() == stacks[new.stack].first()
        };
        match exceptions.iter_mut().rev().find(is_same).filter(|_| new.is_last) {
            Some(old) => *old = Exception { count: old.count, ..new },
            None => exceptions.push(new),
        }
        exceptions.sort_by_key(|it| it.time);
    }
}

fn next_order(replica: &Replica) -> Order {
    replica.sends.len() + replica.reads.len()
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};

    use super::*;

    const NOTES: &str = r#"{"source":["raft.py","x"]}
{"stack":[[0,7,"send"],[0,9,"run"]]}
{"variable":["self.log","attribute"]}
{"change":[1,0,1,{"set":["list","list",[]]}]}
{"read":[2,10,1]}
{"change":[3,0,1,{"splice":[0,0,[["dict","dict",["term",["1"]]],["object","Entry",["key","a"]]]]}]}
{"probe":[3,1,false,[[[7,3,7,9],false,[["index","5"]]]]]}
{"send":[1,1,0]}
{"caught":[4,"KeyError: 1",1,3]}
{"ran":[0,[[9,4]]]}
{"ending":[4,"KeyError: 1",1,false]}"#;

    fn play(recorder: &mut Recorder, notes: &[u8]) -> Range<usize> {
        recorder.note_start(0, Duration::ZERO);
        recorder.note_delivered(0, Rc::from(&b"request"[..]), Some(5));
        recorder.note_turn(0, Duration::ZERO, notes, &vec![(Duration::ZERO, b"answer".to_vec()); 3])
    }

    #[test]
    fn notes_become_sends_reads_and_values() {
        let mut recorder = Recorder::new(1);
        assert_eq!(play(&mut recorder, NOTES.as_bytes()), 0..3);
        recorder.note_handled((0, 1), Duration::ZERO, 6..8, None);
        let sight = recorder.finish();
        let replica = &sight.replicas[0];
        let send = sight.send_of_message(Id(0), 7).unwrap();
        assert_eq!((send.order, sight.stacks[send.stack][1].line), (2, 9));
        assert_eq!((&*replica.reads[0].text, replica.reads[0].size), ("request", 10));
        let log = |order| replica.values_at(order)[0].as_ref().unwrap().to_string();
        assert_eq!([log(0), log(2)], ["[]", "[{'term': 1}, Entry(key='a')]"]);
        let [ending] = replica.exceptions.as_slice() else { panic!("{replica:?}") };
        assert_eq!((ending.count, ending.is_caught, ending.is_last), (3, false, true));
    }

    #[test]
    fn a_restart_ends_the_variables_and_keeps_the_last_runs() {
        let mut recorder = Recorder::new(1);
        play(&mut recorder, NOTES.replace("[9,4]", "[9,1],[10,2]").as_bytes());
        assert_eq!(play(&mut recorder, NOTES.as_bytes()), 3..6);
        recorder.note_start(0, Duration::from_secs(1));
        let sight = recorder.finish();
        assert_eq!((sight.sources.len(), sight.stacks.len()), (1, 2));
        assert_eq!(sight.replicas[0].values_at(Order::MAX), [None]);
        assert_eq!([9, 10].map(|line| sight.replicas[0].last_runs[&(0, line)].as_nanos()), [4, 2]);
    }

    #[test]
    fn damaged_notes_name_nothing_that_does_not_exist() {
        let mut rng = StdRng::seed_from_u64(1);
        for _ in 0..500 {
            let mut notes = NOTES.as_bytes().to_vec();
            for _ in 0..3 {
                let at = rng.random_range(0..notes.len());
                notes[at] = b"0129[],\"\n\xff"[rng.random_range(0..10)];
            }
            let mut recorder = Recorder::new(1);
            play(&mut recorder, &notes);
            let sight = recorder.finish();
            sight.replicas[0].values_at(Order::MAX);
            assert!(sight.stacks.iter().flatten().all(|it| it.source < sight.sources.len()));
            assert!(sight.replicas[0].sends.iter().all(|it| it.stack < sight.stacks.len()));
        }
    }
}
