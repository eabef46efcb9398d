//! Sends random requests about functions to a server and to Redis 7.4, and compares the replies.

use rand::rngs::Xoshiro256PlusPlus;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

use super::releases::Release;
use super::replies::{show, split};
use super::server::Redis;
use super::setting::{Connection, Setting};
use crate::cluster::{Cluster, STANDALONE};

const ROUNDS: u64 = 60;
const REQUESTS: usize = 100;

/// In all templates, `%` and a letter is replaced by one of the [`choices`]. `|` separates the words of a request.
const REQUEST: &[&str] = &[
    "function|load|%T",
    "function|load|replace|%T",
    "FUNCTION|LOAD|REPLACE|%T",
    "function|load|replace|%T",
    "function|load|%O|%O|%T",
    "function|delete|%L",
    "function|flush|%O",
    "function|flush|%O|%O",
    "function|list",
    "function|list|withcode",
    "function|list|%O|%O",
    "function|list|%O|%O|%O",
    "function|list|libraryname|%P|%O",
    "function|stats",
    "function|%S",
    "fcall|%F|1|k|v",
    "fcall|%F|1|k|v",
    "fcall|%F|2|k|l|1|2",
    "fcall|%F|%N|k",
    "fcall_ro|%F|1|k|v",
    "FCALL_RO|%F|%N",
    "fcall|%F",
    "eval|return redis.pcall('fcall', 'f', 0)|1|k",
    "eval|return redis.pcall('function', 'list')|0",
    "mget|k|l",
    "command|getkeys|fcall|f|2|a|b|c",
];

fn choices(letter: char) -> &'static [&'static str] {
    match letter {
        'T' => &["%H\n%R", "%H\n%R", "%H\n%R\n%R", "%H\n%R\n%R", "%H\n%R\n%X", "%H\n%X\n%R", "%H\n%X", "%I\n%R", "%I"],
        'H' => &["#!lua name=%L", "#!lua name=%L", "#!LUA  NAME=\"%L\" \r"],
        'I' => &[
            "",
            "#!",
            "#!lua",
            "#! name=a",
            "#!js name=a",
            "#!js name=-",
            "#!lua name=",
            "#!lua name=a-b",
            "#!lua name='a",
            "#!lua name=a name=b",
            "#!lua name=a flags=no-writes",
            "#!lua name",
            " #!lua name=a",
        ],
        'L' => &["a", "b", "A", "lib_1"],
        // Redis picks by chance among names in one library that differ only in case.
        'D' => &["f", "G", "h", "i_1", "7"],
        'F' => &["f", "F", "g", "G", "h", "i_1", "7", "missing"],
        'R' => &[
            "redis.register_function('%D', function(keys, args) %B end)",
            "redis.register_function{function_name='%D', callback=function(keys, args)\n%B\nend, %A}",
            "redis.register_function{function_name='%D', callback=function(keys, args) %B end, flags={'no-writes'}}",
            // After a tail call of `register_function`, only Redis' error would name the line.
            "local r = redis r.register_function('%D', function() return (r.%M) end)",
        ],
        'M' => &["LOG_WARNING", "call", "register_function('x', function() end)"],
        'A' => &[
            "",
            "description='text'",
            "description=''",
            "description=5",
            "DESCRIPTION='x'",
            "flags={}",
            "flags={'NO-WRITES'}",
            "flags={'allow-cross-slot-keys', 'allow-stale', 'no-writes', 'allow-oom', 'no-cluster'}",
            "flags={'allow-oom'}",
            "flags={'x'}",
            "flags={{}}",
            "flags='no-writes'",
            "description={}",
            "other=1",
            "1",
            "[true]=1",
        ],
        'X' => &[
            "redis.register_function()",
            "redis.register_function('f')",
            "redis.register_function('f', 1)",
            "redis.register_function({}, function() end)",
            "redis.register_function('f', function() end, 1)",
            "redis.register_function('a b', function() end)",
            "redis.register_function(8, function() end)",
            "redis.register_function{function_name='f'}",
            "redis.register_function{callback=function() end}",
            "redis.register_function{function_name='f', callback=1}",
            "redis.call('ping')",
            "redis.setresp(3)",
            "x = 1",
            "redis.x = 1",
            "local x = KEYS",
            "local x = math",
            "local x = _G",
            "local x = pcall",
            "local x = nil + 1",
            "local x = ('a'):rep(2)",
            "local x = redis.REDIS_VERSION_NUM + 1",
            "redis.log(redis.LOG_DEBUG, 'x')",
            "redis.log()",
            "not lua",
            "do return 1 end",
        ],
        'B' => &[
            "return {keys, args}",
            "return redis.call('set', keys[1], args[1])",
            "return redis.call('get', keys[1])",
            "return redis.call('incr', keys[1])",
            "return redis.pcall('append', keys[1], 'x')",
            "return 1, 2",
            "",
            "redis.setresp(3) return redis.call('get', 'missing')",
            "return {map={a=1}}",
            "return redis.error_reply('NO x')",
            "error('x')",
            "error('x', 2)",
            "error({err='NO x'})",
            "return KEYS",
            "return ARGV",
            "x = 1",
            "redis.x = 1",
            "_G.x = 1",
            "return redis.register_function",
            "return cjson.encode(args)",
            "return redis.sha1hex(#keys)",
            "return redis.call('fcall', 'f', 0)",
            "return redis.call('function', 'flush')",
            "return keys[9].x",
            "return loadstring('return type(redis.call)')()",
        ],
        'O' => &["replace", "withcode", "WITHCODE", "libraryname", "async", "sync", "a*", "x y"],
        'P' => &["*", "a", "LIB*", "[ab]", "", "?"],
        'N' => &["0", "1", "2", "-1", "x", "01", ""],
        'S' => &["kill", "kill|x", "stats|x", "load", "delete", "delete|a|b", "unknown", "flush"],
        _ => unreachable!("a letter of a template"),
    }
}

