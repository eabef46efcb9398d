//! Bounds the rate of the log's lines that clients can cause.

const LINES_PER_TICK: usize = 10;

#[derive(Debug, Default)]
pub struct LineLimit {
    /// The number of lines since the last tick.
    count: usize,
    last_unlogged: Option<String>,
}

impl LineLimit {
    /// Returns the line if it may be logged.
    pub fn admit(&mut self, line: String) -> Option<String> {
        self.count += 1;
        if self.count <= LINES_PER_TICK {
            return Some(line);
        }
        self.last_unlogged = Some(line);
        None
    }

    /// Is called once a second. Returns the number of lines that were left out, and the last of them.
    pub fn tick(&mut self) -> Option<(usize, String)> {
        let LineLimit { count, last_unlogged } = std::mem::take(self);
        last_unlogged.map(|last| (count - LINES_PER_TICK, last))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_tick_admits_ten_lines_and_counts_the_rest() {
        let mut limit = LineLimit::default();
        for (lines, left_out) in [(13, Some((3, "13".to_owned()))), (10, None), (11, Some((1, "11".to_owned())))] {
            assert_eq!((1..=lines).filter_map(|line| limit.admit(line.to_string())).count(), 10);
            assert_eq!(limit.tick(), left_out);
        }
    }
}
