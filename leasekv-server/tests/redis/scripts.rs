//! Runs random scripts on this project's keyspace and on a real Redis 7.4, and compares the replies.

use leasekv_server::redis::script::{self, Failure, Runner, Script};
use leasekv_server::redis::{Keyspace, Kind, Protocol, Reply, Spec};
use rand::rngs::Xoshiro256PlusPlus;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

use super::answers::Both;
use super::releases::Release;
use super::server::Redis;
use super::setting::{Setting, Way};

const SEQUENCES: u64 = 2000;
const SCRIPTS: usize = 10;
/// The prelude of each test script. Its function `show` is like `tostring`, but never prints a memory address, which
/// would vary between runs.
const PRELUDE: &str = "math.randomseed(7) local a,b,c=1,'x',{} \
    local function show(v) local t=type(v) return (t=='table' or t=='function' or t=='userdata') and t or tostring(v) end\n";
/// The maximum number of differences that a failed test shows.
const MAX_SHOWN: usize = 30;

/// Templates for numeric Lua expressions. In all templates, a capital letter is a placeholder that is filled at random:
///
/// - E: an expression of any type
/// - N, S, T: an expression that is usually a number, a string or a table, respectively
/// - L, Q: a number literal, a string literal
/// - V, P, F: a variable, a pattern, a format
const NUMBERS: &[&str] = &[
    "L",
    "L",
    "L",
    "V",
    "(N+N)",
    "(N-N)",
    "(N*N)",
    "(N/N)",
    "(N%N)",
    "(N^2)",
    "-N^L",
    "-N",
    "#S",
    "#T",
    "tonumber(S)",
    "math.floor(N)",
    "math.max(N,N)",
    "math.abs(N)",
    "math.fmod(N,L)",
    "bit.band(N,N)",
    "bit.lshift(N,L)",
    "bit.bxor(N,N)",
    "string.byte(S,L)",
    "select('#',E,E)",
    "math.random(L,100)",
    "T[L]",
    "(S):len()",
    "table.getn(T)",
    "math.ceil(N)",
    "redis.call('incrby',KEYS[1],L)",
    "redis.call('strlen',KEYS[2])",
    "(N and L or 0)",
];
const STRINGS: &[&str] = &[
    "Q",
    "Q",
    "V",
    "(S..S)",
    "(S..N)",
    "(N..S..E)",
    "show(E)",
    "string.sub(S,L,L)",
    "string.rep(S,3)",
    "string.upper(S)",
    "string.reverse(S)",
    "string.format(F,E,E)",
    "string.format(F,N,S)",
    "(string.gsub(S,P,Q))",
    "string.match(S,P)",
    "(string.gsub(S,P,function(a) return E end))",
    "table.concat(T,S)",
    "redis.call('get',KEYS[1])",
    "type(E)",
    "T.a",
    "cjson.encode(E)",
    "bit.tohex(N)",
    "string.char(L,L)",
    "redis.sha1hex(S)",
    "(S):lower()",
    "string.gsub(S,P,T)",
];
const TABLES: &[&str] = &[
    "{}",
    "{E,E,E}",
    "{a=E,b=E}",
    "{E,a=E}",
    "V",
    "{string.find(S,P)}",
    "{string.find(S,Q,L,true)}",
    "{pcall(function() return E end)}",
    "{string.byte(S,1,3)}",
    "redis.call('mget',KEYS[1],KEYS[2])",
    "redis.call('lrange',KEYS[3],0,-1)",
    "redis.pcall('incr',KEYS[3])",
    "redis.pcall(S,E)",
    "cjson.decode(cjson.encode(T))",
    "{unpack(T)}",
    "redis.call('set',KEYS[1],E)",
    "{pcall(redis.call,S,S)}",
    "redis.error_reply(S)",
    "redis.status_reply(S)",
    "{string.match(S,P)}",
    "{select(L,E,E,E)}",
    "{math.modf(N)}",
    "{string.gsub(S,P,Q)}",
];
const OTHERS: &[&str] = &[
    "nil",
    "true",
    "false",
    "not E",
    "(N<N)",
    "(S<S)",
    "(E==E)",
    "(N>=N)",
    "(E and E)",
    "(E or E)",
    "(S~=S)",
    "redis.call('exists',KEYS[1])",
    "rawequal(E,E)",
    "next(T)",
];
const STATEMENTS: &[&str] = &[
    "V=E",
    "V=E",
    "V=N",
    "V=S",
    "V=T",
    "local t=T t[L]=E V=t",
    "local t=T t.a=E V=t",
    "if E then V=E else V=E end",
    "for i=1,3 do V=E end",
    "for i=L,3 do V=i end",
    "local t={} for k,v in pairs(T) do t[#t+1]=tostring(k)..type(v) end V=t",
    "for k,v in ipairs(T) do V=v end",
    "table.insert(T,E)",
    "local t=T table.insert(t,2,E) V=t",
    "local t=T table.remove(t,L) V=t",
    "local t={N,N,N,N,N} table.sort(t) V=t",
    "local t={N,N,N,N} table.sort(t,function(x,y) return x>y end) V=t",
    "redis.call('set',KEYS[1],E)",
    "redis.call('append',KEYS[2],S)",
    "redis.call('rpush',KEYS[3],E,S)",
    "redis.call('del',KEYS[1])",
    "redis.pcall('set',KEYS[1],S,Q)",
    "local n=0 while n<3 do n=n+1 V=E end",
    "repeat local x=E until true",
    "do local a=E V=a end",
    "for w in string.gmatch(S,P) do V=w end",
    "V,V=E,E",
    "local function f(x,...) return E,... end V=f(E,E)",
    "return E",
    "local t=setmetatable({},{__index=function(t,k) return k end}) V=t.x",
    "redis.call(S,E)",
    "error(S..'')",
    "error(S..'',0)",
    "assert(E,S)",
    "V=zqxj",
    "zqxj=E",
];

