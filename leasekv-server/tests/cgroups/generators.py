"""Requests of any size for each command of the server's table.

A pattern has the words after the command's name, unless it has `^` for that name. `;` begins another request.
The words between `[` and `]` are repeated. These words are replaced:

| word | by |
| --- | --- |
| `string`, `list`, `hash`, `set`, `zset`, `stream` | a key of that type |
| `key`, `same`, `new` | a key of any type, the last key again, and one that only this client uses |
| `value` | a value of the drawn size |
| `member`, `name` | a member or a field that may exist, and the name of a key or a channel |
| `id`, `repeats` | an ID of a stream's entry, and the number of repetitions |
| `count`, `-count`, `offset` | drawn numbers |
| `text`, `sha`, `library` | a script, its SHA, and a library of functions |
"""

from __future__ import annotations

import hashlib
import math
import re
from collections.abc import Sequence
from dataclasses import dataclass, field
from random import Random

from groups import KIB, MIB
from resp import PASSWORD
from shapes import KINDS, Key

# The commands in a row share its patterns, which `|` separates.
TABLE = """
GET GETDEL STRLEN DIGEST BITCOUNT: string
INCR DECR: new
INCRBY DECRBY INCRBYFLOAT: new count
INCREX: new EX 100
SET: string value | new value | new value PX count | string value GET
SETNX GETSET APPEND DELIFEQ: string value | new value
SETEX PSETEX: new 1000 value
GETEX: string EX 1000
DELEX: string IFNE value
GETRANGE SUBSTR: string 0 -1
SETRANGE: string count value | new offset x
MGET: [ string ] | [ name ]
MSET MSETNX: [ name value ]
MSETEX: repeats [ name value ] EX 1000
GETBIT: string count
SETBIT: new offset 1 | string offset 1
BITPOS: string 0
BITOP: OR new [ string ] | NOT new string
BITFIELD: new [ SET u8 offset 1 ]
BITFIELD_RO: string [ GET u8 count ]
PFADD: new [ member ]
PFCOUNT: PFADD new a ; ^ [ new ]
PFMERGE: PFADD new a ; ^ name [ new ]

DEL UNLINK: key | [ name ]
EXISTS TOUCH: [ key ]
TYPE TTL PTTL EXPIRETIME PEXPIRETIME PERSIST: key
OBJECT.ENCODING OBJECT.FREQ OBJECT.IDLETIME OBJECT.REFCOUNT MEMORY.USAGE: key
EXPIRE PEXPIRE: key 100000 | name count
EXPIREAT PEXPIREAT: key 4000000000000
COPY: key new | key new DB 1 REPLACE
MOVE: key 1 ; SELECT 1 ; MOVE same 0
RENAME RENAMENX: key new ; RENAME new same
KEYS: * | long*
SCAN: 0 COUNT count
SORT: list ALPHA | set ALPHA STORE new | zset BY nosort [ GET # ]
SORT_RO: list ALPHA | set BY nosort GET # GET #
ONCE: new SET new value | new LPOP list count | new GETSET string value
WAIT: 1 100
WAITAOF: 1 1 100
FLUSHDB: SELECT 1 ; ^

LPUSH RPUSH LPUSHX RPUSHX: list [ value ]
LPOP RPOP: list | list count
LLEN: list
LINDEX: list 0
LRANGE: list 0 -1 | list 0 count
LSET: list 0 value
LINSERT: list BEFORE member value
LPOS: list value COUNT 0
LREM: list count value
LTRIM: list 1 -1 | list 0 count
LMOVE: list new LEFT RIGHT
BLMOVE: list new LEFT RIGHT 0.1
RPOPLPUSH: list new
BRPOPLPUSH: list new 0.1
LMPOP: 1 list LEFT COUNT count
BLMPOP: 0.1 repeats [ list ] LEFT COUNT count
BLPOP BRPOP: list 0.1 | [ name ] 0.1

HSET HMSET: hash [ member value ]
HSETNX: hash member value
HSETEX: hash EX 1000 FIELDS repeats [ member value ]
HGET HEXISTS HSTRLEN: hash member
HMGET HDEL: hash [ member ]
HGETALL HKEYS HVALS HLEN: hash
HINCRBY HINCRBYFLOAT: hash new count
HRANDFIELD: hash count WITHVALUES | hash -count WITHVALUES
HSCAN: hash 0 COUNT count
HEXPIRE HPEXPIRE: hash 100000 FIELDS repeats [ member ]
HEXPIREAT: hash 4000000000 FIELDS repeats [ member ]
HPEXPIREAT: hash 4000000000000 FIELDS repeats [ member ]
HTTL HPTTL HEXPIRETIME HPEXPIRETIME HPERSIST HGETDEL: hash FIELDS repeats [ member ]
HGETEX: hash EX 1000 FIELDS repeats [ member ]

SADD: set [ member ] | set value
SREM SMISMEMBER: set [ member ]
SCARD SMEMBERS: set
SISMEMBER: set member
SMOVE: set new member
SPOP: set | set count
SRANDMEMBER: set count | set -count
SSCAN: set 0 COUNT count
SDIFF SINTER SUNION: set set
SDIFFSTORE SINTERSTORE SUNIONSTORE: new set set
SINTERCARD: 2 set set

ZADD: zset [ count member ] | zset 1 value
ZINCRBY: zset 1 member
ZREM ZMSCORE: zset [ member ]
ZCARD: zset
ZSCORE ZRANK ZREVRANK: zset member
ZCOUNT: zset -inf +inf
ZLEXCOUNT ZRANGEBYLEX: zset - +
ZREVRANGEBYLEX: zset + -
ZRANGE ZREVRANGE: zset 0 -1 WITHSCORES | zset 0 count
ZRANGEBYSCORE: zset -inf +inf WITHSCORES
ZREVRANGEBYSCORE: zset +inf -inf WITHSCORES
ZRANGESTORE: new zset 0 -1
ZREMRANGEBYRANK ZREMRANGEBYSCORE: zset 0 count
ZREMRANGEBYLEX: zset - (000002
ZPOPMIN ZPOPMAX: zset | zset count
BZPOPMIN BZPOPMAX: zset 0.1 | [ name ] 0.1
ZMPOP: 1 zset MIN COUNT count
BZMPOP: 0.1 1 zset MAX COUNT count
ZRANDMEMBER: zset count WITHSCORES | zset -count WITHSCORES
ZSCAN: zset 0 COUNT count
ZDIFF ZINTER ZUNION: 2 zset zset WITHSCORES | 2 zset set
ZDIFFSTORE ZINTERSTORE ZUNIONSTORE: new 2 zset zset | new 2 set zset
ZINTERCARD: 2 zset zset

XADD: stream * [ member value ] | stream MAXLEN ~ count * f value
XLEN XINFO.GROUPS: stream
XRANGE: stream - + | stream - + COUNT count
XREVRANGE: stream + -
XREAD: STREAMS stream 0 | COUNT count BLOCK 100 STREAMS stream $
XREADGROUP: GROUP g new COUNT count STREAMS stream > | XGROUP CREATE stream new 0 ; ^ GROUP new c STREAMS same >
XREADGROUP: GROUP g c STREAMS stream 0 | GROUP g new COUNT count BLOCK 100 CLAIM 0 STREAMS stream >
XACK: stream g [ id ]
XACKDEL: stream g IDS repeats [ id ]
XNACK: stream g FAIL IDS repeats [ id ]
XDEL: stream [ id ]
XDELEX: stream DELREF IDS repeats [ id ]
XCLAIM: stream g new 0 [ id ] FORCE
XAUTOCLAIM: stream g new 0 0 COUNT count
XPENDING: stream g | stream g - + count
XTRIM: stream MAXLEN count | stream MAXLEN 0 ACKED
XSETID: XADD new 1 f v ; ^ new count
XGROUP.CREATE: stream new 0 MKSTREAM
XGROUP.CREATECONSUMER XGROUP.DELCONSUMER: stream g value | stream g c
XGROUP.DESTROY: XGROUP CREATE stream new 0 ; ^ same new
XGROUP.SETID: stream g 0
XINFO.CONSUMERS: stream g
XINFO.STREAM: stream | stream FULL COUNT 0

PUBLISH SPUBLISH: news value
SUBSCRIBE PSUBSCRIBE SSUBSCRIBE UNSUBSCRIBE PUNSUBSCRIBE SUNSUBSCRIBE PUBSUB.NUMSUB PUBSUB.SHARDNUMSUB: [ name ]
PUBSUB.CHANNELS PUBSUB.SHARDCHANNELS PUBSUB.NUMPAT:

EVAL EVAL_RO: text 1 new count value
EVALSHA EVALSHA_RO: SCRIPT LOAD text ; ^ sha 1 new count value
FCALL FCALL_RO: FUNCTION LOAD REPLACE library ; ^ f 1 new count value
SCRIPT.LOAD: text
SCRIPT.EXISTS: [ sha ]
FUNCTION.LOAD: REPLACE library
FUNCTION.DELETE: FUNCTION LOAD REPLACE library ; ^ lib
FUNCTION.LIST: WITHCODE
SCRIPT.FLUSH SCRIPT.KILL FUNCTION.FLUSH FUNCTION.KILL FUNCTION.STATS:

MULTI: ^ ; MSET [ name value ] ; EXEC
EXEC: MULTI ; GET string ; LRANGE list 0 -1 ; SET new value ; ^
DISCARD: MULTI ; SET new value ; ^
WATCH: [ name ]
UNWATCH: WATCH [ name ] ; ^

ECHO PING CLIENT.SETNAME CLUSTER.KEYSLOT: value
AUTH: password
HELLO: 3 | 2 SETNAME value
SELECT: 1
RESET: ^ ; AUTH password
CLIENT.SETINFO: LIB-NAME value
CLIENT.NO-EVICT CLIENT.NO-TOUCH: ON
CLIENT.REPLY: ^ OFF ; GET string ; ^ ON
CLIENT.TRACKING: HELLO 3 ; ^ ON ; MGET [ name ] | HELLO 3 ; ^ ON BCAST
CLIENT.CACHING: HELLO 3 ; CLIENT TRACKING ON OPTIN ; ^ YES ; MGET [ name ]
CLIENT.KILL: ID 4000000000
CLIENT.GETNAME CLIENT.GETREDIR CLIENT.ID CLIENT.INFO CLIENT.LIST CLIENT.TRACKINGINFO QUIT:
ASKING READONLY READWRITE CLUSTER.INFO CLUSTER.MYID CLUSTER.NODES CLUSTER.SHARDS CLUSTER.SLOTS:
SENTINEL.CKQUORUM SENTINEL.GET-MASTER-ADDR-BY-NAME SENTINEL.MASTER SENTINEL.REPLICAS: mymaster
SENTINEL.SENTINELS SENTINEL.SLAVES SENTINEL.FAILOVER: mymaster
ACL.DRYRUN: default MGET [ name ]
COMMAND.INFO COMMAND.DOCS: [ get ] | [ xinfo ]
COMMAND.GETKEYS: MGET [ name ]
CONFIG.GET: [ * ]
CONFIG.SET: notify-keyspace-events KEA
INFO: [ everything ]
LATENCY.HISTOGRAM: [ get ]
LATENCY.GRAPH LATENCY.HISTORY: command
SLOWLOG.GET: -1
LEASEKV.DUMP: FULL 1000000
LEASEKV.MEMBER: LIST
ACL.CAT ACL.USERS ACL.WHOAMI COMMAND COMMAND.COUNT COMMAND.LIST CONFIG.RESETSTAT DBSIZE RANDOMKEY ROLE TIME MONITOR:
LATENCY.DOCTOR LATENCY.LATEST LATENCY.RESET SENTINEL.MASTERS SLOWLOG.LEN SLOWLOG.RESET BGREWRITEAOF:
ACL.HELP CLIENT.HELP CLUSTER.HELP COMMAND.HELP CONFIG.HELP FUNCTION.HELP LATENCY.HELP MEMORY.HELP OBJECT.HELP:
PUBSUB.HELP SCRIPT.HELP SENTINEL.HELP SLOWLOG.HELP XGROUP.HELP XINFO.HELP:
"""
# These would remove the writer's keys or end a member, so the random load has steps of its own for them.
SPECIAL = {"FLUSHALL", "SHUTDOWN"}
# Each takes ARGV[1] rounds with the value ARGV[2].
READING_SCRIPTS = [
    "local t = {} for i = 1, ARGV[1] do t[i] = ARGV[2] .. i end return #t",
    "local t = {} for i = 1, ARGV[1] do t[i] = ARGV[2] end return t",
    "local t = {} for i = 1, ARGV[1] do t[i] = {ARGV[2]} end return #cjson.encode(t)",
    "return string.rep(ARGV[2], ARGV[1])",
]
WRITING_SCRIPTS = [
    "for i = 1, ARGV[1] do redis.call('RPUSH', KEYS[1], ARGV[2]) end",
    "for i = 1, ARGV[1] do redis.call('SET', KEYS[1] .. i, ARGV[2]) end",
    "for i = 1, ARGV[1] do redis.call('SET', KEYS[1], ARGV[2]) end",
]
# Stands for the client's number in an encoded request.
CLIENT = b"#####"


