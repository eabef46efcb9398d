//! Byte strings that are cheap to clone.

use std::ops::Deref;
use std::sync::Arc;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::block::Row;

/// The maximum length of a text that is stored inline, chosen so that a `Text` takes 24 bytes.
const MAX_SHORT: usize = 22;

/// Immutable bytes.
#[derive(Clone, Debug)]
pub(crate) enum Text {
    Short(u8, [u8; MAX_SHORT]),
    Long(Arc<[u8]>),
}

impl Text {
    pub(crate) fn new(bytes: &[u8]) -> Text {
        if bytes.len() > MAX_SHORT {
            return Text::Long(bytes.into());
        }
        let mut short = [0; MAX_SHORT];
        short[..bytes.len()].copy_from_slice(bytes);
        Text::Short(bytes.len() as u8, short)
    }

    /// A key by which a text equals its clones, and which is quick to compare for any length.
    pub(super) fn identity(&self) -> Result<&[u8], *const u8> {
        match self {
            Text::Short(..) => Ok(self),
            Text::Long(bytes) => Err(bytes.as_ptr()),
        }
    }
}

impl Deref for Text {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        match self {
            Text::Short(len, bytes) => &bytes[..usize::from(*len)],
            Text::Long(bytes) => bytes,
        }
    }
}

impl From<Row<'_>> for Text {
    fn from(row: Row) -> Text {
        row.shared.map_or_else(|| Text::new(row.bytes), |shared| Text::Long(Arc::clone(shared)))
    }
}

impl Serialize for Text {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(self)
    }
}

impl<'de> Deserialize<'de> for Text {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Text, D::Error> {
        <&[u8]>::deserialize(deserializer).map(Text::new)
    }
}
