//! Checks that the [clients' budget](crate::server::session::client_budget) knows all memory that clients make a server hold.
//!
//! A buffer that nobody counts is harmless in a test with ten clients, and kills a member with ten thousand. So these runs
//! compare the counts with the allocator's figure. One server serves a pool of connections, with or without TLS, which a seed
//! takes through random [`loads`]. After each phase of a turn, and at its peak:
//!
//! ```text
//! live bytes - keys - log <= counted bytes + a constant for each connection + what the server keeps for all of them
//! ```
//!
//! What passes through the member counts three times, because the budget leaves room for two copies. The peak may also have one
//! request's working memory, one buffer that is being moved, and the replies that the phase has sent, which counted until then.
//! While clients track keys, that working memory may last from `Step` until `Output` has sent the invalidations.
//! In the end, an idle connection must count nothing, and closing it must free no more than the constant.
//!
//! | file | contents |
//! | --- | --- |
//! | this one | the runs, and the bounds |
//! | `measured` | the server, and the allocator's figures for it |
//! | `pool` | the clients |
//! | `loads` | what they send |

mod loads;
mod measured;
mod pool;

use std::ops::Range;
use std::thread;
use std::time::Duration;

use rand::rngs::Xoshiro256PlusPlus;
use rand::{RngExt, SeedableRng};

use super::system::{self, System};
use super::{SECOND, pick, seeds_from_env};
use crate::redis::keyspace::COPIES_OF_A_WRITE;
use crate::server::event_loop::Phase;
use loads::Load;
use measured::{Figures, Measured};
use pool::{Certificate, Pool};

const KIB: usize = 1 << 10;
/// What a connection may take beyond its count, without and with TLS.
const CONNECTION_BYTES: usize = 3 * KIB;
const TLS_CONNECTION_BYTES: usize = 12 * KIB;
/// rustls reports only the unsent rest of a record, but keeps all of it.
const SENT_RECORD_BYTES: usize = 16 * KIB;
/// What the server may keep for all connections together, such as statistics.
const SERVER_BYTES: usize = 256 * KIB;
/// The member's queues keep their capacity. `max_held_requests` bounds the number of the requests in them.
const QUEUE_BYTES_PER_REQUEST: usize = 512;
/// So do its buffers for the replies of a turn, up to this size.
const REPLY_BUFFER_BYTES: usize = 3 << 20;
/// The keyspace keeps a client's watches until the log has removed them. It limits their number.
const WATCHED_BYTES_PER_BYTE: usize = 2;
/// Writes are gathered into one log entry at a time, up to this size. Its buffer grows by doubling.
const ENTRY_BYTES: usize = 1 << 20;

struct Run {
    server: Measured,
    pool: Pool,
    connection_bytes: usize,
    /// The largest working memory of a request that has been sent.
    working_bytes: usize,
    /// The most requests, replies and watches that the member has had at once.
    most_requests: usize,
    most_reply_bytes: usize,
    most_watch_bytes: usize,
    /// The most that the budget has counted for the connections.
    most_client_bytes: usize,
}

impl Run {
    fn start(has_tls: bool, budgets_mib: &[usize], clients: Range<usize>, rng: &mut Xoshiro256PlusPlus) -> Run {
        let mut system = System::new(rng.random(), Duration::from_micros(10));
        system.network.buffer_bytes = pick(&[10 * KIB, 70 * KIB, 140 * KIB], rng);
        (system.network.traces_bytes, system.hides_allocations) = (false, true);
        system::with(|present| *present = system);
        let certificate = has_tls.then(Certificate::new);
        Run {
            server: Measured::start(certificate.as_ref().map(Certificate::for_server), pick(budgets_mib, rng) << 20),
            pool: Pool::connect(rng.random_range(clients), certificate.as_ref(), rng),
            connection_bytes: if has_tls { TLS_CONNECTION_BYTES } else { CONNECTION_BYTES },
            working_bytes: 0,
            most_requests: 0,
            most_reply_bytes: 0,
            most_watch_bytes: 0,
            most_client_bytes: 0,
        }
    }

    /// Takes turns for `time`, and checks each phase.
    fn play_for(&mut self, time: Duration) -> Result<(), String> {
        let end = system::with_network(|network| network.now) + time;
        while system::with_network(|network| network.now) < end {
            self.pool.exchange();
            for figures in self.server.take_turn() {
                self.check(figures)?;
            }
        }
        Ok(())
    }

