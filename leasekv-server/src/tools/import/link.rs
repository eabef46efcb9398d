//! A connection that reconnects after a failure. An import has one to each *side*: the Redis that it copies (the
//! source), and the cluster that receives the keys (the target).
//!
//! Transient errors are retried until there has been no progress for `--timeout`. A pipeline of reads resumes with the
//! first request that got no reply. Writes cannot simply be repeated, so [the writer](super::writer) has its own
//! protocol.

use std::time::{Duration, Instant};

use super::connection::{Connection, ConnectionError, Requests, Value, now_ms};
use super::error::Error;
use super::report::Report;
use crate::server::outbound::remote::Reported;

/// The pause before a new connection.
const PAUSE: Duration = Duration::from_millis(50);
/// The minimum interval before the same error is printed again.
const REPORT_INTERVAL: Duration = Duration::from_secs(2);
/// The number of keys that the first `SCAN` asks for, when the lengths of their names are not known yet.
const FIRST_KEYS_PER_SCAN: usize = 16;
const MAX_KEYS_PER_SCAN: usize = 1_000;
/// The size that a reply to `SCAN` should have at most.
const SCAN_BYTES: usize = 256 << 10;
/// Redis may visit this many keys more than `COUNT` in one `SCAN`, because it finishes the current hash bucket.
const SCAN_EXCESS: usize = 8;

/// Opens the connections to one side.
pub(super) trait Dialer {
    /// Names the side in messages.
    fn name(&self) -> String;

    fn dial(&mut self) -> Result<Connection, ConnectionError>;

    /// Handles a `MOVED` reply: makes the next connection go to `address`, or fails if this side must not be
    /// redirected.
    fn redirect(&mut self, address: String) -> Result<(), Error>;
}

/// The timing and the size of a reply. Times are on the import's own clock, [`now_ms`].
#[derive(Clone, Copy, Debug)]
pub(super) struct Arrival {
    /// When the first reply of the same pipeline arrived.
    pub at_ms: i64,
    /// When this reply was read.
    pub read_at_ms: i64,
    /// How far the server's clock is ahead of ours.
    pub clock_offset_ms: i64,
    pub bytes: usize,
}

pub(super) struct Link<'a, D> {
    pub dialer: D,
    connection: Option<Connection>,
    /// How long failures may go on without any progress.
    pub timeout: Duration,
    /// The time of the first failure since the last progress.
    failing_since: Option<Instant>,
    /// The reasons for failures that were already printed.
    reported: Reported,
    reported_at: Instant,
    report: &'a Report,
}

