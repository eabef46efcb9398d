//! Takes replies apart without decoding them, so that a comparison sees all that RESP2 and RESP3 tell apart.

use std::io::Read;

/// What the server adds to Redis' words when it refuses a size.
pub(super) const NAMED_LIMIT: &str = ": a value can have up to 16777216 bytes (no option raises that)";

/// Reads one reply. Returns `None` if the input ends first.
pub(super) fn read(from: &mut impl Read) -> Option<Vec<u8>> {
    let mut reply = Vec::new();
    let mut missing = 1;
    while missing > 0 {
        missing = missing - 1 + read_head(from, &mut reply)?;
    }
    Some(reply)
}

/// Appends a reply to `to`, but not its elements. Returns how many of those follow.
fn read_head(from: &mut impl Read, to: &mut Vec<u8>) -> Option<usize> {
    let (start, mut byte) = (to.len(), [0]);
    while !to[start..].ends_with(b"\r\n") {
        from.read_exact(&mut byte).ok()?;
        to.extend(byte);
    }
    let number = str::from_utf8(&to[start + 1..to.len() - 2]).ok().and_then(|it| it.parse::<usize>().ok());
    match (to[start], number) {
        (b'$' | b'=', Some(len)) => {
            let end = to.len();
            to.resize(end + len + 2, 0);
            from.read_exact(&mut to[end..]).ok().map(|()| 0)
        }
        (b'*' | b'~' | b'>', Some(count)) => Some(count),
        (b'%', Some(count)) => Some(2 * count),
        _ => Some(0),
    }
}

/// Returns the first line and the elements of an aggregate. Any other reply is returned whole, without elements.
pub(super) fn split(mut reply: &[u8]) -> (Vec<u8>, Vec<Vec<u8>>) {
    let mut head = Vec::new();
    let count = read_head(&mut reply, &mut head).expect("a reply");
    let elements = (0..count).map(|_| read(&mut reply).expect("an element")).collect();
    assert!(reply.is_empty(), "more than one reply: {}", show(reply));
    (head, elements)
}

/// Escapes the bytes that are not printable.
pub(super) fn show(replies: &[u8]) -> String {
    replies.escape_ascii().to_string()
}