/// Handwritten scripts for cases that the random scripts do not cover.
const HANDWRITTEN: &[&str] = &[
    // The BLOCK option has no effect in scripts. And "block" is a valid name for a group, a consumer or a stream.
    "return redis.pcall('xRead', 'count', 1, 'BLOCK', 0, 'streams', 's', '$')",
    "return redis.call('xreadgroup', 'group', 'g', 'c', 'noack', 'block', 0, 'streams', 's', '>')",
    "return redis.pcall('xreadgroup', 'group', 'block', 'block', 'streams', 'block', '>')",
    "local t = {} for i = 1, 4000 do t[i] = i * 7919 % 4001 - 0.5 end table.sort(t) return {t[1], t[2000], t[4000]}",
    "local t = {} for i = 1, 2000 do t[i] = i .. '' end table.sort(t) return {t[1], t[2], t[2000]}",
    "local t = {'b', 'a\\0b', '', 'a', 'B', '\\200', 'ab'} table.sort(t) return t",
    "local t = {2, -1, 1/0, 0, 1e-9, -1/0} table.sort(t) return table.concat(t, ' ')",
    "local t = {2, 'a', 1} table.sort(t) return t",
    "local t = {'b', 'c', 'a'} table.sort(t, function(a, b) return a > b end) return t",
    "table.sort({2, 1}, false)",
    "ARGV[4] = nil return #ARGV",
    "return string.format('%s %s', 1)",
    "return string.format('%d')",
    "return cjson.encode({[true] = 1})",
    "local t = cjson.decode('[NaN, Infinity, -Infinity, -inf, 1]') return {t[1] ~= t[1], t[2] == 1/0, t[3] == -1/0, t[4] == t[3], t[5]}",
    "return cjson.decode('[nanx]')",
    "return cjson.decode('[nul]')",
    "return cjson.encode({[1] = 'a', [100] = 'b'})",
    "return {cjson.encode_sparse_array()}",
    "local t = {cjson.encode_sparse_array(nil, 3, 4)} cjson.encode_sparse_array(nil, 2, 10) return t",
    "return cjson.encode({[5] = 'a'})",
    "return cjson.encode_sparse_array('x')",
    "return cjson.encode_sparse_array(true, -1)",
    "return cjson.encode_sparse_array(true, 1, 2, 3)",
    "return cjson.encode_number_precision(15)",
    "return cjson.encode_number_precision()",
    "cjson.encode_sparse_array(true) local text = cjson.encode({[1] = 'a', [100] = 'b'}) cjson.encode_sparse_array(false) return text",
    "cjson.encode_sparse_array(false, 0) local text = cjson.encode({[20] = 'a'}) cjson.encode_sparse_array(false, 2) return text",
    "cjson.encode_number_precision(3) local text = cjson.encode({1/3, 12345}) cjson.encode_number_precision(14) return text",
    "return {cjson.encode_invalid_numbers(), cjson.decode_invalid_numbers(), cjson.encode_keep_buffer(), cjson.encode_max_depth()}",
    "local c = cjson.new() c.encode_invalid_numbers('on') return {c.encode({1/0, -1/0}), pcall(cjson.encode, 1/0)}",
    "local c = cjson.new() c.encode_max_depth(1) return {c.encode({{}})}",
    "local c = cjson.new() c.decode_max_depth(1) return {c.decode('[[]]')}",
    "local c, t = cjson.new(), {} c.decode_invalid_numbers(false) \
     for i, text in ipairs({'0x1', '-inf', 'nan', '01', '+1', '0.5', '-0'}) do t[i] = {pcall(c.decode, text)} end return t",
    "return cjson.decode('[0x1f, +1, 01, -0x10]')",
    "return cjson.encode_keep_buffer('maybe')",
    "return {_VERSION, cjson._NAME, cjson._VERSION, cmsgpack._VERSION, type(gcinfo()), type(collectgarbage('count'))}",
    "local t = {} for _, library in ipairs({redis, string, table, math, bit, cjson, struct, coroutine}) do \
     for name in pairs(library) do t[#t + 1] = name end end table.sort(t) return t",
    "local t = {} for i = 1, 40 do t[('long key '):rep(9) .. i] = i end return cjson.encode(t)",
    "local f = coroutine.wrap(function(a) return coroutine.yield(a + 1) * 2 end) return {f(1), f(4)}",
    "local t = setmetatable({}, {__mode = 'v'}) t[1] = {} collectgarbage() return #t",
    "return setmetatable({}, {__pow = function(_, b) return b end}) ^ 3",
    "return {xpcall(function() redis.call('nope') end, function(problem) return problem.err end)}",
    "return {pcall(error, {err = 'ERR mine'})}",
    "error({err = 'MINE mine'})",
    "return {pcall(unpack, {}, 1, 7997)}",
    "return {pcall(unpack, {}, 1, 7998)}",
    "return {loadstring('return +')}",
    "local parts = {'return ', '7'} return load(function() return table.remove(parts, 1) end)()",
    "rawset(_G, 'x', 1)",
    "redis.call = nil",
    "return _G[{}]",
    "return redis.pcall('blpop', 'list', 0)",
    "return {tostring(1e14), tostring(2^53), 2^48 .. ''}",
];

