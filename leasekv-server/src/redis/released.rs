//! What remains only because it was released.

use super::channels::ChannelKind;
use super::op::Op;
use super::version::LogVersion;

/// The first log format version that stores the cluster's configuration in the log.
#[deprecated(note = "use `Log::configuration` to see whether a log has one")]
pub const MEMBERSHIP_VERSION: u32 = LogVersion::MEMBERSHIP.number();

/// Defines [`Command`], and converts between its variants and those of [`Op`] with the same names.
macro_rules! with_conversions {
    ($(#[$meta:meta])* pub enum Command { $($(#[$doc:meta])* $name:ident,)* }) => {
        $(#[$meta])*
        pub enum Command {
            $($(#[$doc])* $name,)*
        }

        impl Command {
            pub(super) const fn of(op: Op) -> Command {
                match op {
                    $(Op::$name => Command::$name,)*
                    _ => Command::standing_for(op),
                }
            }

            pub(crate) fn op(self) -> Op {
                match self {
                    $(Command::$name => Op::$name,)*
                }
            }
        }
    };
}

with_conversions! {
    /// Some of the commands and subcommands that need special handling. This enum cannot gain variants, so other
    /// commands are `Plain`, or share the variant of a relative. [`Spec::name`](super::Spec::name) tells all apart.
    #[derive(Clone, Copy, Debug, Eq, PartialEq)]
    pub enum Command {
        /// A command that needs no special handling, and so has no variant of its own.
        Plain,
        /// A command whose subcommands read or write keys, such as XGROUP.
        Container,
        Append,
        Get,
        Getdel,
        Getex,
        Getrange,
        Getset,
        Mget,
        Set,
        Setrange,
        Substr,
        Setbit,
        Bitfield,
        Pfadd,
        Pfcount,
        Copy,
        Move,
        /// SORT or SORT_RO.
        Sort,
        Lrange,
        Rpush,
        Dbsize,
        Expire,
        Expireat,
        Expiretime,
        Flushall,
        Flushdb,
        Keys,
        Once,
        Pexpire,
        Pexpireat,
        Pexpiretime,
        Pttl,
        Randomkey,
        Rename,
        Renamenx,
        Scan,
        Ttl,
        Asking,
        Auth,
        Client,
        ClientGetname,
        ClientId,
        ClientInfo,
        ClientList,
        ClientNoevict,
        ClientNotouch,
        ClientSetinfo,
        ClientSetname,
        Cluster,
        ClusterInfo,
        ClusterKeyslot,
        ClusterMyid,
        ClusterNodes,
        ClusterShards,
        ClusterSlots,
        Commands,
        CommandCount,
        CommandDocs,
        CommandGetkeys,
        CommandInfo,
        CommandList,
        Config,
        ConfigGet,
        ConfigResetstat,
        ConfigSet,
        Discard,
        Echo,
        Eval,
        EvalRo,
        Evalsha,
        EvalshaRo,
        Exec,
        Function,
        FunctionFlush,
        Hello,
        Info,
        Multi,
        Ping,
        Psubscribe,
        Publish,
        Pubsub,
        PubsubChannels,
        PubsubNumpat,
        PubsubNumsub,
        Punsubscribe,
        Quit,
        Readonly,
        Readwrite,
        Reset,
        Role,
        Script,
        ScriptExists,
        ScriptFlush,
        ScriptKill,
        ScriptLoad,
        Select,
        Sentinel,
        SentinelFailover,
        SentinelGetmasteraddrbyname,
        SentinelMaster,
        SentinelMasters,
        SentinelReplicas,
        SentinelSentinels,
        SentinelSlaves,
        Shutdown,
        Subscribe,
        Time,
        Unsubscribe,
        Unwatch,
        Watch,
        ForgetScripts,
        KeepScript,
        KeepToken,
        LeasekvDump,
        LeasekvMember,
        /// The subcommand HELP of any command.
        Help,
        ClientKill,
        Wait,
        Waitaof,
        /// SLOWLOG, or one of its subcommands.
        Slowlog,
        /// LATENCY, or one of its subcommands.
        Latency,
        Spublish,
        Ssubscribe,
        Sunsubscribe,
        PubsubShardchannels,
        PubsubShardnumsub,
        SetEvents,
    }
}

impl Command {
    /// The variant for an `op` that has none of its own.
    const fn standing_for(op: Op) -> Command {
        match op {
            Op::ClientCaching | Op::ClientGetredir | Op::ClientReply => Command::Client,
            Op::ClientTracking | Op::ClientTrackinginfo => Command::Client,
            Op::Fcall => Command::Evalsha,
            Op::FcallRo => Command::EvalshaRo,
            Op::FunctionDelete | Op::FunctionList | Op::FunctionLoad | Op::FunctionStats => Command::Function,
            Op::SentinelCkquorum => Command::SentinelMaster,
            Op::SlowlogGet | Op::SlowlogLen | Op::SlowlogReset => Command::Slowlog,
            _ => Command::Plain,
        }
    }
}

impl ChannelKind {
    /// The kind of the channels that a Pub/Sub command names.
    pub fn of(command: Command) -> ChannelKind {
        ChannelKind::named_by(command.op())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::redis::specs::{CATCH_UP, EMPTY_FUNCTION_FLUSH, EXEC_READS, EXEC_WRITES, SCRIPT_READ, WATCH_WRITE};
    use crate::redis::table::{Kind, all, find, find_write, look_up};

    /// The commands of 0.8.0 whose variant has the letters of their name, as `client|id` has `ClientId`.
    const NAMESAKES: &str = "append get getdel getex getrange getset mget set setrange substr bitfield setbit pfadd pfcount \
        lrange rpush copy dbsize expire expireat expiretime flushall flushdb keys move once pexpire \
        pexpireat pexpiretime pttl randomkey rename renamenx scan sort ttl eval eval_ro evalsha \
        evalsha_ro function function|flush publish pubsub pubsub|channels pubsub|numpat pubsub|numsub \
        pubsub|shardchannels pubsub|shardnumsub psubscribe punsubscribe spublish ssubscribe sunsubscribe \
        subscribe unsubscribe asking auth client client|getname client|id client|info client|kill \
        client|list client|no-evict client|no-touch client|setinfo client|setname cluster cluster|info \
        cluster|keyslot cluster|myid cluster|nodes cluster|shards cluster|slots command|count \
        command|docs command|getkeys command|info command|list config config|get config|set \
        config|resetstat discard echo hello info latency leasekv.dump leasekv.member multi ping quit \
        readonly readwrite reset role script script|exists script|flush script|kill script|load select \
        sentinel sentinel|failover sentinel|get-master-addr-by-name sentinel|master sentinel|masters \
        sentinel|replicas sentinel|sentinels sentinel|slaves shutdown slowlog time unwatch wait waitaof \
        exec watch";

    /// The other commands of 0.8.0.
    #[rustfmt::skip]
    const OTHERS: &[(Command, &str)] = &[
        (Command::Client, "client|caching client|getredir client|reply client|tracking client|trackinginfo"),
        (Command::Commands, "command"),
        (Command::Container, "xgroup xinfo memory object"),
        (Command::Evalsha, "fcall"),
        (Command::EvalshaRo, "fcall_ro"),
        (Command::ForgetScripts, "!noscripts"),
        (Command::Function, "function|delete function|list function|load function|stats"),
        (Command::Help, "acl|help client|help cluster|help command|help config|help function|help latency|help \
            memory|help object|help pubsub|help script|help sentinel|help slowlog|help xgroup|help \
            xinfo|help"),
        (Command::KeepScript, "!script"),
        (Command::KeepToken, "!token"),
        (Command::Latency, "latency|doctor latency|graph latency|histogram latency|history latency|latest latency|reset"),
        (Command::Plain, "decr decrby delifeq incr incrby incrbyfloat mset msetnx psetex setex setnx strlen bitcount \
            bitfield_ro bitop bitpos getbit pfmerge llen blmove blmpop blpop brpop brpoplpush lindex \
            linsert lmove lmpop lpop lpos lpush lpushx lrem lset ltrim rpop rpoplpush rpushx hdel \
            hexists hget hgetall hincrby hincrbyfloat hkeys hlen hmget hmset hrandfield hscan hset \
            hsetnx hstrlen hvals hexpire hexpireat hpexpire hpexpireat hexpiretime hpexpiretime hpttl \
            httl hpersist hgetdel hgetex hsetex sadd scard sdiff sdiffstore sinter sintercard \
            sinterstore sismember smembers smismember smove spop srandmember srem sscan sunion \
            sunionstore bzmpop bzpopmax bzpopmin zadd zcard zcount zdiff zdiffstore zincrby zinter \
            zintercard zinterstore zlexcount zmpop zmscore zpopmax zpopmin zrandmember zrange \
            zrangebylex zrangebyscore zrangestore zrank zrem zremrangebylex zremrangebyrank \
            zremrangebyscore zrevrange zrevrangebylex zrevrangebyscore zrevrank zscan zscore zunion \
            zunionstore xack xadd xautoclaim xclaim xdel xgroup|create xgroup|createconsumer \
            xgroup|delconsumer xgroup|destroy xgroup|setid xinfo|consumers xinfo|groups xinfo|stream \
            xlen xpending xrange xread xreadgroup xrevrange xsetid xtrim del exists memory|usage \
            object|encoding object|freq object|idletime object|refcount persist touch type unlink acl \
            acl|cat acl|dryrun acl|users acl|whoami monitor !library !nolibrary !place !reply"),
        (Command::ScriptKill, "function|kill"),
        (Command::SentinelMaster, "sentinel|ckquorum"),
        (Command::SetEvents, "!events"),
        (Command::Slowlog, "slowlog|get slowlog|len slowlog|reset"),
        (Command::Sort, "sort_ro"),
    ];

    #[test]
    fn each_spec_has_the_command_of_0_8_0() {
        let command = |name: &str| find(name.as_bytes()).or(find_write(name.as_bytes())).expect(name).command;
        for name in NAMESAKES.split(' ') {
            assert_eq!(format!("{:?}", command(name)).to_lowercase(), name.replace(['|', '-', '_', '.'], ""));
        }
        for (released, names) in OTHERS {
            names.split(' ').for_each(|name| assert_eq!(command(name), *released, "{name}"));
        }
        for (spec, released) in [
            (&CATCH_UP, Command::Plain),
            (&EMPTY_FUNCTION_FLUSH, Command::FunctionFlush),
            (&EXEC_READS, Command::Exec),
            (&EXEC_WRITES, Command::Exec),
            (&SCRIPT_READ, Command::Script),
            (&WATCH_WRITE, Command::Watch),
            (look_up(&[b"sort", b"key"]).expect("a read"), Command::Sort),
        ] {
            assert_eq!(spec.command, released, "{}", spec.name);
        }
    }

    #[test]
    fn a_read_or_write_that_0_8_0_lacks_has_a_later_log_version() {
        let released: Vec<&str> =
            OTHERS.iter().map(|it| it.1).chain([NAMESAKES]).flat_map(|it| it.split(' ')).collect();
        for spec in all().iter().filter(|it| it.kind != Kind::Connection && !released.contains(&it.name)) {
            assert!(spec.version > 8, "{} needs a new log version; see docs/code/extending.md", spec.name);
        }
    }

    #[test]
    fn released_commands_name_their_kind_of_channel() {
        assert_eq!(ChannelKind::of(Command::Spublish), ChannelKind::Shard);
        assert_eq!(ChannelKind::of(Command::Publish), ChannelKind::Ordinary);
    }
}
