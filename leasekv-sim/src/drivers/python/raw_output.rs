//! Collects what a replica writes directly to its descriptors 1 and 2, such as the output of a shell script.
//!
//! The descriptors are files, because a full pipe would block the replica in the middle of its turn.

use std::fs::{self, File};
use std::io::{self, Read};
use std::path::Path;

/// The most bytes that are read at once. The rest waits for the next turn.
const MAX_READ: u64 = 1 << 20;
/// Longer lines are truncated to this many bytes.
const MAX_LINE: usize = 4_096;

/// The reading end of a replica's standard output or standard error.
#[derive(Debug)]
pub(super) struct RawOutput {
    file: File,
    /// The beginning of a line that has not ended yet.
    part: Vec<u8>,
}

impl RawOutput {
    /// Creates a nameless file in `directory`. Returns its reading end and its writing end.
    pub(super) fn create(directory: &Path) -> io::Result<(RawOutput, File)> {
        let path = directory.join("output");
        let writer = File::options().create_new(true).append(true).open(&path)?;
        let file = File::open(&path)?;
        fs::remove_file(&path)?;
        Ok((RawOutput { file, part: Vec::new() }, writer))
    }

    /// Returns the lines written since the last call. If `has_ended` is set, the last one needs no line break.
    pub(super) fn take_lines(&mut self, has_ended: bool) -> Vec<String> {
        let mut bytes = Vec::new();
        // Output that cannot be read is left out. It never affects the run.
        let _ = (&self.file).take(MAX_READ).read_to_end(&mut bytes);
        let mut lines = Vec::new();
        for byte in bytes {
            match byte {
                b'\n' => lines.push(self.take_part()),
                _ if self.part.len() < MAX_LINE => self.part.push(byte),
                _ => {}
            }
        }
        if has_ended && !self.part.is_empty() {
            lines.push(self.take_part());
        }
        lines
    }

    fn take_part(&mut self) -> String {
        String::from_utf8_lossy(&std::mem::take(&mut self.part)).into_owned()
    }
}