fn literals(kind: char) -> &'static [&'static str] {
    match kind {
        'V' => &["a", "b", "c"],
        'L' => &["0", "1", "2", "3", "-1", "10", "2.5", "1e3", "0x10", "1e15", "123456789012", "0.1", "-0", "1e100"],
        'Q' => &[
            "''",
            "'x'",
            "'abc'",
            "'10'",
            "'0x1F'",
            "'a,b;c'",
            "' 7 '",
            "'%d'",
            "'%1'",
            "'%0%0'",
            "'key=value'",
            "\"a\\0b\"",
            "'[[..]]'",
            "[[x\ny]]",
            "'\\\\\"/'",
            "'get'",
            "'1.50'",
        ],
        'P' => &[
            "'%w+'",
            "'a'",
            "'(%w)(%w)'",
            "'%d*'",
            "'.'",
            "'^a'",
            "'c$'",
            "'[^,]+'",
            "'()'",
            "'(%a+)=(%a+)'",
            "'.-b'",
            "'%f[%w]%w+'",
            "'[a-c]?'",
            "'%s*'",
            "''",
            "'('",
            "'%bxy'",
            "'[%w_]+'",
        ],
        'F' => &[
            "'%d'", "'%s'", "'%5.2f'", "'%x'", "'%g'", "'%q'", "'%-6s|'", "'%05d'", "'%+.3e'", "'%c'", "'%i %s'",
            "'%%%s'", "'%.3s'", "'%#x'", "'%.14g'", "'% d'", "'%z'", "'%10.4s'", "'%u'",
        ],
        _ => &[],
    }
}

