//! Tracks the value of a backup that is being written, so that an incomplete value is never taken for a whole one. No
//! I/O.
//!
//! The [writer](super::writer) sends its requests in transactions, called *batches*. A value can become incomplete in
//! two ways:
//!
//! - The target refuses one of its requests, and runs the others. Only the replies show that.
//! - A client deletes the key between two batches, for example with `FLUSHDB`, and the next request creates it again.
//!   So a batch that continues a value first asks whether the key `EXISTS`. Again, only the reply shows the answer.
//!
//! [`Staging`](super::staging) therefore waits for the replies before it renames a value. That costs a round trip,
//! which most values can do without: if one request builds the value, and the target refuses it, there is nothing to
//! rename. `--dump` splits a collection into requests of about 64 KiB, so the writer joins those again.

/// Elements of a collection that wait for more, so that one request can add them all. Or a short string,
/// and its expiry time if that has followed.
pub(super) struct Joined {
    pub command: Vec<u8>,
    pub words: Vec<Vec<u8>>,
    /// The number of words in an element.
    pub width: usize,
    /// The size of the words in a request.
    pub bytes: usize,
}

/// The value whose requests are being added to the batches.
#[derive(Default)]
pub(super) struct OpenValue {
    pub database: usize,
    pub key: Vec<u8>,
    /// The key's position among the selected keys of the backup, from 1.
    pub number: u64,
    /// Whether the key or any of its fields has a TTL.
    pub has_ttl: bool,
    /// Whether some replies to its requests were lost with a connection.
    pub is_in_doubt: bool,
    /// Whether the backup has a checksum, so that its requests are those that `--dump` has written.
    pub is_sealed: bool,
    pub joined: Option<Joined>,
    /// The number of its requests that the target might refuse.
    parts: u64,
    /// Whether any of its requests creates the key.
    is_created: bool,
    /// Whether such a request is in a batch that was sent.
    spans_batches: bool,
    /// Whether the current batch has yet to ask whether the key still exists.
    needs_probe: bool,
}

impl OpenValue {
    pub(super) fn new(database: usize, key: &[u8], number: u64, is_sealed: bool) -> OpenValue {
        OpenValue { database, key: key.to_vec(), number, is_sealed, ..OpenValue::default() }
    }

    /// Records the value's next request. Returns whether an `EXISTS` must precede it in its batch.
    pub(super) fn add(&mut self, command: &[u8]) -> bool {
        // Even small streams and hashes with TTLs take several requests, and a round trip for each such key would be
        // slow. So these requests are trusted if `--dump` has written them.
        let is_trusted = self.is_sealed && (command.starts_with(b"X") || command == b"HPEXPIREAT");
        self.parts += u64::from(!is_trusted && !matches!(command, b"DEL" | b"PEXPIREAT"));
        let is_ttl = matches!(command, b"PEXPIREAT" | b"HPEXPIREAT");
        self.has_ttl |= is_ttl;
        let creates = !is_ttl && command != b"DEL";
        self.is_created |= creates;
        creates && std::mem::take(&mut self.needs_probe)
    }

    pub(super) fn note_batch_sent(&mut self) {
        (self.spans_batches, self.needs_probe) = (self.is_created, self.is_created);
    }

    /// Records that the last batch was applied, but that its replies are lost.
    pub(super) fn note_replies_lost(&mut self) {
        self.is_in_doubt |= self.spans_batches;
    }

    /// Whether only the replies show that the value is complete.
    pub(super) fn needs_replies(&self) -> bool {
        self.spans_batches || self.parts > 1
    }
}