def read_table() -> dict[str, list[str]]:
    patterns: dict[str, list[str]] = {}
    for row in filter(None, TABLE.splitlines()):
        names, alternatives = row.split(":", 1)
        for name in names.split():
            for pattern in alternatives.split("|"):
                words = name if name.startswith("LEASEKV") else name.replace(".", " ")
                whole = pattern if "^" in pattern else f"^ {pattern}"
                patterns.setdefault(words, []).append(whole.replace("^", words))
    return patterns


PATTERNS = read_table()


def log_uniform(random: Random, low: float, high: float) -> int:
    return round(low * math.pow(max(low, high) / low, random.random()))


def amount(random: Random, high: float) -> int:
    """Draws a number from 1 to `high`. Memory runs out at the upper end, so most numbers are near it."""
    return max(1, log_uniform(random, high / 3 if random.random() < 0.6 else 1, high))


def bulk(word: str) -> bytes:
    return b"$%d\r\n%s\r\n" % (len(word), word.encode())


@dataclass(frozen=True)
class Scale:
    request_bytes: int
    elements: int
    clients: int
    # For all clients of a command together: about the bytes that they send, get and make the server visit.
    work: int


MODERATE = Scale(32 * KIB, 100, 20, 2 * MIB)
EXTREME = Scale(15 * MIB, 400_000, 1500, 700 * MIB)
# The work for a request and for an element, in bytes that take as long.
REQUEST_WORK, ELEMENT_WORK = 4 * KIB, 200


