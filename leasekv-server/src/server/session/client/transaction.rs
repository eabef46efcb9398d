//! The commands that a client has queued since `MULTI`.
//!
//! The commands are kept *packed*, which is the compact encoding of requests in the Raft log. `EXEC` submits them to
//! the keyspace as one request. A *server command* is one that the keyspace cannot run, so that the server must answer
//! it, such as `INFO`.

use std::mem::take;

use crate::redis::buffer;
use crate::redis::database::with_prefix;
use crate::redis::keyspace::{MAX_VALUE_BYTES, padding_bytes};
use crate::redis::op::Op;
use crate::redis::packed::unpack_next;
use crate::redis::transaction::{
    EXEC_READS, EXEC_WRITES, MAX_SHORT_BYTES, MAX_SHORT_COMMANDS, SHORT_EXEC, fits_short_transaction,
};
use crate::redis::{Args, Error, Keyspace, Kind, Spec, look_up, pack};

/// The maximum total size of a transaction's commands, in bytes. A transaction must fit into one Raft message, so it
/// has the same limit as a single value.
const MAX_BYTES: usize = MAX_VALUE_BYTES;

/// The reply to `EXEC` after a command could not be queued. The text must match Redis exactly, because some clients
/// check it.
pub(crate) const ABORTED: Error = Error::constant("EXECABORT Transaction discarded because of previous errors.");

/// The commands that a client has sent since `MULTI`.
#[derive(Debug, Default)]
pub(crate) struct Transaction {
    /// The queued commands, encoded one after another. Commands for a database other than 0 have a prefix that names
    /// it.
    packed: Vec<u8>,
    count: usize,
    /// The database that will be selected once the queued commands have run.
    database: usize,
    /// Whether the transaction must go through the Raft log. True if it contains a write or a `SELECT`, or changes the
    /// known scripts.
    ///
    /// After a `SELECT`, a transaction may read from several databases. A read that bypasses the log is checked for
    /// expired keys in only one database, so it could return an expired key from another.
    needs_entry: bool,
    /// Whether the commands are too many for a short transaction, or one does not [fit](fits_short_transaction).
    needs_trial: bool,
    /// The [padding](padding_bytes) of the commands, until the transaction needs a trial.
    padding_bytes: usize,
    /// Whether any command could not be queued. `EXEC` then runs nothing.
    is_aborted: bool,
    /// Whether the transaction contains a [server command](is_server_command).
    has_server_command: bool,
    /// Whether the user's permissions have changed since `MULTI`. If so, `EXEC` checks the queued commands again.
    pub(crate) has_new_rights: bool,
    /// The positions, counted from 1, of the queued commands that were rewritten from `EVALSHA` to `EVAL`. Permissions
    /// must be checked against the command that the client sent.
    pub(crate) rewritten_positions: Vec<usize>,
}

/// Whether this is a command about the server or the connection, such as `INFO`, that the keyspace cannot run as part
/// of a transaction. `EXEC` runs such commands at this server before it submits the transaction.
fn is_server_command(spec: &Spec) -> bool {
    use Op::{Echo, Ping, ScriptExists, ScriptFlush, ScriptLoad, Select, Unwatch};
    spec.kind == Kind::Connection
        && !matches!(spec.op, Ping | Echo | Select | Unwatch | ScriptExists | ScriptFlush | ScriptLoad)
}

impl Transaction {
    pub(crate) fn new(database: usize) -> Transaction {
        // Most transactions are short, and fit without growing the buffer.
        Transaction { database, packed: Vec::with_capacity(128), ..Transaction::default() }
    }

    /// The length of the queued commands, in bytes.
    pub(crate) fn bytes(&self) -> usize {
        self.packed.len()
    }

    pub(super) fn spare_bytes(&self) -> usize {
        buffer::spare_bytes(&self.packed)
    }

    pub(crate) fn count(&self) -> usize {
        self.count
    }

    /// Whether `EXEC` will submit only a read, if the client has no watches.
    pub(crate) fn only_reads(&self) -> bool {
        !self.needs_entry && !self.has_server_command
    }

    /// The number of the database that is selected after `EXEC`.
    pub(crate) fn database(&self) -> usize {
        self.database
    }

