//! Redis' protocol, RESP2.

use crate::codec::{Answer, Codec, VALUE};

pub(crate) struct Resp;

impl Codec for Resp {
    fn open(&mut self, _: &mut Vec<u8>) {}

    fn put(&mut self, key: &[u8], to: &mut Vec<u8>) {
        to.extend_from_slice(b"*3\r\n$3\r\nSET\r\n$16\r\n");
        to.extend_from_slice(key);
        to.extend_from_slice(b"\r\n$256\r\n");
        to.extend_from_slice(&VALUE);
        to.extend_from_slice(b"\r\n");
    }

    fn get(&mut self, key: &[u8], to: &mut Vec<u8>) {
        to.extend_from_slice(b"*2\r\n$3\r\nGET\r\n$16\r\n");
        to.extend_from_slice(key);
        to.extend_from_slice(b"\r\n");
    }

    fn parse_answer(&mut self, input: &[u8], _: &mut Vec<u8>) -> (usize, Option<Answer>) {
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
            true => (end, Some(Answer::Done(end))),
            false => (0, None),
        }
    }
}
