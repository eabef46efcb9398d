//! The libraries that clients load, replace, delete and call in the runs with [scripts](super::scripts).
//!
//! A library goes through numbered *generations*, and a function returns the present one. The next change is sent only after
//! the last one is acknowledged. So each call must see the acknowledged generation, or a later one that was sent.

use std::ops::RangeInclusive;

use rand::RngExt;
use rand::rngs::Xoshiro256PlusPlus;

use super::connection::{Request, request};
use crate::redis::Keyspace;
use crate::simulation::judge::read;

/// The most libraries of a run.
const MAX_LIBRARIES: usize = 40;

/// A request about the library with this number.
#[derive(Clone, Debug)]
pub(crate) enum Step {
    Change(usize),
    /// The second number is the generation that was acknowledged when the request was sent.
    Call(usize, u64),
}

#[derive(Clone, Copy, Default)]
struct Generations {
    acknowledged: u64,
    sent: u64,
}

#[derive(Default)]
pub(crate) struct Libraries(Vec<Generations>);

/// Libraries with even numbers are never deleted.
fn exists(number: usize, generation: u64) -> bool {
    generation > 0 && (number.is_multiple_of(2) || !generation.is_multiple_of(3))
}

fn call(command: &str, number: usize) -> Request {
    request(&[command, &format!("generation{number}"), "0"])
}

fn is_possible(number: usize, mut generations: RangeInclusive<u64>, reply: &[u8]) -> bool {
    generations.any(|generation| match exists(number, generation) {
        true => reply == format!(":{generation}\r\n").as_bytes(),
        false => reply == b"-ERR Function not found\r\n",
    })
}

impl Libraries {
    /// Returns a change or a call. Each library also has a function with the text `script`.
    pub(crate) fn next_request(&mut self, script: &str, rng: &mut Xoshiro256PlusPlus) -> (Request, Step) {
        if self.0.is_empty() || self.0.len() < MAX_LIBRARIES && rng.random_bool(0.15) {
            self.0.push(Generations::default());
        }
        let number = rng.random_range(0..self.0.len());
        let library = &mut self.0[number];
        if library.sent > library.acknowledged || library.sent > 0 && rng.random() {
            let command = if rng.random() { "FCALL" } else { "FCALL_RO" };
            return (call(command, number), Step::Call(number, library.acknowledged));
        }
        library.sent += 1;
        let (name, generation) = (format!("library{number}"), library.sent);
        let text = format!(
            "#!lua name={name}
            redis.register_function('mark{number}', function(KEYS, ARGV) {script} end)
            redis.register_function{{
                function_name = 'generation{number}', callback = function() return {generation} end, flags = {{'no-writes'}}
            }}"
        );
        let change = match exists(number, generation) {
            true => request(&["FUNCTION", "LOAD", "REPLACE", &text]),
            false => request(&["FUNCTION", "DELETE", &name]),
        };
        (change, Step::Change(number))
    }

    /// The name of a function that runs the script, and that must exist from now on.
    pub(crate) fn lasting_function(&self, rng: &mut Xoshiro256PlusPlus) -> Option<String> {
        let number = 2 * rng.random_range(0..=self.0.len() / 2);
        (self.0.get(number)?.acknowledged > 0).then(|| format!("mark{number}"))
    }

    pub(crate) fn note_refusal(&mut self, step: &Step) {
        if let Step::Change(number) = step {
            self.0[*number].sent -= 1;
        }
    }

    /// Takes a reply, and returns whether it is right.
    pub(crate) fn accept(&mut self, step: &Step, reply: &[u8]) -> bool {
        match *step {
            Step::Change(number) => {
                self.0[number].acknowledged += 1;
                !reply.starts_with(b"-")
            }
            Step::Call(number, oldest) => is_possible(number, oldest..=self.0[number].sent, reply),
        }
    }

    /// Checks that no library is lost or outdated, and that no deleted one is back.
    pub(crate) fn check(&self, keyspace: &Keyspace) -> Result<(), String> {
        for (number, &Generations { acknowledged, sent }) in self.0.iter().enumerate() {
            let reply = read(keyspace, 0, &call("FCALL_RO", number));
            if !is_possible(number, acknowledged..=sent, &reply) {
                return Err(format!("library{number} gives {} in generation {acknowledged}", reply.escape_ascii()));
            }
        }
        Ok(())
    }
}