impl<'a, D: Dialer> Link<'a, D> {
    pub(super) fn new(dialer: D, timeout: Duration, report: &'a Report) -> Link<'a, D> {
        Link {
            dialer,
            connection: None,
            timeout,
            failing_since: None,
            reported: Reported::default(),
            reported_at: Instant::now(),
            report,
        }
    }

    /// Runs `work` once, connecting first if necessary. Returns `None` after a transient error or a redirect; the next
    /// attempt then uses a new connection. Fails after a fatal error, or when the timeout is reached.
    pub(super) fn attempt<T>(
        &mut self,
        work: impl FnOnce(&mut Connection) -> Result<T, ConnectionError>,
    ) -> Result<Option<T>, Error> {
        let connection = self.connection.take().map_or_else(|| self.dialer.dial(), Ok);
        let reason = match connection.and_then(|mut connection| Ok((work(&mut connection)?, connection))) {
            Ok((result, connection)) => {
                self.connection = Some(connection);
                return Ok(Some(result));
            }
            Err(ConnectionError::Fatal(problem)) => return Err(problem),
            Err(ConnectionError::Moved(address)) => self.dialer.redirect(address).map(|()| None)?,
            Err(ConnectionError::Transient(_, reason)) => Some(reason),
        };
        let name = self.dialer.name();
        if self.failing_since.get_or_insert_with(Instant::now).elapsed() >= self.timeout {
            let reason = reason.as_deref().unwrap_or("its members name different leaders");
            return Err(
                format!("{name} was unavailable for {} s (--timeout): {reason}", self.timeout.as_secs_f64()).into()
            );
        }
        if let Some(reason) = reason.filter(|it| self.reported.add(it) || self.reported_at.elapsed() >= REPORT_INTERVAL)
        {
            self.report.print_line(&format!("waiting for {name}: {reason}"));
            self.reported_at = Instant::now();
        }
        std::thread::sleep(PAUSE);
        Ok(None)
    }

    /// Restarts the timeout. [`attempt`](Self::attempt) does not do this itself, because only its caller knows whether
    /// a successful step was real progress.
    pub(super) fn note_progress(&mut self) {
        self.failing_since = None;
    }

    /// Repeats `work` until it succeeds.
    pub(super) fn retry<T>(
        &mut self,
        mut work: impl FnMut(&mut Connection) -> Result<T, ConnectionError>,
    ) -> Result<T, Error> {
        loop {
            if let Some(result) = self.attempt(&mut work)? {
                self.note_progress();
                return Ok(result);
            }
        }
    }

    /// Sends requests that only read, and passes each reply to `take` once, with the index of its request.
    pub(super) fn ask(
        &mut self,
        database: usize,
        requests: &Requests,
        mut take: impl FnMut(usize, Value, Arrival) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let mut next = 0;
        while next < requests.len() {
            self.ask_once(database, requests, &mut next, &mut take)?;
        }
        Ok(())
    }

    /// Like [`ask`](Self::ask), but makes only one attempt. It starts at the request with the index `next`, and
    /// increments `next` for each reply.
    ///
    /// Returns whether the connection broke while replies were outstanding. Redis closes a connection whose replies
    /// take too much memory.
    pub(super) fn ask_once(
        &mut self,
        database: usize,
        requests: &Requests,
        next: &mut usize,
        mut take: impl FnMut(usize, Value, Arrival) -> Result<(), Error>,
    ) -> Result<bool, Error> {
        let (first, name, mut is_cut) = (*next, self.dialer.name(), false);
        self.attempt(|connection| {
            if let Some(error) = connection.select(database)? {
                return Err(ConnectionError::Fatal(format!("{name} refuses SELECT {database}: {error}").into()));
            }
            let mut note_cut = |trouble: &ConnectionError| {
                is_cut = matches!(trouble, ConnectionError::Transient(cause, _) if !cause.is_reply());
            };
            connection.send(requests.from(first)).inspect_err(&mut note_cut)?;
            let (mut first_ms, clock_offset_ms) = (None, connection.clock_offset_ms.unwrap_or(0));
            while *next < requests.len() {
                let reply = connection.reply().inspect_err(&mut note_cut)?;
                let read_at_ms = now_ms();
                let at_ms = *first_ms.get_or_insert(read_at_ms);
                let arrival = Arrival { at_ms, read_at_ms, clock_offset_ms, bytes: connection.reply_bytes() };
                take(*next, reply, arrival).map_err(ConnectionError::Fatal)?;
                *next += 1;
            }
            Ok(())
        })?;
        if *next > first {
            self.note_progress();
        }
        Ok(is_cut)
    }

    /// Like [`ask`](Self::ask), but returns all replies. Use it only if they are short, or few.
    pub(super) fn ask_all(&mut self, database: usize, requests: &Requests) -> Result<Vec<(Value, Arrival)>, Error> {
        let mut replies = Vec::with_capacity(requests.len());
        self.ask(database, requests, |_, reply, arrival| {
            replies.push((reply, arrival));
            Ok(())
        })?;
        Ok(replies)
    }

    /// Returns the reply to `COMMAND name` for each name.
    pub(super) fn ask_each(&mut self, database: usize, command: &[u8], names: &[Vec<u8>]) -> Result<Vec<Value>, Error> {
        let mut requests = Requests::default();
        names.iter().for_each(|name| requests.push(&[command, name]));
        Ok(self.ask_all(database, &requests)?.into_iter().map(|(reply, _)| reply).collect())
    }

    /// Like [`ask`](Self::ask), for one request.
    pub(super) fn ask_one(&mut self, database: usize, words: &[&[u8]]) -> Result<Value, Error> {
        let mut requests = Requests::default();
        requests.push(words);
        Ok(self.ask_all(database, &requests)?.remove(0).0)
    }

    /// Returns the next page of a scan, without duplicates; `None` at the end. A later page may repeat a key. `COUNT`
    /// adapts to the lengths of the names, so that a reply has at most about [`SCAN_BYTES`].
    pub(super) fn next_keys(&mut self, scan: &mut Scan) -> Result<Option<Vec<Vec<u8>>>, Error> {
        let Some(cursor) = scan.cursor.take() else { return Ok(None) };
        let (reply, bytes) = loop {
            let (mut requests, mut found) = (Requests::default(), None);
            requests.push(&[b"SCAN", &cursor, b"COUNT", scan.count.to_string().as_bytes()]);
            let is_cut = self.ask_once(scan.database, &requests, &mut 0, |_, reply, arrival| {
                found = Some((reply, arrival.bytes));
                Ok(())
            })?;
            // If the reply was too large for us, or the server closed the connection, retry with a tenth of the count.
            match found {
                Some((Value::LongReply, _)) if scan.count > 1 => scan.count = scan.count.div_ceil(10),
                Some(found) => break found,
                None if is_cut => scan.count = scan.count.div_ceil(10),
                None => {}
            }
        };
        let problem = format!("{} does not list its keys with SCAN: {}", self.dialer.name(), reply.problem()).into();
        let Value::List(reply) = reply else { return Err(problem) };
        let Ok([Value::Text(next), Value::List(found)]) = <[Value; 2]>::try_from(reply) else { return Err(problem) };
        scan.cursor = (next != b"0").then_some(next);
        scan.listed += found.len() as u64;
        scan.max_hidden += (scan.count + SCAN_EXCESS).saturating_sub(found.len()) as u64;
        scan.count = (scan.count * SCAN_BYTES / bytes.max(1)).clamp(1, MAX_KEYS_PER_SCAN.min(4 * scan.count));
        let mut keys = Vec::with_capacity(found.len());
        for key in found {
            match key {
                Value::Text(key) => keys.push(key),
                Value::LongText(start) => drop(self.report.lose(scan.database, &start, "its name exceeds 16 MiB")?),
                _ => return Err(problem),
            }
        }
        keys.sort_unstable();
        keys.dedup();
        Ok(Some(keys))
    }
}

/// The position in a scan of a database.
pub(super) struct Scan {
    database: usize,
    /// `None` at the end.
    cursor: Option<Vec<u8>>,
    /// The number of keys to ask for next.
    count: usize,
    /// The number of keys in the replies so far.
    pub listed: u64,
    /// An upper bound on the number of keys that the server visited but did not return, because they had expired.
    pub max_hidden: u64,
    /// The number of listed keys that were copied and are no hashes, if the caller has counted them.
    pub non_hashes: u64,
}

impl Scan {
    pub(super) fn new(database: usize) -> Scan {
        let cursor = Some(b"0".to_vec());
        Scan { database, cursor, count: FIRST_KEYS_PER_SCAN, listed: 0, max_hidden: 0, non_hashes: 0 }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tools::import::target::Target;
    use crate::tools::import::test_servers::{Scripted, assert_has, value};

    #[test]
    fn a_scan_follows_its_cursor_and_asks_for_more_keys_up_to_a_limit() {
        let server = Scripted::new("SCAN => [1 [b a b]] then [2 []] then [3 []] then [4 []] then [0 [c]]");
        let (destination, report, mut scan) = (server.destination(), Report::new(), Scan::new(2));
        let mut link = Target::to(&destination, 0, &report);
        let keys = Vec::from_iter(std::iter::from_fn(|| link.next_keys(&mut scan).expect("it is listed")));
        assert_eq!(keys.concat(), [b"a", b"b", b"c"]);
        let expected = ["0 COUNT 16", "1 COUNT 64", "2 COUNT 256", "3 COUNT 1000", "4 COUNT 1000"];
        assert_eq!(server.take("SCAN"), expected.map(|it| format!("2: SCAN {it}")));
    }

    #[test]
    fn a_pipeline_goes_on_at_the_new_leader_where_it_has_stopped() {
        let leader = Scripted::new("GET => new");
        let former = Scripted::new(&format!("GET a => old; GET b => -MOVED 0 {}", leader.address));
        let (destination, report, mut requests) = (former.destination(), Report::new(), Requests::default());
        [b"a", b"b"].iter().for_each(|key| requests.push(&[b"GET", *key]));
        let (mut link, mut replies) = (Target::to(&destination, 0, &report), Vec::new());
        let asked = link.ask(3, &requests, |index, reply, _| {
            replies.push((index, reply));
            Ok(())
        });
        assert_eq!((asked, replies), (Ok(()), vec![(0, value("old")), (1, value("new"))]));
        assert_eq!((leader.take("GET b"), link.failing_since), (vec!["3: GET b".to_owned()], None));
        leader.set("GET => cut");
        link.timeout = Duration::ZERO;
        assert_has(&format!("{:?}", link.ask_one(0, &[b"GET", b"a"])), "was unavailable for 0 s (--timeout)");
    }
}
