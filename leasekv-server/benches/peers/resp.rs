//! Redis' protocol, RESP2.

use crate::codec::{Answer, Codec, VALUE};

pub(crate) struct Resp;

impl Resp {
    /// Parses several lines as one answer. A bulk string counts as one line.
    pub(crate) fn parse_lines(lines: usize, input: &[u8]) -> (usize, Option<Answer>) {
        let mut end = 0;
        for _ in 0..lines {
            match Resp.parse_answer(&input[end..]) {
                (used, Some(Answer::Done)) => end += used,
                (used, Some(refused)) => return (end + used, Some(refused)),
                (_, None) => return (0, None),
            }
        }
        (end, Some(Answer::Done))
    }
}

impl Codec for Resp {
    fn put(&mut self, key: &[u8], to: &mut Vec<u8>) {
        to.extend_from_slice(b"*3\r\n$3\r\nSET\r\n$16\r\n");
        to.extend_from_slice(key);
        to.extend_from_slice(b"\r\n$256\r\n");
        to.extend_from_slice(&VALUE);
        to.extend_from_slice(b"\r\n");
    }

    fn parse_answer(&mut self, input: &[u8]) -> (usize, Option<Answer>) {
        let Some(line) = input.iter().position(|byte| *byte == b'\n') else {
            return (0, None);
        };
        let text = || String::from_utf8_lossy(&input[1..line]).trim().to_owned();
        let end = match input[0] {
            b'-' => return (line + 1, Some(Answer::Refused(text()))),
            b'$' => match text().parse::<usize>() {
                Ok(length) => line + 1 + length + 2,
                // `$-1` is the null reply for a missing key. No data follows.
                Err(_) => line + 1,
            },
            _ => line + 1,
        };
        match end <= input.len() {
            true => (end, Some(Answer::Done)),
            false => (0, None),
        }
    }
}

/// How a client waits for Valkey's replicas after each write or pipeline.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Wait {
    Never,
    /// `WAITAOF` alone. A replica composes its acknowledgement before it syncs, and sends no other after the sync. So
    /// the client waits until another client asks, or for the acknowledgement that a replica sends once a second.
    Sync,
    /// `WAIT` alone. It promises no sync, but with `appendfsync always` a replica sends nothing before it has synced.
    Receipt,
    /// `WAIT`, and then `WAITAOF`, which thus asks after the sync.
    Both,
}

impl Wait {
    /// The requests, and the number of lines in their replies.
    fn requests(self) -> (&'static str, usize) {
        match self {
            Wait::Never => ("", 0),
            Wait::Sync => ("WAITAOF 1 1 0\r\n", 3),
            Wait::Receipt => ("WAIT 1 0\r\n", 1),
            Wait::Both => ("WAIT 1 0\r\nWAITAOF 1 1 0\r\n", 4),
        }
    }
}

/// RESP with a [`Wait`] after each batch of puts. The last put is answered when the wait is over.
pub(crate) struct Waiting {
    wait: Wait,
    unanswered: usize,
}

impl Waiting {
    pub(crate) fn new(wait: Wait) -> Waiting {
        Waiting { wait, unanswered: 0 }
    }
}

impl Codec for Waiting {
    fn put(&mut self, key: &[u8], to: &mut Vec<u8>) {
        self.unanswered += 1;
        Resp.put(key, to);
    }

    fn end_batch(&mut self, to: &mut Vec<u8>) {
        if self.unanswered > 0 {
            to.extend_from_slice(self.wait.requests().0.as_bytes());
        }
    }

    fn parse_answer(&mut self, input: &[u8]) -> (usize, Option<Answer>) {
        // The waits have no timeout, so any reply but an error is a success.
        let lines = if self.unanswered == 1 { 1 + self.wait.requests().1 } else { 1 };
        let (used, answer) = Resp::parse_lines(lines, input);
        self.unanswered -= usize::from(answer.is_some());
        (used, answer)
    }
}
