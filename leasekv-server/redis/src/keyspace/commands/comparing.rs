//! The conditions of SET and DELEX on a string's value or digest.

use twox_hash::XxHash3_64;

use super::arguments::{is, require};
use crate::errors::Error;

const DIGEST_BYTES: usize = 16;

/// The XXH3 hash of a value, in hexadecimal digits.
pub(super) fn digest(value: &[u8]) -> [u8; DIGEST_BYTES] {
    let hash = XxHash3_64::oneshot(value);
    std::array::from_fn(|at| b"0123456789abcdef"[(hash >> (60 - 4 * at)) as usize % 16])
}

/// `IFEQ`, `IFNE`, `IFDEQ` or `IFDNE`.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) struct Comparison {
    pub(crate) is_of_digests: bool,
    pub(super) is_negated: bool,
}

impl Comparison {
    pub(super) const IFEQ: Comparison = Comparison { is_of_digests: false, is_negated: false };

    pub(crate) fn named(word: &[u8]) -> Option<Comparison> {
        let at = ["ifeq", "ifne", "ifdeq", "ifdne"].iter().position(|name| is(word, name))?;
        Some(Comparison { is_of_digests: at >= 2, is_negated: at % 2 == 1 })
    }

    /// Compares a key's value with the argument of this option. A missing key differs from every argument.
    pub(super) fn holds(self, value: Option<&[u8]>, argument: &[u8]) -> Result<bool, Error> {
        let is_equal = match value {
            Some(value) if self.is_of_digests => {
                require(argument.len() == DIGEST_BYTES, "ERR must be exactly 16 hexadecimal characters")?;
                digest(value).eq_ignore_ascii_case(argument)
            }
            _ => value == Some(argument),
        };
        Ok(is_equal != self.is_negated)
    }
}
