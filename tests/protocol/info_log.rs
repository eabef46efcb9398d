//! Captures what `RUST_LOG=info` would print, separately for each test's thread.

use std::cell::RefCell;

use log::{LevelFilter, Log, Metadata, Record};

thread_local! {
    /// `None` while this thread captures nothing.
    static LINES: RefCell<Option<Vec<String>>> = const { RefCell::new(None) };
}

struct Logger;

impl Log for Logger {
    fn enabled(&self, _: &Metadata<'_>) -> bool {
        true
    }

    fn log(&self, record: &Record<'_>) {
        LINES.with_borrow_mut(|lines| {
            if let Some(lines) = lines {
                lines.push(record.args().to_string());
            }
        });
    }

    fn flush(&self) {}
}

pub(crate) fn capture(is_on: bool) {
    // This fails only if an earlier call has installed the logger.
    let _ = log::set_logger(&Logger);
    log::set_max_level(LevelFilter::Info);
    LINES.set(is_on.then(Vec::new));
}

/// Returns the lines captured since the last call.
pub(crate) fn take() -> Vec<String> {
    LINES.with_borrow_mut(|lines| lines.as_mut().map(std::mem::take).unwrap_or_default())
}
