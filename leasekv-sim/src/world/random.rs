//! Random numbers. Each purpose has its own stream.
//!
//! All streams are derived from the run's seed. A stream must never be shared: if message losses and the workload used
//! the same generator, the workload would depend on the order in which messages arrive.

use std::time::Duration;

use md5::{Digest, Md5};
use rand::rngs::Xoshiro256PlusPlus;
use rand::{RngExt, SeedableRng};

/// The generator for all streams: small, fast, and with the same results on every machine.
pub type StreamRng = Xoshiro256PlusPlus;

/// An independent stream of random numbers. Each kind of random decision has its own stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stream {
    /// The random stream for generating one client request. Holds the request's sequence number.
    Workload(u32),
    /// The random stream for the message IDs (MIDs) of client requests.
    Mids,
    /// The random stream for choosing which replica a client contacts when it knows no leader.
    Targets,
    /// The random stream for message loss between replicas.
    Drops,
    /// The random stream for choosing which replicas a fault hits. Holds the fault's index in the config's event list.
    Fault(usize),
    /// The random stream for replica timing in virtual time. In-process replicas get their initial clock values and
    /// their seeds from it. Python replicas get their simulated execution times from it.
    Clocks,
    /// The random stream for each datagram's simulated loopback latency (a few dozen microseconds).
    LoopbackLatency,
    /// The random stream for the message delays that the config's `latency` setting adds.
    Latency,
    /// The random stream for reordering: which messages are held back, and for how long.
    Reorder,
    /// The random stream for duplication: which messages are copied, and how long each copy is delayed.
    Duplicates,
    /// The random stream for message loss between clients and replicas.
    ClientDrops,
    /// The random stream for clock drift: how fast each replica's simulated clock runs.
    ClockRates,
    /// The random stream for timer jitter: in virtual time, the simulator wakes a little late, as on a real machine.
    TimerJitter,
    /// The random stream for simulated disks: how long each sync takes, and which data survives a crash.
    Disks,
}

impl Stream {
    /// Creates the generator of this stream for a run's seed.
    pub fn rng(self, seed: u64) -> StreamRng {
        let (purpose, index) = match self {
            Stream::Workload(request) => (1, u64::from(request)),
            Stream::Mids => (2, 0),
            Stream::Targets => (3, 0),
            Stream::Drops => (4, 0),
            Stream::Fault(event) => (5, event as u64),
            Stream::Clocks => (6, 0),
            Stream::LoopbackLatency => (7, 0),
            Stream::Latency => (8, 0),
            Stream::Reorder => (9, 0),
            Stream::Duplicates => (10, 0),
            Stream::ClientDrops => (11, 0),
            Stream::ClockRates => (12, 0),
            Stream::TimerJitter => (13, 0),
            Stream::Disks => (14, 0),
        };
        StreamRng::seed_from_u64(scramble(scramble(scramble(seed) ^ purpose) ^ index))
    }
}

/// SplitMix64's finalizer. It turns neighbouring seeds into unrelated streams.
fn scramble(number: u64) -> u64 {
    let mut z = number.wrapping_add(0x9E37_79B9_7F4A_7C15);
    z = (z ^ (z >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
    z = (z ^ (z >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
    z ^ (z >> 31)
}

/// Returns a random duration with this mean, from the exponential distribution.
pub fn exponential(mean: Duration, rng: &mut StreamRng) -> Duration {
    // Subtract from 1 to exclude 0, whose logarithm is infinite.
    let share = 1.0 - rng.random::<f64>();
    mean.mul_f64(-share.ln())
}

/// Returns random letters and digits.
pub(crate) fn alphanumeric<const LENGTH: usize>(rng: &mut StreamRng) -> [u8; LENGTH] {
    const ALPHABET: &[u8; 62] = b"0123456789abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ";
    std::array::from_fn(|_| ALPHABET[rng.random_range(0..ALPHABET.len() as u32) as usize])
}

/// Returns the MD5 hash of `text` as 32 lower-case hexadecimal digits.
pub fn md5hex(text: &str) -> String {
    format!("{:032x}", u128::from_be_bytes(Md5::digest(text.as_bytes()).into()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn md5hex_is_lower_case_hexadecimal() {
        assert_eq!(md5hex("hello world"), "5eb63bbbe01eeed093cb22bb8f5acdc3");
    }

    #[test]
    fn streams_repeat_for_a_seed_and_differ_from_each_other() {
        let draw = |stream: Stream, seed| -> u64 { stream.rng(seed).random() };
        assert_eq!(draw(Stream::Mids, 7), draw(Stream::Mids, 7));
        assert_ne!(draw(Stream::Mids, 7), draw(Stream::Mids, 8));
        assert_ne!(draw(Stream::Mids, 7), draw(Stream::Drops, 7));
        assert_ne!(draw(Stream::Fault(0), 7), draw(Stream::Fault(1), 7));
    }
}
