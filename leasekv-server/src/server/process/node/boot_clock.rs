//! The file `boot-clock`, by which TTLs follow the boot clock across a restart of the process.
//!
//! A leader advances the log time, which expires keys, with the machine's boot clock. A restarted member does not know
//! how old its last entry is. By the wall clock alone, a step forward during the restart would end TTLs early.
//!
//! So each new leader saves one pair of readings of the two clocks, with its term, the cluster's ID and the ID of the
//! machine's boot. If the next process runs in the same boot, it computes the log time that this leader would have now:
//!
//! ```text
//! log time = saved log time + (boot clock − saved boot clock)
//! ```
//!
//! The member uses that unless its log is of another cluster, or has an entry of a later term, whose leader has
//! counted with another clock.
//!
//! The file is not synced, because it is useless after a reboot. Without a valid file, the wall clock counts, so errors
//! are ignored.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::time::Duration;

use rustix::fs::OFlags;

use crate::member::{LeaderTime, Member};
use crate::server::process::clock::Clock;
use crate::server::process::system::time_since_boot;
use leasekv::consensus::{Term, Time};
use leasekv::disk::real::{for_writing, read_part};

const NAME: &str = "boot-clock";
/// The file has this length, so that it can be overwritten in place on a full disk.
const FILE_BYTES: usize = 160;

#[derive(Debug)]
pub(super) struct BootClock {
    path: PathBuf,
    /// Identifies the boot clock: two processes with the same value read the same clock.
    boot: String,
    /// The last [`Member::leader_time`] that was saved.
    saved: Option<LeaderTime>,
}

impl BootClock {
    /// Passes the time in the file of the directory `data` to a member that has just started. Returns `None` if the
    /// system does not identify its boots.
    pub(super) fn restore(data: &Path, member: &mut Member, clock: Clock) -> Option<BootClock> {
        let id = fs::read_to_string("/proc/sys/kernel/random/boot_id").ok()?;
        // A container may have a time namespace, which shifts the boot clock.
        let offsets = fs::read("/proc/self/timens_offsets").unwrap_or_default();
        let (path, boot) = (data.join(NAME), format!("{}/{:08x}", id.trim(), crc32c::crc32c(&offsets)));
        let line = read_part(&path, 0, FILE_BYTES).unwrap_or_default();
        // Here and in `save`, the order of the two readings makes the result too low rather than too high.
        if let Some(time) = extrapolate(&line, &boot, time_since_boot(), clock.now()) {
            member.resume_leader_time(time);
        }
        Some(BootClock { path, boot, saved: None })
    }

    /// Saves the member's time if it has become the leader. Call this before its first entry is stored.
    pub(super) fn save(&mut self, member: &Member, clock: Clock) {
        let Some(time) = member.leader_time().filter(|time| Some(*time) != self.saved) else {
            return;
        };
        self.saved = Some(time);
        let age = clock.now().since(time.at);
        let line = line(&self.boot, time, time_since_boot().saturating_sub(age));
        let _ = self.open().and_then(|file| file.write_all_at(line.as_bytes(), 0));
    }

    /// Opens or creates the file. One that another user has left, such as root, is replaced.
    fn open(&self) -> io::Result<File> {
        let mut options = for_writing();
        options.create(true).custom_flags((OFlags::NOFOLLOW | OFlags::NONBLOCK).bits().cast_signed());
        match options.open(&self.path) {
            Err(error) if error.kind() == ErrorKind::PermissionDenied => {
                fs::remove_file(&self.path).and_then(|()| options.open(&self.path))
            }
            opened => opened,
        }
    }
}

/// The file's contents, if `time` was taken when the boot clock showed `since_boot`.
fn line(boot: &str, time: LeaderTime, since_boot: Duration) -> String {
    let fields = format!("{boot} {} {} {} {}", time.cluster_id, time.term.0, time.ms, since_boot.as_nanos());
    format!("{fields:width$}\n", width = FILE_BYTES - 1)
}

/// Advances the time in `line` to the moment at which the boot clock shows `since_boot`, and the process' clock `now`.
/// Returns `None` if the line is invalid, or of another boot.
fn extrapolate(line: &[u8], boot: &str, since_boot: Duration, now: Time) -> Option<LeaderTime> {
    let fields = str::from_utf8(line).ok()?.strip_suffix('\n')?.strip_prefix(boot)?.split_whitespace();
    let numbers: Vec<u64> = fields.map(|field| field.parse().ok()).collect::<Option<_>>()?;
    let [cluster_id, term, ms, at_ns] = numbers[..] else {
        return None;
    };
    let passed = since_boot.checked_sub(Duration::from_nanos(at_ns))?;
    let ms = ms.checked_add(passed.as_millis().try_into().ok()?)?;
    Some(LeaderTime { cluster_id, term: Term(term), ms, at: now })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_whole_line_of_this_boot_gives_a_time() {
        let time = LeaderTime { cluster_id: u64::MAX, term: Term(7), ms: 50_000, at: Time::ZERO };
        let saved = line("boot/1", time, Duration::from_secs(10));
        let read =
            |line: &str, boot, seconds| extrapolate(line.as_bytes(), boot, Duration::from_secs(seconds), time.at);
        assert_eq!((saved.len(), read(&saved, "boot/1", 12)), (FILE_BYTES, Some(LeaderTime { ms: 52_000, ..time })));
        assert_eq!([read(&saved, "boot/2", 12), read(&saved, "boot/1", 9)], [None; 2]);
        for line in ["", &saved[..20], "boot/1 3 7 50000\n", "boot/1 3 7 x 1\n", "boot/1 3 7 18446744073709551615 1\n"]
        {
            assert_eq!(read(line, "boot/1", 12), None, "{line}");
        }
    }
}