@dataclass
class Draw:
    """The requests for one command."""

    random: Random
    scale: Scale
    keys: Sequence[Key]
    name: str
    # One of the command's patterns, or else a random one.
    pattern: str = ""
    # With `CLIENT` for the client's number.
    encoded: bytes = b""
    work: int = 0
    words: list[str] = field(default_factory=list)

    def __post_init__(self) -> None:
        pattern = self.pattern or self.random.choice(PATTERNS[self.name])
        is_repeated = "[" in pattern
        self.repeats = amount(self.random, self.scale.elements) if is_repeated else 1
        self.size = amount(self.random, max(1, self.scale.request_bytes // self.repeats - 40))
        self.count = amount(self.random, min(self.scale.elements, self.scale.work // self.size))
        self.script = self.random.choice(READING_SCRIPTS + ([] if "_RO" in self.name else WRITING_SCRIPTS))
        self.tag, self.last_key = f"{self.random.randrange(10**6)}", ""
        self.encoded = b"".join(self.encode(request) for request in pattern.split(";"))
        self.work += len(self.encoded)

    def __str__(self) -> str:
        return " ".join(self.words)

    def encode(self, request: str) -> bytes:
        parts, length = [], 0
        for group, single in re.findall(r"\[(.*?)\]|(\S+)", request):
            work, repeats = self.work, self.repeats if group else 1
            words = [self.replace(word) for word in (group or single).split()]
            shown = " ".join(word if len(word) < 100 else f"<{len(word)} B>" for word in words)
            self.words.append(f"[{shown}] x {repeats}" if group else shown)
            # Each repetition has other members and names.
            unit = b"".join(map(bulk, words))
            if group:
                unit = unit.replace(CLIENT, b"00000")
            before, mark, after = unit.partition(b"??????")
            parts += [b"%s%06d%s" % (before, it, after) for it in range(repeats)] if mark else [unit * repeats]
            length += len(words) * repeats
            self.work = work + (self.work - work + ELEMENT_WORK) * repeats
        self.work += REQUEST_WORK
        self.words.append(";")
        return b"*%d\r\n" % length + b"".join(parts)

    def replace(self, word: str) -> str:
        if word in KINDS or word == "key":
            key = self.random.choice([it for it in self.keys if word in (it.kind, "key")])
            self.work += key.elements * (key.size + ELEMENT_WORK)
            self.last_key, self.element_size = key.name, key.size
            return key.name
        if word in ("text", "library"):
            self.work += self.count * (self.size + 5 * ELEMENT_WORK)
        elif word == "-count":
            self.work += self.count * (self.element_size + ELEMENT_WORK)
        elif word == "offset":
            offset = amount(self.random, self.scale.request_bytes)
            self.work += offset // self.repeats
            return str(offset)
        elif word in ("KEYS", "COMMAND", "INFO", "CLIENT", "CONFIG", "LEASEKV.DUMP"):
            self.work += self.scale.work // 20 if word in ("KEYS", "LEASEKV.DUMP") else 100 * KIB
        elif word == "value":
            return "w" * self.size
        flags = "flags={'no-writes'}, " if "_RO" in self.name else ""
        function = f"{{function_name='f', {flags}callback=function(KEYS, ARGV) {self.script} end}}"
        return {
            "new": f"new:{self.tag}:{CLIENT.decode()}",
            "same": self.last_key,
            "member": "??????",
            "name": f"name:{self.tag}:??????",
            "id": "1??????",
            "count": str(self.count),
            "-count": str(-self.count),
            "repeats": str(self.repeats),
            "text": self.script,
            "sha": hashlib.sha1(self.script.encode()).hexdigest(),
            "library": f"#!lua name=lib\nredis.register_function{function}",
            "password": PASSWORD,
        }.get(word, word)
