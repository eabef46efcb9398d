//! The commands about functions.

use super::{REDIS_7_4_VERSION, special};
use crate::op::Op::{self, *};
use crate::table::Kind::{Connection, Read, Write};
use crate::table::{Kind, Spec};

const fn new(op: Op, kind: Kind) -> Spec {
    Spec { version: REDIS_7_4_VERSION, group: "scripting", since: "7.0.0", ..special(op, kind) }
}

#[rustfmt::skip]
pub(super) const SPECS: &[Spec] = &[
    // These run a text that the server has, as EVALSHA does.
    Spec { name: "fcall", arity: -3, flags: "noscript stale skip_monitor no_mandatory_keys movablekeys",
        key_flags: "RW access update", categories: "slow scripting", syntax: "function numkeys [key ...] [arg ...]",
        summary: "Run a function", ..new(Fcall, Write) },
    Spec { name: "fcall_ro", arity: -3, flags: "readonly noscript stale skip_monitor no_mandatory_keys movablekeys",
        key_flags: "RO access", categories: "slow scripting", syntax: "function numkeys [key ...] [arg ...]",
        summary: "Run a function that has the flag no-writes", ..new(FcallRo, Read) },
    Spec { name: "function", arity: -2, flags: "", categories: "slow", group: "scripting", since: "7.0.0",
        summary: "Commands about functions", ..special(Function, Connection) },
    Spec { name: "function|delete", arity: 3, flags: "write noscript",
        categories: "write slow scripting", tips: "request_policy:all_shards response_policy:all_succeeded", syntax: "library-name",
        summary: "Delete a library with its functions", ..new(FunctionDelete, Write) },
    Spec { name: "function|flush", arity: -2, flags: "write noscript",
        categories: "write slow scripting", tips: "request_policy:all_shards response_policy:all_succeeded", syntax: "[ASYNC|SYNC]",
        summary: "Delete all libraries", ..new(FunctionFlush, Write) },
    Spec { name: "function|kill", arity: 2, flags: "noscript allow_busy",
        categories: "slow scripting", tips: "request_policy:all_shards response_policy:one_succeeded",
        summary: "An error: functions end by themselves, before the next request is read", ..new(ScriptKill, Connection) },
    Spec { name: "function|list", is_always_expensive: true, arity: -2, flags: "noscript",
        categories: "slow scripting", tips: "nondeterministic_output_order", syntax: "[LIBRARYNAME pattern] [WITHCODE]",
        summary: "The libraries and their functions", ..new(FunctionList, Read) },
    Spec { name: "function|load", arity: -3, flags: "write denyoom noscript",
        categories: "write slow scripting", tips: "request_policy:all_shards response_policy:all_succeeded", syntax: "[REPLACE] function-code",
        summary: "Add a library of functions, and return its name", ..new(FunctionLoad, Write) },
    Spec { name: "function|stats", arity: 2, flags: "noscript allow_busy",
        categories: "slow scripting", tips: "nondeterministic_output request_policy:all_shards response_policy:special",
        summary: "The numbers of libraries and functions", ..new(FunctionStats, Read) },
];