/// Appends `template` to `to`, and fills each placeholder (a capital letter) with random Lua code.
fn expand(template: &str, depth: usize, rng: &mut Xoshiro256PlusPlus, to: &mut String) {
    let bytes = template.as_bytes();
    for (position, character) in template.char_indices() {
        // A capital letter is not a placeholder if it is part of a word such as `KEYS`.
        let is_word =
            |at: Option<usize>| at.and_then(|at| bytes.get(at)).is_some_and(|byte| byte.is_ascii_alphanumeric());
        if !"ENSTVLQPF".contains(character) || is_word(position.checked_sub(1)) || is_word(Some(position + 1)) {
            to.push(character);
            continue;
        }
        if let Some(literal) = literals(character).choose(rng) {
            to.push_str(literal);
            continue;
        }
        let templates = match character {
            'N' => NUMBERS,
            'S' => STRINGS,
            'T' => TABLES,
            _ => [NUMBERS, STRINGS, TABLES, OTHERS].choose(rng).expect("one"),
        };
        // At the depth limit, use the first template. It has no nested expressions, so the recursion ends.
        let templates = if depth == 0 { &templates[..1] } else { templates };
        let template = templates.choose(rng).expect("one");
        expand(template, depth.saturating_sub(1), rng, to);
    }
}

fn script(rng: &mut Xoshiro256PlusPlus) -> String {
    let mut text = PRELUDE.to_owned();
    for _ in 0..rng.random_range(1..5) {
        // Each statement has a block of its own, because it may be a `return`, which must be the last one in its block.
        text.push_str("do ");
        expand(STATEMENTS.choose(rng).expect("one"), 2, rng, &mut text);
        text.push_str(" end\n");
    }
    text.push_str("return {a,b,c}");
    text
}

/// Returns scripts that test the Lua libraries `cmsgpack` and `struct` with boundary values and invalid input.
fn packing_scripts() -> Vec<String> {
    let mut values = Vec::from(
        [
            "nil, true, false, type, cjson.null",
            "0.5, 0.1, 1/0, -1/0, 1e100",
            "{}, {1, nil, 3}, {[0] = 1}, {[1.5] = 1}, {a = {b = {}}, c = 2, [true] = 3, 4}",
            "(function() local t = {} t[1] = t return t end)()",
            "",
        ]
        .map(str::to_owned),
    );
    for bits in 0..=64 {
        values.push(format!("2^{bits} - 1, 2^{bits}, -2^{bits}, -2^{bits} - 1"));
    }
    for len in [0, 15, 16, 31, 32, 255, 256, 65_535, 65_536] {
        values.push(format!("('x'):rep({len})"));
    }
    for (len, key) in [(15, "i"), (16, "i"), (15, "'k' .. i"), (16, "'k' .. i")] {
        let fill = format!("for i = 1, {len} do t[{key}] = i end");
        values.push(format!("(function() local t = {{}} {fill} return t end)()"));
    }
    let mut calls = Vec::new();
    for values in values {
        calls.push(format!("cmsgpack.pack({values})"));
        calls.push(format!("cmsgpack.unpack(cmsgpack.pack({values}))"));
    }
    for marker in 0..=255 {
        for rest in ["''", r"'\0\0\0\1ab'", r"'\192\1'", r"('\224'):rep(40)"] {
            calls.push(format!(r"cmsgpack.unpack('\{marker}' .. {rest})"));
        }
    }
    calls.push(r"cmsgpack.unpack('\129' .. cmsgpack.pack(0/0, 1))".to_owned());
    for offset in -1..6 {
        calls.push(format!("cmsgpack.unpack_one('abcd', {offset})"));
        calls.push(format!("struct.unpack('!h', 'abcd', {offset})"));
        calls.extend((-1..3).map(|limit| format!("cmsgpack.unpack_limit('abcd', {limit}, {offset})")));
    }
    for mode in ["", ">", "< !", ">!2", "!3"] {
        for field in "b B h H l L T i I i3 I7 I16 i33 f d x c c0 c3 s c9999999999 ?".split(' ') {
            let format = format!("'{mode}B{field}h'");
            calls.push(format!("struct.size({format})"));
            calls.push(format!("struct.unpack({format}, 'ab')"));
            for value in ["0", "-2", "200.7", "2^40 + 1", "2^63", "'text'"] {
                let packed = format!("struct.pack({format}, 2, {value}, 3)");
                calls.push(format!("struct.unpack({format}, {packed})"));
                calls.push(packed);
            }
        }
    }
    // Return the results as MessagePack. Converting Lua values to a Redis reply would lose fractions and maps.
    let script = |call| format!("return {{cmsgpack.pack(0, {call})}}");
    calls.into_iter().map(script).collect()
}

