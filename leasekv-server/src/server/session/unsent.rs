//! The limit for a socket's unsent bytes, which cgroup v2 charges to the process.

/// Linux lets a socket's send buffer grow to this size by default.
const USUAL_UNSENT_BYTES: usize = 4 << 20;
const MIN_UNSENT_BYTES: usize = 16 << 10;

/// A limit for the bytes that a socket has accepted, but not sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct UnsentBytes(u32);

impl UnsentBytes {
    pub(crate) const USUAL: UnsentBytes = UnsentBytes(USUAL_UNSENT_BYTES as u32);

    /// Rounds down to a power of two, so that the limit rarely changes.
    pub(super) fn near(bytes: usize) -> UnsentBytes {
        UnsentBytes(1 << bytes.clamp(MIN_UNSENT_BYTES, USUAL_UNSENT_BYTES).ilog2())
    }

    /// The value for `TCP_NOTSENT_LOWAT`, where 0 selects the system's setting.
    pub(crate) fn option_value(self) -> u32 {
        if self == UnsentBytes::USUAL { 0 } else { self.0 }
    }

    /// The most bytes that stay in the server because of this limit.
    pub(crate) fn displaced(self) -> usize {
        USUAL_UNSENT_BYTES - self.0 as usize
    }
}

impl Default for UnsentBytes {
    fn default() -> UnsentBytes {
        UnsentBytes::USUAL
    }
}