    /// Combines the queued commands and the client's watched keys into one request. The request will do nothing if a
    /// watched key has changed.
    ///
    /// # Errors
    ///
    /// If a command could not be queued.
    pub(crate) fn request<'a>(&'a self, watches: &'a [u8]) -> Result<(&'static Spec, Args<'a>), Error> {
        if self.is_aborted {
            return Err(ABORTED);
        }
        let mut args = Args::from([&b"exec"[..], &self.packed]);
        if !watches.is_empty() {
            args.push(watches);
        }
        let spec = match self.needs_entry || !watches.is_empty() {
            true => &EXEC_WRITES,
            false => &EXEC_READS,
        };
        Ok((spec, args))
    }

    /// The request for a [short transaction](crate::redis::transaction), if this is one that writes, and the limits
    /// of `keyspace` allow it. The client must have no watches.
    pub(crate) fn short_request(&self, keyspace: &Keyspace) -> Option<(&'static Spec, Args<'_>)> {
        let is_short = !(self.needs_trial || self.is_aborted)
            && self.needs_entry
            && self.packed.len() + self.padding_bytes <= MAX_SHORT_BYTES.min(keyspace.limits().outcome_bytes);
        is_short.then(|| (&SHORT_EXEC, Args::from([SHORT_EXEC.name.as_bytes(), &self.packed])))
    }

    /// Replaces each [server command](is_server_command). `replace` appends the packed replacement to the buffer, and
    /// returns whether the replacement is a write.
    pub(crate) fn replace_server_commands(&mut self, mut replace: impl FnMut(&Spec, &[&[u8]], &mut Vec<u8>) -> bool) {
        if self.has_server_command {
            self.replace_commands(|args, packed| {
                look_up(args).ok().filter(|spec| is_server_command(spec)).map(|spec| replace(spec, args, packed))
            });
        }
    }

    /// Calls `replace` for each queued command. To replace the command, `replace` appends a packed command to the
    /// buffer, and returns whether the new command is a write. To keep the command, it returns `None`. The transaction
    /// is aborted if it grows beyond [`MAX_BYTES`].
    pub(crate) fn replace_commands(&mut self, mut replace: impl FnMut(&[&[u8]], &mut Vec<u8>) -> Option<bool>) {
        let queued = take(&mut self.packed);
        self.needs_trial = true;
        let mut rest = &queued[..];
        while let Some((args, after)) = unpack_next(rest) {
            rest = after;
            match replace(&args, &mut self.packed) {
                Some(is_write) => self.needs_entry |= is_write,
                None => pack(&args, &mut self.packed),
            }
            if self.packed.len() > MAX_BYTES {
                return self.abort();
            }
        }
    }

    /// Discards the queued commands, and makes `EXEC` fail.
    pub(crate) fn abort(&mut self) {
        self.is_aborted = true;
        self.packed = Vec::new();
    }

    /// Records that the last queued command was rewritten from `EVALSHA` to `EVAL`.
    pub(crate) fn note_rewritten_to_eval(&mut self) {
        self.rewritten_positions.extend((!self.is_aborted).then_some(self.count));
    }

    /// Sets the database of the commands that follow.
    pub(crate) fn select(&mut self, database: usize) {
        self.database = database;
    }

    /// Queues a command, unless the transaction is aborted.
    pub(crate) fn add(&mut self, spec: &Spec, args: &[&[u8]]) -> Result<(), Error> {
        if self.is_aborted {
            return Ok(());
        }
        // Commands about the connection or the server use no database, so they get no prefix.
        let database = match spec.kind {
            Kind::Connection => 0,
            Kind::Read | Kind::Write => self.database,
        };
        match database {
            0 => pack(args, &mut self.packed),
            _ => pack(&with_prefix(database, args), &mut self.packed),
        }
        self.count += 1;
        self.needs_trial = self.needs_trial || self.count > MAX_SHORT_COMMANDS || !fits_short_transaction(spec, args);
        if !self.needs_trial {
            self.padding_bytes += padding_bytes(spec, args);
        }
        self.has_server_command |= is_server_command(spec);
        self.needs_entry |=
            spec.kind == Kind::Write || matches!(spec.op, Op::Select | Op::ScriptFlush | Op::ScriptLoad);
        match self.packed.len() > MAX_BYTES {
            true => {
                Err(Error::new(format!("ERR a transaction can have up to {MAX_BYTES} bytes (no option raises that)")))
            }
            false => Ok(()),
        }
    }
}

/// Builds the `EXECABORT` reply, with `error` as the reason.
pub(crate) fn discarded(error: &Error) -> Error {
    let reason = error.text();
    let reason = reason.strip_prefix(b"ERR ").unwrap_or(reason);
    Error::new([b"EXECABORT Transaction discarded because of: ", reason].concat())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn repeated(line: &str, count: usize) -> Transaction {
        let (mut transaction, args) = (Transaction::new(0), Vec::from_iter(line.split(' ').map(str::as_bytes)));
        for _ in 0..count {
            transaction.add(look_up(&args).expect("a command"), &args).expect("it has room");
        }
        transaction
    }

    #[test]
    fn a_transaction_that_may_take_long_is_not_short() {
        for (line, count, is_short) in [
            ("incr k", 64, true),
            ("incr k", 65, false),
            ("setrange k 40000 x", 1, true),
            ("setrange k 40000 x", 2, false),
            (&format!("set k {}", "v".repeat(40_000)), 2, false),
        ] {
            assert_eq!(repeated(line, count).short_request(&Keyspace::latest(1)).is_some(), is_short, "{count} {line}");
        }
    }
}