/// Runs a script's commands in a keyspace, without limits.
struct Unlimited<'a>(&'a mut Keyspace);

impl Runner for Unlimited<'_> {
    fn call(&mut self, spec: &'static Spec, args: &[&[u8]], reply: &mut Reply<'_>) {
        match spec.kind {
            Kind::Write => self.0.write(spec, args, reply),
            _ => self.0.read(spec, args, self.0.time_ms(), reply),
        }
    }

    fn allowance(&mut self, _: usize) -> Option<usize> {
        Some(usize::MAX)
    }

    fn log_version(&self) -> u32 {
        self.0.clock().version()
    }
}

/// Returns our reply to the `EVAL` in `words`.
fn eval(keyspace: &mut Keyspace, protocol: Protocol, words: &[&str]) -> Vec<u8> {
    let args: Vec<&[u8]> = words.iter().map(|word| word.as_bytes()).collect();
    let (sha1, text) = (&script::sha1(args[1]), args[1]);
    let mut bytes = Vec::new();
    let mut reply = Reply::new(protocol, &mut bytes);
    match script::run(Script { sha1, text }, &args, false, 0, &mut Unlimited(keyspace), &mut reply) {
        Ok(()) => bytes,
        Err(Failure::Error(error)) => [b"-", error.text(), b"\r\n"].concat(),
        Err(failure) => panic!("{failure:?}"),
    }
}

pub(crate) fn compare_handwritten() {
    let redis = Redis::start_release(Release::REDIS_7_4);
    let mut both = Both::new(&redis, Protocol::Resp2);
    let mut keyspace = Keyspace::latest(0);
    let packing = packing_scripts();
    let mut differences = Vec::new();
    let in_resp2 =
        HANDWRITTEN.iter().copied().chain(packing.iter().map(String::as_str)).map(|it| (it, Protocol::Resp2));
    for (text, protocol) in in_resp2.chain(HANDWRITTEN.iter().map(|it| (*it, Protocol::Resp3))) {
        if protocol != both.redis.setting.protocol {
            both.begin(Setting { protocol, ..both.redis.setting });
        }
        let words = ["eval", text, "0", "a", "b", "c", "d", "e"];
        let command: Vec<Vec<u8>> = words.map(|word| word.as_bytes().to_vec()).to_vec();
        let ours = eval(&mut keyspace, protocol, &words);
        let theirs = both.theirs(&[command]);
        if ours != theirs {
            let [ours, theirs] = [ours, theirs].map(|reply| reply.escape_ascii().to_string());
            differences.push(format!("{protocol:?}: we answer {ours} and Redis {theirs} to\n{text}"));
        }
    }
    assert!(differences.is_empty(), "{}", differences.join("\n\n"));
}

