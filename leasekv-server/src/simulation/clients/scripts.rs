//! Runs in which clients also send scripts: some depend on random numbers, and some reach a limit. In most of these
//! runs, log entries are so small that an outcome takes several.
//!
//! What a script writes may differ between two runs with the same seed, but its length does not. So the events are the
//! same.

use std::collections::BTreeSet;

use rand::RngExt;
use rand::rngs::Xoshiro256PlusPlus;

use super::connection::{Request, request};
use super::libraries::{Libraries, Step};
use super::retries::{Attempt, Retries, is_reply_gone};
use super::{CLIENTS, Client, PendingRequest};
use crate::redis::Keyspace;
use crate::redis::script::sha1;
use crate::simulation::coverage::{Case, Coverage};
use crate::simulation::judge::read;

/// Makes a random mark, appends copies of it to a list of its own, and returns it. It also moves a random element
/// from `pool` to `taken`. If the log's `SPOP` takes another element than the trial's, one is in both sets.
///
/// A large string and a hash also count those elements. A trial undoes their changes one by one, and not as a whole.
const MARK: &str = "
    local name, copies = ARGV[1], ARGV[2]
    local seen = {math.random(), unpack(redis.call('TIME'))}
    for key, number in pairs({[{}] = 1, [{}] = 2, [{}] = 3}) do
        seen[#seen + 1] = tostring(key) .. number
    end
    local mark = redis.sha1hex(table.concat(seen))
    local count = redis.call('SCARD', 'pool') + redis.call('SCARD', 'taken')
    redis.call('SETRANGE', 'large', 4999, 'x')
    for added = count + 1, count + 2 do
        assert(redis.call('APPEND', 'large', 'x') == 5000 + added, 'the large string has a wrong length')
        assert(redis.call('HINCRBY', 'counts', 'added', 1) == added, 'the hash has a wrong count')
    end
    redis.call('SADD', 'pool', name .. 'a', name .. 'b')
    redis.pcall('INCR', 'pool')
    redis.call('SRANDMEMBER', 'pool')
    redis.call('SADD', 'taken', redis.call('SPOP', 'pool'))
    for _ = 1, copies do redis.call('RPUSH', name, mark) end
    if copies % 5 == 0 then redis.call('INCR', name) end
    return mark";

/// The key that only requests write which then reach a limit. It must never exist, and never count as changed.
const UNDONE: &str = "undone";

/// The first writes of a script that then reaches a limit.
const DAMAGE: &str = "
    redis.call('SETNX', 'undone', 'x')
    redis.call('SPOP', 'pool')
    for _ = 1, 2 do
        redis.call('APPEND', 'large', 'y')
        redis.call('HINCRBY', 'counts', 'added', 1)
    end
    redis.call('DEL', 'taken', 'pair0', 'key0')
    if ARGV[1] == 'true' then redis.call('FLUSHALL') end
    redis.call('SET', 'undone', 'x', 'PX', 100)";

pub(crate) const MAX_MEMORY: usize = 4 << 20;
pub(crate) const OUTCOME_BYTES: usize = 20_000;
/// The time limit of a request, in readings of the stopwatch.
pub(crate) const TIME_LIMIT_TICKS: u32 = 100;

/// What a client expects as the reply to a request.
#[derive(Clone, Debug)]
pub(crate) enum Expected {
    /// The result of the [`Marking`] with this number.
    Mark(usize),
    /// An error that names this limit.
    Limit(Case),
    /// Any reply but an error. The request begins a sequence.
    Start,
    /// Any reply but an error. It shows that the leader has served the `SCRIPT LOAD` before it, which had this text.
    Loaded(String),
    /// The reply to an `EXEC` that comes after a `WATCH` and a script.
    Exec,
    Library(Step),
    Retry(Attempt),
}

/// A call of [`MARK`], which a client may repeat if it has a token.
struct Marking {
    request: Request,
    copies: usize,
    may_repeat: bool,
    /// How often the request was sent and not refused.
    attempts: usize,
    reply: Option<Vec<u8>>,
}

/// The scripts of all clients.
#[derive(Default)]
pub(crate) struct Scripts {
    markings: Vec<Marking>,
    /// The texts that a leader has loaded.
    loaded: Vec<String>,
    libraries: Libraries,
    retries: Retries,
    /// For each client, how many requests of its present sequence were served.
    served: [usize; CLIENTS],
}

fn list_name(marking: usize) -> String {
    format!("marks{marking}")
}

fn with_token(token: &str, inner: Request) -> Request {
    [request(&["ONCE", token]), inner].concat()
}

impl Scripts {
    /// Adds a few requests to a pipeline. `unique` is a new number. `is_upgraded` says whether the member has the latest
    /// log version.
    pub(crate) fn add_requests(
        &mut self,
        client: &mut Client,
        is_upgraded: bool,
        unique: u64,
        rng: &mut Xoshiro256PlusPlus,
    ) {
        if rng.random_bool(0.5) {
            let (request, step) = self.libraries.next_request(MARK, rng);
            client.add(request, PendingRequest::Script(Expected::Library(step)));
        }
        for _ in 0..rng.random_range(0..4) {
            let (request, attempt) = self.retries.next_request(is_upgraded, rng);
            client.add(request, PendingRequest::Script(Expected::Retry(attempt)));
        }
        let token = format!("token{unique}");
        let requests = match rng.random_range(0..20) {
            0..8 => vec![self.mark(None, rng)],
            8..12 => vec![self.mark(Some(&token), rng)],
            12..14 => self.repeat(rng).into_iter().collect(),
            14 => {
                let text = format!("{MARK} -- {unique}");
                vec![
                    (request(&["SCRIPT", "LOAD", &text]), Expected::Start),
                    (request(&["SET", "loaded", "x"]), Expected::Loaded(text)),
                ]
            }
            15 => {
                let endless = request(&["EVAL_RO", "while true do end", "0"]);
                vec![(endless, Expected::Limit(Case::TimeLimit))]
            }
            16 => {
                // The token must still be free for the second script.
                let (script, limit) = excessive_script(rng);
                let first = (with_token(&token, script), Expected::Limit(limit));
                let second = self.mark(Some(&token), rng);
                // A repetition could overtake both, and take the token.
                self.markings.last_mut().expect("it was added").may_repeat = false;
                vec![first, second]
            }
            kind => {
                client.add(request(&["WATCH", UNDONE]), PendingRequest::Script(Expected::Start));
                if kind > 17 {
                    let (mut commands, limit) = excessive_transaction(rng);
                    commands.insert(0, request(&["FUNCTION", "FLUSH"]));
                    return client.add_transaction(commands, PendingRequest::Script(Expected::Limit(limit)));
                }
                // A script's undone writes leave the watch intact.
                let (script, limit) = excessive_script(rng);
                client.add(script, PendingRequest::Script(Expected::Limit(limit)));
                return client.add_transaction(vec![request(&["PING"])], PendingRequest::Script(Expected::Exec));
            }
        };
        requests.into_iter().for_each(|(request, expected)| client.add(request, PendingRequest::Script(expected)));
    }

    fn mark(&mut self, token: Option<&str>, rng: &mut Xoshiro256PlusPlus) -> (Request, Expected) {
        let (number, copies) = (self.markings.len(), rng.random_range(1..20_usize));
        let mut call = match !self.loaded.is_empty() && rng.random() {
            true => {
                let text = &self.loaded[rng.random_range(0..self.loaded.len())];
                request(&["EVALSHA", &sha1(text.as_bytes())])
            }
            false => request(&["EVAL", MARK]),
        };
        if let Some(function) = self.libraries.lasting_function(rng).filter(|_| rng.random()) {
            call = request(&["FCALL", &function]);
        }
        call.extend(request(&["0", &list_name(number), &copies.to_string()]));
        if let Some(token) = token {
            call = with_token(token, call);
        }
        self.markings.push(Marking {
            request: call.clone(),
            copies,
            may_repeat: token.is_some(),
            attempts: 1,
            reply: None,
        });
        (call, Expected::Mark(number))
    }

    /// Repeats a recent script if it has a token.
    fn repeat(&mut self, rng: &mut Xoshiro256PlusPlus) -> Option<(Request, Expected)> {
        let number = self.markings.len().checked_sub(rng.random_range(1..20))?;
        let marking = &mut self.markings[number];
        if !marking.may_repeat {
            return None;
        }
        marking.attempts += 1;
        Some((marking.request.clone(), Expected::Mark(number)))
    }

    /// Records that a member has redirected or refused a request without running it.
    pub(crate) fn note_refusal(&mut self, client: usize, expected: &Expected) {
        self.served[client] = 0;
        match expected {
            Expected::Mark(number) => self.markings[*number].attempts -= 1,
            Expected::Library(step) => self.libraries.note_refusal(step),
            Expected::Retry(attempt) => self.retries.note_refusal(*attempt),
            _ => {}
        }
    }

    /// Checks any other reply, and counts the case that it shows.
    pub(crate) fn check_reply(
        &mut self,
        client: usize,
        expected: &Expected,
        reply: &[u8],
        coverage: &mut Coverage,
    ) -> Result<(), String> {
        let text = String::from_utf8_lossy(reply);
        let before = self.served[client];
        self.served[client] = match expected {
            Expected::Start => 1,
            _ if before > 0 => before + 1,
            _ => 0,
        };
        let is_right = match expected {
            Expected::Mark(number) if is_reply_gone(reply) => self.markings[*number].attempts > 1,
            Expected::Mark(number) => {
                let marking = &mut self.markings[*number];
                if marking.reply.is_some() {
                    coverage.count(Case::RepeatedToken);
                } else if marking.request[0] == b"EVALSHA" {
                    coverage.count(Case::Evalsha);
                } else if marking.request[0] == b"FCALL" {
                    coverage.count(Case::Fcall);
                }
                let has_form = match marking.copies % 5 {
                    0 => text.starts_with('-') && text.contains("WRONGTYPE"),
                    _ => text.starts_with("$40\r\n"),
                };
                has_form && marking.reply.get_or_insert_with(|| reply.to_vec()) == reply
            }
            // A refused `WATCH` makes its transaction fail, like a changed key.
            Expected::Limit(_) if before == 0 && text == "*-1\r\n" => true,
            Expected::Limit(limit) => {
                coverage.count(*limit);
                text.starts_with('-')
                    && text.contains(match limit {
                        Case::TimeLimit => "the time limit",
                        Case::WorkingMemoryLimit => "the memory limit for one request",
                        Case::KeyMemoryLimit => "would exceed the memory limit",
                        _ => "the size limit for its outcome",
                    })
            }
            Expected::Start => !text.starts_with('-'),
            Expected::Loaded(script) => {
                self.loaded.extend((before == 1).then(|| script.clone()));
                text == "+OK\r\n"
            }
            Expected::Exec => before != 2 || text == "*1\r\n+PONG\r\n",
            Expected::Library(step) => self.libraries.accept(step, reply),
            Expected::Retry(attempt) => self.retries.accept(*attempt, reply, coverage),
        };
        match is_right {
            true => Ok(()),
            false => Err(format!("client {client} got {text:?} for {expected:?}")),
        }
    }

    /// Checks that each script has run entirely or not at all, at most once, and as its reply says.
    pub(crate) fn check_keys(&self, keyspace: &Keyspace) -> Result<(), String> {
        let elements = |words: &[&str]| -> Vec<String> {
            let reply = read(keyspace, 0, &request(words));
            let reply = String::from_utf8_lossy(&reply);
            let elements = reply.lines().skip(2).step_by(2);
            elements.map(str::to_owned).collect()
        };
        if !elements(&["KEYS", UNDONE]).is_empty() {
            return Err("a request has reached a limit, and left a key".to_owned());
        }
        let mut added = BTreeSet::new();
        for (number, marking) in self.markings.iter().enumerate() {
            let list = list_name(number);
            let marks = elements(&["LRANGE", &list, "0", "-1"]);
            let Some(mark) = marks.first() else {
                match marking.reply {
                    Some(_) => return Err(format!("{list} was acknowledged and is gone")),
                    None => continue,
                }
            };
            if marking.attempts == 0 {
                return Err(format!("{list} was refused and is there"));
            }
            if marks != vec![mark.clone(); marking.copies] {
                return Err(format!("{list} is not {} equal marks", marking.copies));
            }
            let returned = marking.reply.as_ref().filter(|it| it.starts_with(b"$"));
            if returned.is_some_and(|it| *it != format!("$40\r\n{mark}\r\n").into_bytes()) {
                return Err(format!("{list} has another mark than its script returned"));
            }
            added.extend([format!("{list}a"), format!("{list}b")]);
        }
        let (pool, taken) = (elements(&["SMEMBERS", "pool"]), elements(&["SMEMBERS", "taken"]));
        let is_halved = pool.len() == taken.len() && 2 * pool.len() == added.len();
        if !is_halved || added != pool.into_iter().chain(taken).collect() {
            return Err("the scripts have not moved what SPOP has removed".to_owned());
        }
        self.retries.check(keyspace)?;
        self.libraries.check(keyspace)?;
        let is_lost = |text: &&String| keyspace.script_text(&sha1(text.as_bytes())).is_none();
        match self.loaded.iter().find(is_lost) {
            Some(_) => Err("a loaded script is gone".to_owned()),
            None => Ok(()),
        }
    }
}

/// Returns a script that writes and then reaches a limit, and that limit.
fn excessive_script(rng: &mut Xoshiro256PlusPlus) -> (Request, Case) {
    let (end, limit) = match rng.random_range(0..20) {
        0 => (format!("redis.call('SETRANGE', 'wide', {MAX_MEMORY}, 'x')"), Case::KeyMemoryLimit),
        1..6 => ("pcall(string.rep, 'x', 2^28)".to_owned(), Case::WorkingMemoryLimit),
        6..13 => ("while true do pcall(function() while true do end end) end".to_owned(), Case::TimeLimit),
        _ => {
            ("for _ = 1, 5 do redis.pcall('APPEND', 'long', string.rep('x', 5000)) end".to_owned(), Case::OutcomeLimit)
        }
    };
    let (text, flushes) = (format!("{DAMAGE} {end}"), rng.random_bool(0.3).to_string());
    (request(&["EVAL", &text, "0", &flushes]), limit)
}

/// Returns the commands of a transaction that writes and then reaches a limit, and that limit.
fn excessive_transaction(rng: &mut Xoshiro256PlusPlus) -> (Vec<Request>, Case) {
    let (end, limit) = match rng.random_range(0..3) {
        0 => {
            let pop = request(&["SPOP", "pool"]);
            (vec![pop; TIME_LIMIT_TICKS as usize + 1], Case::TimeLimit)
        }
        1 => {
            let append = request(&["APPEND", "long", &"x".repeat(OUTCOME_BYTES / 2)]);
            (vec![append; 2], Case::OutcomeLimit)
        }
        _ => {
            let (script, limit) = excessive_script(rng);
            (vec![script], limit)
        }
    };
    let damage = vec![request(&["SET", UNDONE, "x"]), request(&["DEL", "pair1"])];
    ([damage, end].concat(), limit)
}
