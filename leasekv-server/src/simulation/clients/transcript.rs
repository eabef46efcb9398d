//! Remembers the beginning of each request and reply on a connection, for the description of a failure.

use std::fmt::{self, Write};
use std::time::Duration;

/// How much of a request or a reply is kept.
const KEPT_BYTES: usize = 70;
/// A description shows this many replies before the first one that the client has not taken, and so many in all.
const EARLIER_REPLIES: usize = 6;
const MAX_REPLIES: usize = 24;
const MAX_UNANSWERED: usize = 4;

struct Line {
    at: Duration,
    start: Vec<u8>,
}

impl Line {
    fn new<'b>(at: Duration, bytes: impl Iterator<Item = &'b u8>) -> Line {
        let mut start = Vec::with_capacity(KEPT_BYTES + 1);
        start.extend(bytes.take(KEPT_BYTES + 1));
        Line { at, start }
    }
}

impl fmt::Display for Line {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (shown, rest) = self.start.split_at(self.start.len().min(KEPT_BYTES));
        write!(f, "{:.6} s: {}{}", self.at.as_secs_f64(), shown.escape_ascii(), if rest.is_empty() { "" } else { "…" })
    }
}

#[derive(Default)]
pub(super) struct Transcript {
    requests: Vec<Line>,
    /// What has arrived, each with the position of its request. A message or an invalidation has none.
    replies: Vec<(Line, Option<usize>)>,
    answered: usize,
}

impl Transcript {
    pub(super) fn note_request(&mut self, at: Duration, words: &[Vec<u8>]) {
        self.requests.push(Line::new(at, words.iter().flat_map(|word| b" ".iter().chain(word)).skip(1)));
    }

    pub(super) fn note_reply(&mut self, at: Duration, reply: &[u8], is_pushed: bool) {
        let request = (!is_pushed && self.answered < self.requests.len()).then_some(self.answered);
        self.answered += usize::from(request.is_some());
        self.replies.push((Line::new(at, reply.iter()), request));
    }

    /// The last requests with their replies, and the first unanswered ones. The client has not looked at the last
    /// `untaken` replies.
    pub(super) fn describe(&self, untaken: usize) -> String {
        let first = self.replies.len().saturating_sub(untaken + EARLIER_REPLIES);
        let mut text = String::new();
        let mut add = |line: fmt::Arguments<'_>| write!(text, "\n    {line}").expect("a string takes anything");
        for (reply, request) in self.replies[first..].iter().take(MAX_REPLIES) {
            match request {
                Some(position) => add(format_args!("{}  ->  {reply}", self.requests[*position])),
                None => add(format_args!("unasked  ->  {reply}")),
            }
        }
        let unanswered = self.requests[self.answered..].iter().take(MAX_UNANSWERED);
        unanswered.for_each(|request| add(format_args!("{request}  ->  no reply")));
        text
    }
}

#[test]
fn a_description_pairs_requests_with_replies_and_is_short() {
    let (mut transcript, at) = (Transcript::default(), Duration::from_secs);
    transcript.note_request(at(1), &[b"GET".to_vec(), b"\xff".to_vec()]);
    transcript.note_request(at(1), &[vec![b'x'; 1_000]]);
    transcript.note_reply(at(2), b">push", true);
    transcript.note_reply(at(3), b"$-1\r\n", false);
    let lines = [
        "",
        "unasked  ->  2.000000 s: >push",
        r"1.000000 s: GET \xff  ->  3.000000 s: $-1\r\n",
        &format!("1.000000 s: {}…  ->  no reply", "x".repeat(KEPT_BYTES)),
    ];
    assert_eq!(transcript.describe(0), lines.join("\n    "));
}