/// Scripts store these texts, and make the names of keys from them.
pub(crate) fn compare_numbers_as_arguments() {
    const SCRIPT: &str = "for i, text in ipairs(ARGV) do \
        redis.call('set', 'k', (struct.unpack('<d', text))) ARGV[i] = redis.call('get', 'k') end return ARGV";
    let redis = Redis::start_release(Release::REDIS_7_4);
    let (mut both, mut keyspace) = (Both::new(&redis, Protocol::Resp2), Keyspace::latest(0));
    let mut rng = Xoshiro256PlusPlus::seed_from_u64(1);
    let powers = (-1_074..1_024).map(|it| 2_f64.powi(it / 2) * 2_f64.powi(it - it / 2));
    let round = powers.chain((-323..=308).map(|it| format!("1e{it}").parse().expect("a number")));
    let mut numbers = Vec::from_iter(round.flat_map(|it| [it.next_down(), it, it.next_up(), -it]));
    numbers.extend([0.0, -0.0, f64::INFINITY, f64::NEG_INFINITY, -f64::NAN]);
    for _ in 0..30_000 {
        let digits = rng.random::<u64>() >> rng.random_range(0..64);
        let decimal = format!("{digits}e{}", rng.random_range(-25..25));
        numbers.extend([decimal.parse().expect("a number"), f64::from_bits(rng.random())]);
    }
    // We give every NaN the sign that `0/0` has on x86.
    numbers.retain(|it| !it.is_nan() || it.is_sign_negative());
    for numbers in numbers.chunks(1_000) {
        let mut command = Vec::from(["eval", SCRIPT, "0"].map(Vec::from));
        command.extend(numbers.iter().map(|number| number.to_le_bytes().to_vec()));
        let replies = [both.ours(&mut keyspace, &command), both.theirs(&[command])];
        let [ours, theirs] = replies.map(|reply| String::from_utf8(reply).expect("text"));
        assert_eq!(theirs.lines().count(), 1 + 2 * numbers.len(), "{theirs}");
        ours.lines().zip(theirs.lines()).step_by(2).for_each(|(ours, theirs)| assert_eq!(ours, theirs));
    }
}

pub(crate) fn compare(protocol: Protocol) {
    let redis = Redis::start_release(Release::REDIS_7_4);
    let mut both = Both::new(&redis, protocol);
    let (mut errors, mut differences) = (0, Vec::new());
    for seed in 0..SEQUENCES {
        let mut rng = Xoshiro256PlusPlus::seed_from_u64(seed);
        let mut keyspace = Keyspace::latest(seed);
        let setting = Setting::of(seed);
        let way = if setting.way == Way::Script { Way::Plain } else { setting.way };
        let setting = Setting { protocol, way, ..setting };
        both.begin(setting);
        for _ in 0..SCRIPTS {
            let text = script(&mut rng);
            let words = ["eval", &text, "3", "k", "l", "m", "arg"];
            let command: Vec<Vec<u8>> = words.map(|word| word.as_bytes().to_vec()).to_vec();
            let ours = both.ours(&mut keyspace, &command);
            let mut theirs = both.theirs(&[command]);
            // Redis 7.4 leaves line breaks in a script's error, where we write spaces, as Redis 7.0 does.
            if let [b'-', text @ .., b'\r', b'\n'] = &mut theirs[..] {
                text.iter_mut().filter(|byte| **byte == b'\n').for_each(|byte| *byte = b' ');
            }
            errors += usize::from(ours.starts_with(b"-"));
            if ours != theirs {
                differences.push(format!(
                    "{setting:?}: we answer {:?} and Redis {:?} to\n{text}",
                    String::from_utf8_lossy(&ours),
                    String::from_utf8_lossy(&theirs),
                ));
                // After different replies, the two stores may hold different data. So skip the rest of this seed.
                break;
            }
        }
    }
    let number = differences.len();
    differences.truncate(MAX_SHOWN);
    assert_eq!(number, 0, "{}", differences.join("\n\n"));
    let count = SEQUENCES as usize * SCRIPTS;
    assert!(errors < count * 2 / 3, "{errors} of {count} scripts fail");
}
