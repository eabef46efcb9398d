//! Derives the limits for the keys and for the clients' buffers from `--max-memory` and the memory limit of the process.
//!
//! Both inputs can change while the server runs. The [`Settings`] hold only the results, so [`MaxMemory`] keeps what the
//! operator has configured.

use super::machine::MemoryLimits;
use crate::server::config::settings::Settings;

/// The configured values from which the limits are derived.
#[derive(Clone, Copy, Debug)]
pub(crate) struct MaxMemory {
    /// The value of `--max-memory`, where 0 means no limit. `None` selects the default.
    pub given: Option<usize>,
    /// `--max-buffers`, or its default before that is fitted into the memory limit.
    buffer_bytes: usize,
}

impl MaxMemory {
    /// Takes the values from settings as they were read. Those show `0` and a missing option alike, so `is_given` says
    /// whether the option was there.
    pub(crate) fn new(settings: &Settings, is_given: bool) -> MaxMemory {
        MaxMemory { given: settings.max_memory.or(is_given.then_some(0)), buffer_bytes: settings.max_buffer_bytes }
    }

    /// Writes the limits into `settings`. The result does not depend on earlier calls.
    pub(crate) fn derive(self, limits: MemoryLimits, settings: &mut Settings) {
        settings.max_memory = self.given.filter(|bytes| *bytes > 0);
        settings.max_buffer_bytes = self.buffer_bytes;
        limits.least().inspect(|bytes| settings.fit_buffers_into(*bytes));
        // The default does not lower `--max-buffers`, so it is set afterwards.
        if self.given.is_none() {
            settings.max_memory = limits.default_max_memory(1);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_change_gives_the_limits_of_a_start_with_that_value() {
        let limits = MemoryLimits { resident: Some(600 << 20), data: None, address_space: None };
        let mut running = Settings::with("", None);
        let mut max_memory = MaxMemory::new(&running, false);
        for (options, given) in
            [("--max-memory 1mb", Some(1 << 20)), ("--max-memory 0", Some(0)), ("--max-memory 9b", Some(9)), ("", None)]
        {
            let mut started = Settings::with(options, None);
            MaxMemory::new(&started, given.is_some()).derive(limits, &mut started);
            max_memory.given = given;
            max_memory.derive(limits, &mut running);
            assert_eq!(running.max_memory, given.or(limits.default_max_memory(1)).filter(|bytes| *bytes > 0));
            assert_eq!((running.max_memory, running.max_buffer_bytes), (started.max_memory, started.max_buffer_bytes));
        }
    }
}
