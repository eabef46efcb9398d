//! Keyspace notifications: the setting `notify-keyspace-events`, and the events that writes cause.
//!
//! Events are not in the log. Each member derives them while it applies entries, under the replicated setting. So all
//! members publish the same events in the same order.

use std::fmt;

use crate::channels::Channels;
use crate::errors::Error;
use crate::keyspace::Keyspace;
use crate::types::Collection;

/// The name of the setting in `CONFIG`.
pub const SETTING_NAME: &str = "notify-keyspace-events";

/// Redis' letters for the setting, in the order in which it prints them. Each has the bit of its position.
const LETTERS: &[u8] = b"g$lshzxetdnKEm";
/// The letters that `A` stands for: those up to `d`.
const ALL: u16 = (1 << 10) - 1;
/// `K`: publish the event's name on a channel for the key.
const BY_KEY: u16 = 1 << 11;
/// `E`: publish the key on a channel for the event.
const BY_EVENT: u16 = 1 << 12;

const INVALID: Error = Error::constant(
    "ERR CONFIG SET failed (possibly related to argument 'notify-keyspace-events') - Invalid event class character. Use \
     'Ag$lshzxeKEtmdn'.",
);

/// A kind of events that can be switched on. Its number is its position in [`LETTERS`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::keyspace) enum Class {
    Generic = 0,
    String = 1,
    List = 2,
    Set = 3,
    Hash = 4,
    SortedSet = 5,
    Expired = 6,
    Stream = 8,
    New = 10,
}

impl Class {
    pub(in crate::keyspace) fn of(collection: &Collection) -> Class {
        match collection {
            Collection::List(_) => Class::List,
            Collection::Set(_) => Class::Set,
            Collection::Hash(_) => Class::Hash,
            Collection::SortedSet(_) => Class::SortedSet,
            Collection::Stream(_) => Class::Stream,
        }
    }
}

/// A value of the setting: which events are published, and on which channels.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Setting(u16);

impl Setting {
    /// # Errors
    /// If a letter is unknown. The text is the same as in Redis.
    pub fn parse(letters: &[u8]) -> Result<Setting, Error> {
        let bits = letters.iter().try_fold(0, |bits, letter| match letter {
            b'A' => Some(bits | ALL),
            _ => Some(bits | 1 << LETTERS.iter().position(|known| known == letter)?),
        });
        bits.map(Setting).ok_or(INVALID)
    }

    pub(in crate::keyspace) fn is_empty(self) -> bool {
        self.0 == 0
    }

    #[inline]
    pub(in crate::keyspace) fn wants(self, class: Class) -> bool {
        self.0 & 1 << class as u16 != 0 && self.0 & (BY_KEY | BY_EVENT) != 0
    }

    fn letters(self) -> String {
        let set = LETTERS.iter().enumerate().filter(|(bit, _)| self.0 & 1 << bit != 0);
        set.map(|(_, letter)| char::from(*letter)).collect()
    }
}

/// As in `CONFIG GET`. Redis 7.0 omits `n` beside `A`, which does not include it. Here nothing is lost.
impl fmt::Display for Setting {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 & ALL == ALL {
            true => write!(f, "A{}", Setting(self.0 & !ALL).letters()),
            false => f.write_str(&self.letters()),
        }
    }
}

/// Something that has happened to a key.
#[derive(Debug)]
pub(in crate::keyspace) struct Event {
    pub(crate) name: &'static str,
    pub(crate) key: Vec<u8>,
}

impl Event {
    fn publish(&self, database: usize, setting: Setting, channels: &mut Channels) {
        let channel = |kind: &str, end: &[u8]| [format!("__{kind}@{database}__:").as_bytes(), end].concat();
        if setting.0 & BY_KEY != 0 {
            channels.notify(&channel("keyspace", &self.key), self.name.as_bytes());
        }
        if setting.0 & BY_EVENT != 0 {
            channels.notify(&channel("keyevent", self.name.as_bytes()), &self.key);
        }
    }
}

impl Keyspace {
    /// The cluster's `notify-keyspace-events`.
    pub fn event_setting(&self) -> Setting {
        self.replicated.databases.event_setting()
    }

    /// Passes the events since the last call to this member's subscribers, database by database.
    #[inline]
    pub(in crate::keyspace) fn publish_events(&mut self) {
        let setting = self.event_setting();
        if setting.is_empty() {
            return;
        }
        let channels = self.local.channels.get_mut().unwrap_or_else(std::sync::PoisonError::into_inner);
        let has_subscribers = !channels.by_name.is_empty() || !channels.by_pattern.is_empty();
        for (database, items) in self.replicated.databases.numbered_mut() {
            let events = std::mem::take(&mut items.activity.events);
            events.iter().take_while(|_| has_subscribers).for_each(|event| event.publish(database, setting, channels));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_setting_is_read_as_it_was_written() {
        for setting in (0..1 << LETTERS.len()).map(Setting) {
            assert_eq!(Setting::parse(setting.to_string().as_bytes()), Ok(setting));
        }
        let shown = |letters: &str| Setting::parse(letters.as_bytes()).map(|setting| setting.to_string());
        assert_eq!(shown("KEA"), Ok("AKE".to_owned()));
        assert_eq!(shown("Exg"), Ok("gxE".to_owned()));
        assert_eq!(shown("Ka"), Err(INVALID));
    }
}
