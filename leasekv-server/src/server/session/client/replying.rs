//! `CLIENT REPLY`: which of a client's requests get a reply.

use crate::redis::Error;

/// The reply mode that applies to the client's newest request.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum ReplyMode {
    #[default]
    On,
    Off,
    /// The newest request is `CLIENT REPLY SKIP`. Neither it nor the next request gets a reply.
    SkipNext,
    /// The newest request directly follows `CLIENT REPLY SKIP`, so it gets no reply.
    Skip,
}

impl ReplyMode {
    pub(crate) fn is_silent(self) -> bool {
        self != ReplyMode::On
    }

    /// Advances the mode at the start of each request.
    pub(crate) fn begin_request(&mut self) {
        *self = match *self {
            ReplyMode::On | ReplyMode::Skip => ReplyMode::On,
            ReplyMode::Off => ReplyMode::Off,
            ReplyMode::SkipNext => ReplyMode::Skip,
        };
    }

    /// Runs `CLIENT REPLY ON`, `OFF` or `SKIP`.
    pub(crate) fn set(&mut self, word: &[u8]) -> Result<(), Error> {
        *self = match (&word.to_ascii_lowercase()[..], *self) {
            (b"on", _) => ReplyMode::On,
            (b"off", _) | (b"skip", ReplyMode::Off) => ReplyMode::Off,
            (b"skip", _) => ReplyMode::SkipNext,
            _ => return Err(Error::SYNTAX),
        };
        Ok(())
    }

    /// Turns replies back on for `RESET`. A preceding `CLIENT REPLY SKIP` still suppresses the reply to `RESET` itself.
    pub(crate) fn reset(&mut self) {
        if *self == ReplyMode::Off {
            *self = ReplyMode::On;
        }
    }
}

/// Whether a reply is an error, such as a redirect, whose cause is this server's state and not the request. Such an
/// error must not be dropped silently while replies are off, because the client would not notice that its writes are
/// lost.
pub(super) fn is_refusal(reply: &[u8]) -> bool {
    let error = reply.strip_prefix(b"-EXECABORT Transaction discarded because of: ").or(reply.strip_prefix(b"-"));
    let codes = ["MOVED ", "CLUSTERDOWN ", "TRYAGAIN ", "MISCONF "];
    error.is_some_and(|error| codes.iter().any(|code| error.starts_with(code.as_bytes())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn off_lasts_until_on_or_reset_and_skip_for_one_request() {
        for (requests, answered) in [
            ("OFF ping skip ping ping on ping", "-----++"),
            ("skip ping ping", "--+"),
            ("skip skip ping ping", "---+"),
            ("skip on", "-+"),
            ("off reset ping", "-++"),
            ("skip reset ping", "--+"),
        ] {
            let mut mode = ReplyMode::default();
            let marks = requests.split(' ').map(|request| {
                mode.begin_request();
                match request {
                    "ping" => {}
                    "reset" => mode.reset(),
                    word => mode.set(word.as_bytes()).expect(word),
                }
                if mode.is_silent() { '-' } else { '+' }
            });
            assert_eq!(String::from_iter(marks), answered, "{requests}");
        }
    }

    #[test]
    fn only_an_error_about_the_servers_state_is_a_refusal() {
        let aborted = "-EXECABORT Transaction discarded because of: ";
        for error in ["MOVED 0 a:1", "CLUSTERDOWN a", "TRYAGAIN a", "MISCONF a"] {
            let are_refusals = ["-", aborted, "+"].map(|start| is_refusal(format!("{start}{error}").as_bytes()));
            assert_eq!(are_refusals, [true, true, false], "{error}");
        }
        assert!(!is_refusal(b"-WRONGTYPE a"));
    }
}
