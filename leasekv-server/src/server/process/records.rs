//! Follows the TLS records in a socket's input.
//!
//! rustls keeps a record until its last byte has arrived, and does not report that memory. Thousands of clients behind a slow
//! link can be within a record at once. A record begins with a header of five bytes, which ends with the length of the rest.

use std::io::{self, IoSlice, Read, Write};

use smallvec::SmallVec;

use super::system::TcpStream;

/// Where the input ends within its last record.
#[derive(Debug, Default)]
pub(super) struct Position {
    header: SmallVec<u8, 5>,
    /// What is missing of the record, once its header is complete.
    missing_bytes: usize,
}

impl Position {
    pub(super) fn is_within_record(&self) -> bool {
        self.missing_bytes > 0 || !self.header.is_empty()
    }

    fn advance(&mut self, mut input: &[u8]) {
        while let Some((byte, rest)) = input.get(self.missing_bytes..).and_then(<[u8]>::split_first) {
            (input, self.missing_bytes) = (rest, 0);
            self.header.push(*byte);
            if let [_, _, _, high, low] = self.header[..] {
                *self = Position { header: SmallVec::new(), missing_bytes: u16::from_be_bytes([high, low]).into() };
            }
        }
        self.missing_bytes -= input.len();
    }
}

#[derive(Debug)]
pub(crate) struct RecordSocket {
    pub(super) socket: TcpStream,
    pub(super) position: Position,
}

impl Read for RecordSocket {
    fn read(&mut self, to: &mut [u8]) -> io::Result<usize> {
        self.socket.read(to).inspect(|count| self.position.advance(&to[..*count]))
    }
}

impl Write for RecordSocket {
    fn write(&mut self, from: &[u8]) -> io::Result<usize> {
        self.socket.write(from)
    }

    fn write_vectored(&mut self, from: &[IoSlice<'_>]) -> io::Result<usize> {
        self.socket.write_vectored(from)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.socket.flush()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_ends_of_records_are_found_however_the_input_is_divided() {
        let input = [&[23, 3, 3, 1, 2][..], &[9; 258], &[23, 3, 3, 0, 0], &[23, 3, 3, 0, 1, 9]].concat();
        for size in 1..=input.len() {
            let (mut position, mut count) = (Position::default(), 0);
            for part in input.chunks(size) {
                position.advance(part);
                count += part.len();
                assert_eq!(position.is_within_record(), ![263, 268, 274].contains(&count), "{count} in {size}s");
            }
        }
    }
}
