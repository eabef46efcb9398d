//! The Pub/Sub commands.

use super::special;
use crate::redis::table::Command::*;
use crate::redis::table::Kind::{Connection, Write};
use crate::redis::table::Spec;

#[rustfmt::skip]
pub(super) const SPECS: &[Spec] = &[
    Spec { name: "publish", arity: 3, flags: "pubsub loading stale fast", keys: (0, 0, 0),
        key_flags: "", categories: "pubsub fast",
        group: "pubsub", since: "2.0.0", syntax: "channel message",
        summary: "Send a message to the subscribers of a channel, at all members", ..special(Publish, Write) },
    Spec { name: "pubsub", arity: -2, flags: "", keys: (0, 0, 0),
        key_flags: "", categories: "slow",
        group: "pubsub", since: "2.8.0", syntax: "",
        summary: "Describe the subscriptions at this member", ..special(Pubsub, Connection) },
    Spec { name: "pubsub|channels", arity: -2, flags: "pubsub loading stale", keys: (0, 0, 0),
        key_flags: "", categories: "pubsub slow",
        group: "pubsub", since: "2.8.0", syntax: "[pattern]",
        summary: "The channels that have subscribers", ..special(PubsubChannels, Connection) },
    Spec { name: "pubsub|numpat", arity: 2, flags: "pubsub loading stale", keys: (0, 0, 0),
        key_flags: "", categories: "pubsub slow",
        group: "pubsub", since: "2.8.0", syntax: "",
        summary: "The number of patterns that have subscribers", ..special(PubsubNumpat, Connection) },
    Spec { name: "pubsub|numsub", arity: -2, flags: "pubsub loading stale", keys: (0, 0, 0),
        key_flags: "", categories: "pubsub slow",
        group: "pubsub", since: "2.8.0", syntax: "[channel [channel ...]]",
        summary: "The number of subscribers of channels", ..special(PubsubNumsub, Connection) },
    Spec { name: "psubscribe", arity: -2, flags: "pubsub noscript loading stale", keys: (0, 0, 0),
        key_flags: "", categories: "pubsub slow",
        group: "pubsub", since: "2.0.0", syntax: "pattern [pattern ...]",
        summary: "Get the messages of all channels whose names match", ..special(Psubscribe, Connection) },
    Spec { name: "punsubscribe", arity: -1, flags: "pubsub noscript loading stale", keys: (0, 0, 0),
        key_flags: "", categories: "pubsub slow",
        group: "pubsub", since: "2.0.0", syntax: "[pattern [pattern ...]]",
        summary: "Get no more messages for these patterns, or for any", ..special(Punsubscribe, Connection) },
    Spec { name: "subscribe", arity: -2, flags: "pubsub noscript loading stale", keys: (0, 0, 0),
        key_flags: "", categories: "pubsub slow",
        group: "pubsub", since: "2.0.0", syntax: "channel [channel ...]",
        summary: "Get the messages of channels, such as the change of the leader in +switch-master", ..special(Subscribe, Connection) },
    Spec { name: "unsubscribe", arity: -1, flags: "pubsub noscript loading stale", keys: (0, 0, 0),
        key_flags: "", categories: "pubsub slow",
        group: "pubsub", since: "2.0.0", syntax: "[channel [channel ...]]",
        summary: "Get no more messages of these channels, or of any", ..special(Unsubscribe, Connection) },
];