fn fill(template: &str, rng: &mut Xoshiro256PlusPlus) -> String {
    let mut parts = template.split('%');
    let mut text = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let chosen = choices(part.chars().next().expect("a letter")).choose(rng).expect("there are some");
        text += &(fill(chosen, rng) + &part[1..]);
    }
    text
}

/// Removes what depends on the order of Redis' hash tables: that of libraries and functions, and which of several
/// functions is named as existing.
fn normalized(reply: &[u8]) -> String {
    let (head, elements) = split(reply);
    if head.starts_with(b"-ERR Function ") && head.ends_with(b" already exists\r\n") {
        return "-ERR Function … already exists".to_owned();
    }
    let mut texts = Vec::from_iter(elements.iter().map(|it| normalized(it)));
    let is_name = |word: &Vec<u8>| word.ends_with(b"\nlibrary_name\r\n") || word.ends_with(b"\nname\r\n");
    if elements.first().is_some_and(|first| split(first).1.first().is_some_and(is_name)) {
        texts.sort();
    }
    show(&head) + &texts.concat()
}

pub(crate) fn compare() {
    let (redis, cluster) = (Redis::start_release(Release::REDIS_7_4), Cluster::with_data(3, &[STANDALONE]));
    let (mut differences, mut results) = (Vec::new(), 0);
    for seed in 0..ROUNDS {
        let (rng, setting) = (&mut Xoshiro256PlusPlus::seed_from_u64(seed), Setting::of(seed));
        let mut lines = vec!["function|flush".to_owned(), "flushall".to_owned()];
        while lines.len() < REQUESTS {
            let is_transaction = rng.random_bool(0.1);
            lines.extend(is_transaction.then(|| "multi".to_owned()));
            lines.extend((0..3).map(|_| fill(REQUEST.choose(rng).expect("there are some"), rng)));
            lines.extend(is_transaction.then(|| "exec".to_owned()));
        }
        let requests = Vec::from_iter(lines.iter().map(|line| line.split('|').map(Vec::from).collect()));
        let [theirs, ours] = [redis.address(), setting.address(&cluster)].map(|address| {
            Vec::from_iter(Connection::open(address, setting).exchange(&requests).iter().map(|it| normalized(it)))
        });
        let is_result = |(line, reply): &(&String, &String)| line.starts_with("fcall") && !reply.starts_with('-');
        results += lines.iter().zip(&ours).filter(is_result).count();
        if let Some(at) = (0..lines.len()).find(|at| theirs[*at] != ours[*at]) {
            differences.push(format!("{setting:?}: {:?}\n  Redis: {}\n  here:  {}", lines[at], theirs[at], ours[at]));
        }
    }
    assert!(differences.is_empty(), "{}", differences.join("\n"));
    assert!(results > 100, "{results}");
}
