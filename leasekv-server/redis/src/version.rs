//! The versions of the log's contents, and what each of them can do.
//!
//! | version | adds |
//! | --- | --- |
//! | 1 | strings, the first commands for lists, and `ONCE` |
//! | 2 | a clock of the log's own; transactions and scripts, which every member runs |
//! | 3 | changes of members; all collections, and channels |
//! | 4 | corrections of scripts |
//! | 5 | trials, forwarding, checkpoints, the cluster's ID, databases in a cluster, and corrections of commands |
//! | 6 | Redis 7.4: TTLs of hash fields, functions, consumers that empty polls create, and a few options |
//! | 7 | expired keys go before expired fields, and `WATCH` removes those of its keys |
//! | 8 | nothing in the log; every leader checks the rights that come with a script |
//! | 9 | commands of Redis 8.2 to 8.8; `ONCE` keeps its tokens for five minutes, and notices their reuse; short transactions are logged as they are |
//! | 10 | a retry of `ONCE` must have the same arguments; scores have the text of Redis 7.4 |
//!
//! Every log begins at version 1, and the first leader switches it before any request. A cluster switches to a later
//! version by a log entry, and never goes back. Each entry keeps the meaning that it had
//! in its version, mistakes included, because a script may have stored what it saw. The table of commands has the first
//! version of each command. The legacy interpreter of scripts is not edited, so it compares the numbers itself.

use std::fmt;

/// A version of the log's contents. It may be later than this program knows, for example that of a peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct LogVersion(u32);

impl LogVersion {
    pub(crate) const FIRST: LogVersion = LogVersion(1);
    const OWN_CLOCK: LogVersion = LogVersion(2);
    pub(crate) const TYPES: LogVersion = LogVersion(3);
    pub const SCRIPT_FIXES: LogVersion = LogVersion(4);
    pub const OUTCOMES: LogVersion = LogVersion(5);
    pub const REDIS_7_4: LogVersion = LogVersion(6);
    pub(crate) const KEYS_BEFORE_FIELDS: LogVersion = LogVersion(7);
    pub(crate) const REDIS_8: LogVersion = LogVersion(9);
    const WHOLE_FINGERPRINTS: LogVersion = LogVersion(10);
    const SHORT_SCORES: LogVersion = LogVersion(10);
    /// The oldest version in which requests are served. It has all commands. Entries of earlier versions are only replayed.
    pub const OLDEST_SERVED: LogVersion = LogVersion(9);
    pub const LATEST: LogVersion = LogVersion(10);

    pub const fn new(number: u32) -> LogVersion {
        LogVersion(number)
    }

    /// The number that is stored, sent and shown.
    pub const fn number(self) -> u32 {
        self.0
    }

    /// Whether this program can read the version.
    pub fn is_known(self) -> bool {
        self <= Self::LATEST
    }

    /// The format that a data directory needs for a log of this version.
    pub const fn disk_format(self) -> u32 {
        self.0 + 1
    }

    /// The version of Redis that is reported to clients and scripts, as a text and as Lua's `REDIS_VERSION_NUM`.
    pub(crate) const fn redis_version(self) -> (&'static str, i64) {
        match self.0 >= Self::REDIS_7_4.0 {
            true => ("7.4.0", 0x07_0400),
            false => ("7.0.15", 0x07_000F),
        }
    }

    /// Whether keys expire by a clock of the log's own, and not by the leader's wall clock. Entries and snapshots then
    /// also state their version and the Unix time.
    pub fn has_own_clock(self) -> bool {
        self >= Self::OWN_CLOCK
    }

    /// Whether there are hashes, sets, sorted sets, streams and channels.
    pub(crate) fn has_types(self) -> bool {
        self >= Self::TYPES
    }

    /// Whether a list may be larger than one value, and a snapshot splits a collection into several records.
    pub(crate) fn has_large_collections(self) -> bool {
        self >= Self::TYPES
    }

    /// Whether scripts handle null arrays, doubles and carriage returns as Redis does.
    pub(crate) fn has_script_fixes(self) -> bool {
        self >= Self::SCRIPT_FIXES
    }

    /// Whether the leader runs scripts, transactions and expensive commands first, and logs only their writes.
    pub(crate) fn has_trials(self) -> bool {
        self >= Self::OUTCOMES
    }

    /// Whether the log and snapshots can hold a random ID of the cluster.
    pub(crate) fn has_cluster_id(self) -> bool {
        self >= Self::OUTCOMES
    }

    /// Whether an entry removes a limited number of expired keys from all databases together, and not from each.
    pub(crate) fn has_shared_expiry_limit(self) -> bool {
        self >= Self::OUTCOMES
    }

    /// Whether the cleanup removes expired keys before expired fields, and not all in the order of their times.
    pub(crate) fn has_keys_before_fields(self) -> bool {
        self >= Self::KEYS_BEFORE_FIELDS
    }

    /// Whether `WATCH` removes the overdue fields of its keys, so that their late removal aborts no transaction.
    pub(crate) fn has_cleaning_watches(self) -> bool {
        self >= Self::KEYS_BEFORE_FIELDS
    }

    /// Whether `ONCE` remembers each token for five minutes, together with a hash of its command and keys.
    pub(crate) fn has_lasting_tokens(self) -> bool {
        self >= Self::REDIS_8
    }

    /// Whether that hash covers all arguments, and not only the keys.
    pub(crate) fn has_whole_fingerprints(self) -> bool {
        self >= Self::WHOLE_FINGERPRINTS
    }

    /// Whether a score is written as `19.99`, and not with 17 digits. `ONCE` stores such replies, and so may a script.
    pub(crate) fn has_short_scores(self) -> bool {
        self >= Self::SHORT_SCORES
    }

    /// Whether `EXPIRETIME` and `PEXPIRETIME` stop at the largest number instead of overflowing.
    pub(crate) fn has_capped_expiry_times(self) -> bool {
        self >= Self::OUTCOMES
    }

    /// Whether a scan returns a collection at once if Redis would encode it compactly, and not if it has few members.
    pub(crate) fn has_scans_by_encoding(self) -> bool {
        self >= Self::OUTCOMES
    }

    /// Whether `XREADGROUP`, `XCLAIM` and `XAUTOCLAIM` create their consumer and reset its idle time even if they find
    /// nothing.
    pub(crate) fn has_polling_consumers(self) -> bool {
        self >= Self::REDIS_7_4
    }

    /// Whether there are `ZRANK … WITHSCORE`, `HSCAN … NOVALUES` and `XREAD … +`, and scripts may call blocking commands.
    pub(crate) fn has_options_of_7_4(self) -> bool {
        self >= Self::REDIS_7_4
    }

    /// Whether older commands have the options of Redis 8.2 to 8.8, such as `SET … IFNE` and `XTRIM … ACKED`. Earlier
    /// releases refuse them, but log the request all the same.
    pub(crate) fn has_options_of_8(self) -> bool {
        self >= Self::REDIS_8
    }

    /// Whether consumer groups leave out of their lag the entries that were trimmed before they were read.
    pub(crate) fn has_exact_lags(self) -> bool {
        self >= Self::OUTCOMES
    }
}

impl fmt::Display for LogVersion {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(to)
    }
}
