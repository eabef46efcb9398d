//! [`Op`], by which the code tells commands apart.

/// Defines [`Op`], and for each group a macro that matches its variants. A `match` that runs one group names the others
/// by these macros instead of `_`. So a new variant does not compile until the `match` of its own group has an arm for it.
macro_rules! ops {
    ($($group:ident { $($(#[$doc:meta])* $op:ident,)* })*) => {
        /// A command or subcommand that needs special handling, or a class of them. All others are `Plain`.
        #[derive(Clone, Copy, Debug, Eq, PartialEq)]
        pub enum Op {
            $($($(#[$doc])* $op,)*)*
        }

        $(
            #[macro_export]
            #[doc(hidden)]
            macro_rules! $group {
                () => { $($crate::op::Op::$op)|* };
            }
            #[doc(inline)]
            pub use $group;
        )*
    };
}

ops! {
    // The row's handler runs these reads and writes.
    handler_ops {
        Append, Bitfield, Bitop, Dbsize, Delex, Delifeq, Digest, Get, Getdel, Getex, Getrange, Getset, Hgetex, Increx,
        Keys, Lrange, Mget, Msetex, Pfadd, Pfcount, Rename, Renamenx, Rpush, Scan, Set, Setbit, Setrange, Smove, Spop,
        Substr, Xadd, Xnack, Xtrim,
        /// A command that no other code needs to recognise.
        Plain,
        /// A read of only the fields that follow its key, such as HGET.
        FieldRead,
        /// LMOVE or RPOPLPUSH.
        Lmove,
        /// SORT or SORT_RO.
        Sort,
        /// HSCAN, SSCAN or ZSCAN.
        TableScan,
        /// ZRANK or ZREVRANK.
        Zrank,
    }

    // `Keyspace::run_read` runs these.
    read_ops {
        EvalRo, EvalshaRo, Expiretime, FcallRo, FunctionList, FunctionStats, Pexpiretime, Pttl, Randomkey, Ttl,
        /// HTTL, HPTTL, HEXPIRETIME or HPEXPIRETIME.
        FieldTtl,
    }

    // `Keyspace::run_write` runs these.
    write_ops {
        Copy, Eval, Evalsha, Expire, Expireat, Fcall, Flushall, Flushdb, Move, Once, Pexpire, Pexpireat, Publish,
        Spublish,
    }

    // `Keyspace::write_internal` runs these. Only the server can put them into the log.
    internal_ops {
        ForgetLibraries, ForgetScripts, KeepLibrary, KeepScript, KeepToken, MarkPlace, MarkReply, SetEvents,
    }

    // `session::commands::answering::answer` runs these. They concern the connection or the server.
    server_ops {
        Acl, AclCat, AclDryrun, AclUsers, AclWhoami, Asking, Auth, Bgrewriteaof, Client, ClientCaching, ClientGetname,
        ClientGetredir, ClientId, ClientInfo, ClientKill, ClientList, ClientNoevict, ClientNotouch, ClientReply, ClientSetinfo,
        ClientSetname, ClientTracking, ClientTrackinginfo, Cluster, ClusterInfo, ClusterKeyslot, ClusterMyid,
        ClusterNodes, ClusterShards, ClusterSlots, CommandCount, CommandDocs, CommandGetkeys, CommandInfo, CommandList,
        Config, ConfigGet, ConfigResetstat, ConfigSet, Discard, Echo, Hello, Info, LeasekvDump, LeasekvMember, Monitor,
        Multi, Ping, Psubscribe, Pubsub, PubsubChannels, PubsubNumpat, PubsubNumsub, PubsubShardchannels,
        PubsubShardnumsub, Punsubscribe, Quit, Readonly, Readwrite, Reset, Role, ScriptExists, ScriptFlush, ScriptKill,
        ScriptLoad, Select, Sentinel, SentinelCkquorum, SentinelFailover, SentinelGetmasteraddrbyname, SentinelMaster,
        SentinelMasters, SentinelReplicas, SentinelSentinels, SentinelSlaves, Shutdown, Slowlog, SlowlogGet, SlowlogLen,
        SlowlogReset, Ssubscribe, Subscribe, Sunsubscribe, Time, Unsubscribe, Unwatch, Wait, Waitaof,
        /// COMMAND.
        Commands,
        /// The subcommand HELP of any command.
        Help,
        /// LATENCY, or one of its subcommands.
        Latency,
    }

    // Where these run depends on the request or on the log's version.
    mixed_ops {
        Exec, Function, FunctionDelete, FunctionFlush, FunctionLoad, Script, Watch,
        /// A command whose subcommands read or write keys, such as XGROUP.
        Container,
    }
}

#[cfg(test)]
mod tests {
    use crate::table::{Handler, Kind, all};

    #[test]
    fn each_op_is_in_the_group_that_runs_its_row() {
        for spec in all() {
            let fits = match spec.op {
                handler_ops!() => {
                    matches!(
                        (spec.handler, spec.kind),
                        (Handler::Read(_) | Handler::Momentary(_), Kind::Read) | (Handler::Write(_), Kind::Write)
                    )
                }
                _ if !matches!(spec.handler, Handler::Special) => false,
                read_ops!() => spec.kind == Kind::Read,
                write_ops!() => spec.kind == Kind::Write,
                server_ops!() => spec.kind == Kind::Connection,
                internal_ops!() => false,
                mixed_ops!() => true,
            };
            assert!(fits, "{}: {:?} is in the wrong group of op.rs; see docs/code/extending.md", spec.name, spec.op);
        }
    }
}
