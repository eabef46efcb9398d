//! `CLIENT REPLY`: which of a client's requests get a reply.

use crate::redis::Error;

/// What applies to the client's newest request.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum ReplyMode {
    #[default]
    On,
    Off,
    /// It is `CLIENT REPLY SKIP`.
    SkipNext,
    /// It follows that.
    Skip,
}

impl ReplyMode {
    pub(crate) fn is_silent(self) -> bool {
        self != ReplyMode::On
    }

    pub(crate) fn begin_request(&mut self) {
        *self = match *self {
            ReplyMode::On | ReplyMode::Skip => ReplyMode::On,
            ReplyMode::Off => ReplyMode::Off,
            ReplyMode::SkipNext => ReplyMode::Skip,
        };
    }

    pub(crate) fn set(&mut self, word: &[u8]) -> Result<(), Error> {
        *self = match (&word.to_ascii_lowercase()[..], *self) {
            (b"on", _) => ReplyMode::On,
            (b"off", _) | (b"skip", ReplyMode::Off) => ReplyMode::Off,
            (b"skip", _) => ReplyMode::SkipNext,
            _ => return Err(Error::SYNTAX),
        };
        Ok(())
    }

    /// Runs `RESET`, whose own reply can be skipped.
    pub(crate) fn reset(&mut self) {
        if *self == ReplyMode::Off {
            *self = ReplyMode::On;
        }
    }
}

/// Whether a reply refuses a request because of this server's state. Dropping it would hide a lost write.
pub(super) fn is_refusal(reply: &[u8]) -> bool {
    let error = reply.strip_prefix(b"-EXECABORT Transaction discarded because of: ").or(reply.strip_prefix(b"-"));
    let codes = ["MOVED ", "CLUSTERDOWN ", "TRYAGAIN ", "MISCONF "];
    error.is_some_and(|error| codes.iter().any(|code| error.starts_with(code.as_bytes())))
}