    fn check(&mut self, figures: Figures) -> Result<(), String> {
        let Figures { phase, before, after, peak_bytes, peak_client_bytes, sent_bytes } = figures;
        self.most_requests = self.most_requests.max(after.requests);
        self.most_reply_bytes = self.most_reply_bytes.max(after.reply_bytes);
        self.most_watch_bytes = self.most_watch_bytes.max(after.watch_bytes);
        self.most_client_bytes = self.most_client_bytes.max(peak_client_bytes);
        let constant = before.connections.max(after.connections) * self.connection_bytes
            + before.stalled_with_tls.max(after.stalled_with_tls) * SENT_RECORD_BYTES
            + SERVER_BYTES
            + self.most_watch_bytes * WATCHED_BYTES_PER_BYTE
            + self.most_requests * QUEUE_BYTES_PER_REQUEST
            + REPLY_BUFFER_BYTES.min(2 * self.most_reply_bytes);
        // The member frees its replies only when all have been copied to the connections.
        let freed_bytes = before.reply_bytes.saturating_sub(after.reply_bytes);
        let known =
            before.known_bytes().max(after.known_bytes() - after.client_bytes + peak_client_bytes + freed_bytes);
        // The log need not grow by a new entry, because it may drop an old one in the same phase.
        let logged_bytes = before.member_bytes.saturating_sub(after.member_bytes).min(after.log_bytes);
        let entry_bytes = after.log_bytes.saturating_sub(before.log_bytes).max(logged_bytes).min(ENTRY_BYTES);
        let moved_bytes = before.largest_bytes.max(after.largest_bytes).max(2 * entry_bytes);
        let passing = self.working_bytes + moved_bytes + 2 * sent_bytes;
        // The keys that a write invalidates are part of its working memory until `Output` has sent them.
        let lasting = if phase == Phase::Step && after.has_trackers { self.working_bytes } else { 0 };
        for (what, bytes, allowed) in [
            ("after a phase", after.live_bytes, after.known_bytes() + constant + lasting),
            ("at the peak of a phase", peak_bytes, known + constant + passing),
        ] {
            if bytes > allowed {
                return Err(format!("{what}, the server has {bytes} bytes, but may have {allowed}: {figures:?}"));
            }
        }
        Ok(())
    }

    fn play(&mut self, load: Load, rng: &mut Xoshiro256PlusPlus) -> Result<(), String> {
        let reads = rng.random_bool(0.6);
        let (for_pool, for_writer) = load.requests(rng);
        self.working_bytes = self.working_bytes.max(for_pool.working_bytes).max(for_writer.working_bytes);
        self.pool.send_from_some(&for_pool.bytes, reads, rng);
        self.play_for(SECOND / 10)?;
        self.pool.send_from_writer(&for_writer.bytes);
        self.play_for(SECOND / 10)?;
        self.play_for(pick(&[Duration::ZERO, SECOND / 2, 7 * SECOND], rng))
    }

    fn check_idle(&mut self) -> Result<(), String> {
        // A client with too many unread replies would get an error for `RESET`.
        self.pool.end_stalls();
        self.play_for(15 * SECOND)?;
        self.pool.reset_all();
        self.play_for(5 * SECOND)?;
        let idle = self.server.state();
        self.pool.close_all();
        self.play_for(SECOND)?;
        let freed = idle.live_bytes.saturating_sub(self.server.state().live_bytes);
        match idle.client_bytes == 0 && freed <= idle.connections * self.connection_bytes {
            true => Ok(()),
            false => Err(format!("closing the idle connections has freed {freed} bytes: {idle:?}")),
        }
    }
}

/// Plays `loads` one after the other, with a random pool and random limits.
fn play(seed: u64, has_tls: bool, loads: &[Load]) -> Result<(), String> {
    let mut rng = Xoshiro256PlusPlus::seed_from_u64(seed);
    let mut run = Run::start(has_tls, &[1, 8, 100], 30..50, &mut rng);
    let budget_bytes = run.server.budget_bytes();
    let context = |what| format!("seed {seed}, TLS {has_tls}, budget {budget_bytes}, {loads:?}: {what}");
    for load in [Load::Keys].iter().chain(loads) {
        run.play(*load, &mut rng).map_err(|what| context(format!("in {load:?}, {what}")))?;
    }
    run.check_idle().map_err(context)
}

/// Each run has a thread of its own, because the simulated system and Lua's state belong to the thread.
fn assert_counted(runs: impl Iterator<Item = (u64, bool, Vec<Load>)>) {
    let in_thread = |(seed, has_tls, loads): (_, _, Vec<_>)| thread::spawn(move || play(seed, has_tls, &loads)).join();
    let broken = Vec::from_iter(runs.filter_map(|run| in_thread(run).expect("no panic").err()));
    assert!(broken.is_empty(), "{}", broken.join("\n"));
}

