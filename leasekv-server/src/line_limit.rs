//! Bounds the rate of the log's lines that clients can cause.

const LINES_PER_TICK: usize = 10;

#[derive(Debug, Default)]
pub(crate) struct LineLimit {
    /// The number of lines since the last tick.
    count: usize,
    last_unlogged: Option<String>,
}

impl LineLimit {
    /// Returns the line if it may be logged.
    pub(crate) fn admit(&mut self, line: String) -> Option<String> {
        self.count += 1;
        if self.count <= LINES_PER_TICK {
            return Some(line);
        }
        self.last_unlogged = Some(line);
        None
    }

    /// Is called once a second. Returns the number of lines that were left out, and the last of them.
    pub(crate) fn tick(&mut self) -> Option<(usize, String)> {
        let LineLimit { count, last_unlogged } = std::mem::take(self);
        last_unlogged.map(|last| (count - LINES_PER_TICK, last))
    }
}
