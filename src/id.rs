//! The ID of a replica or client: four hexadecimal digits.
//!
//! This module is used throughout the crate, and must not depend on replica or client code.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

/// The ID of a replica or client, written as four upper-case hexadecimal digits (`0000` to `FFFF`).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Id(pub u16);

impl Id {
    /// `FFFF` as a destination: all replicas except the sender.
    pub const BROADCAST: Id = Id(0xFFFF);
    /// The value of a message's leader field when the sender knows no leader.
    pub const UNKNOWN: Id = Id(0xFFFF);

    /// Whether this is the reserved ID `FFFF`, which no replica or client may have.
    pub fn is_unknown(self) -> bool {
        self == Self::UNKNOWN
    }

    /// Parses four hexadecimal digits in ASCII, in upper or lower case. Returns `None` for anything else.
    pub fn from_digits(digits: &[u8]) -> Option<Id> {
        let digits: &[u8; 4] = digits.try_into().ok()?;
        let number = digits.iter().try_fold(0, |number, digit| {
            let value = char::from(*digit).to_digit(16)?;
            // This cannot overflow, because each of the four digits is below 16.
            Some(number << 4 | value as u16)
        });
        number.map(Id)
    }

    /// This ID as four hexadecimal ASCII digits. It is faster than `format!`, which matters because every datagram
    /// contains several IDs.
    pub fn digits(self) -> [u8; 4] {
        [12, 8, 4, 0].map(|shift| b"0123456789ABCDEF"[usize::from(self.0 >> shift & 0xF)])
    }
}

fn text(digits: &[u8; 4]) -> &str {
    std::str::from_utf8(digits).expect("digits are ASCII")
}

impl fmt::Display for Id {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(text(&self.digits()))
    }
}

/// The error for a text that is not four hexadecimal digits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NotAnId;

impl fmt::Display for NotAnId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an ID is four hexadecimal digits")
    }
}

impl std::error::Error for NotAnId {}

impl FromStr for Id {
    type Err = NotAnId;

    /// Parses exactly four hexadecimal digits, in upper or lower case.
    ///
    /// # Errors
    ///
    /// [`NotAnId`] for anything else.
    fn from_str(text: &str) -> Result<Self, NotAnId> {
        Id::from_digits(text.as_bytes()).ok_or(NotAnId)
    }
}

impl Serialize for Id {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match serializer.is_human_readable() {
            true => serializer.serialize_str(text(&self.digits())),
            false => serializer.serialize_u16(self.0),
        }
    }
}

impl<'de> Deserialize<'de> for Id {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Visitor;
        impl de::Visitor<'_> for Visitor {
            type Value = Id;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("four hexadecimal digits")
            }

            fn visit_str<E: de::Error>(self, text: &str) -> Result<Id, E> {
                text.parse().map_err(|_| E::invalid_value(de::Unexpected::Str(text), &self))
            }
        }
        match deserializer.is_human_readable() {
            true => deserializer.deserialize_str(Visitor),
            false => u16::deserialize(deserializer).map(Id),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_are_written_as_four_upper_case_digits_and_read_back() {
        for number in [0, 1, 0x1C, 0xABCD, 0xFFFF] {
            let text = Id(number).to_string();
            assert_eq!(text.len(), 4);
            assert_eq!(text, text.to_uppercase());
            assert_eq!(text.parse(), Ok(Id(number)));
        }
    }

    #[test]
    fn anything_but_four_hexadecimal_digits_is_refused() {
        for text in ["", "1", "00000", "00G0", "+001", " 001", "００００"] {
            assert_eq!(text.parse::<Id>(), Err(NotAnId), "{text:?}");
        }
    }
}