fn random_runs(seeds: Range<u64>) -> impl Iterator<Item = (u64, bool, Vec<Load>)> {
    seeds.map(|seed| {
        let mut rng = Xoshiro256PlusPlus::seed_from_u64(!seed);
        (seed, rng.random(), (0..rng.random_range(1..5)).map(|_| pick(&Load::ALL, &mut rng)).collect())
    })
}

#[test]
fn the_counts_equal_the_allocators_under_each_load() {
    let runs = Load::ALL.into_iter().flat_map(|load| [(false, load), (true, load)]);
    assert_counted((0..).zip(runs).map(|(seed, (has_tls, load))| (seed, has_tls, vec![load])));
}

#[test]
fn the_counts_equal_the_allocators_under_mixed_loads() {
    // In the last one, the member keeps the arguments of tracking clients' transactions beside the log.
    assert_counted(random_runs(0..10).chain(random_runs(640_974..640_975)));
}

#[test]
#[ignore = "slow: .ci/long simulation"]
fn the_counts_equal_the_allocators_in_thousands_of_seeds() {
    assert_counted(random_runs(seeds_from_env().unwrap_or(0..1_000)));
}

#[test]
fn slow_readers_of_pipelines_exceed_the_budget_by_about_a_half() -> Result<(), String> {
    let mut rng = Xoshiro256PlusPlus::seed_from_u64(0);
    let mut run = Run::start(false, &[8], 30..50, &mut rng);
    run.play(Load::Keys, &mut rng)?;
    // The first two take the whole budget. An equal share for each of the others would double it.
    for (clients, count) in [(1..3, 3_000), (3..31, 300)] {
        run.pool.send_and_stall(clients, &b"GET medium\r\n".repeat(count));
        run.play_for(SECOND / 10)?;
    }
    let bytes = run.server.state().output_bytes;
    // Admission relies on estimates of the replies, so they pass the ceiling of 12 MiB a little.
    assert!((8 << 20..13 << 20).contains(&bytes), "the unsent replies take {bytes} bytes");
    Ok(())
}

fn with_long_argument([command, name]: [&str; 2], bytes: usize) -> Vec<u8> {
    let words = [command, name, &"x".repeat(bytes)].map(|word| format!("${}\r\n{word}\r\n", word.len()));
    format!("*3\r\n{}", words.concat()).into_bytes()
}

#[test]
fn stalled_uploads_leave_room_for_a_shorter_request() -> Result<(), String> {
    let mut rng = Xoshiro256PlusPlus::seed_from_u64(0);
    let mut run = Run::start(false, &[8], 100..101, &mut rng);
    let upload = with_long_argument(["SET", "key"], 3_000_000);
    // The first three take the whole budget, and the right to finish.
    for (clients, sent_bytes) in [(1..4, 3_000_000), (4..100, 100_000)] {
        run.pool.send_and_stall(clients, &upload[..sent_bytes]);
        run.play_for(SECOND / 10)?;
    }
    let key_bytes = run.server.state().key_bytes;
    run.pool.send_from_writer(&with_long_argument(["SET", "key"], 100_000));
    run.play_for(SECOND / 10)?;
    assert!(run.server.state().key_bytes >= key_bytes + 100_000, "the short request waits");
    Ok(())
}

#[test]
fn a_broadcast_is_not_encrypted_far_ahead_for_many_stalled_subscribers() -> Result<(), String> {
    let mut rng = Xoshiro256PlusPlus::seed_from_u64(0);
    let mut run = Run::start(true, &[8], 400..401, &mut rng);
    run.play_for(SECOND / 10)?;
    run.pool.send_and_stall(1..401, b"SUBSCRIBE news\r\n");
    run.play_for(SECOND / 10)?;
    run.working_bytes = COPIES_OF_A_WRITE * 1_000_000;
    run.pool.send_from_writer(&with_long_argument(["PUBLISH", "news"], 1_000_000));
    run.play_for(SECOND / 10)?;
    assert_eq!(run.server.state().stalled_with_tls, 400);
    // Spare buffers may take 8 MiB, and 4 KiB more for each client. rustls alone would keep up to 64 KiB for each, or 25 MiB.
    assert!(run.most_client_bytes < 12 << 20, "the connections have taken {} bytes", run.most_client_bytes);
    Ok(())
}
