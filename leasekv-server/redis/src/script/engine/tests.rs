//! Scenarios of scripts that run once. Random scripts are compared with a real Redis in `tests/redis`.

use super::*;
use crate::reply::Protocol;
use crate::script::{self, Script, sha1};

const MIB: usize = 1 << 20;

/// Echoes commands: `redis.call('get', 'key')` returns `"get key"`, and `MGET` returns its keys. Its clock is the
/// number of polls.
struct Echo {
    polls_left: usize,
    bytes: usize,
    calls: usize,
    protocol: Protocol,
}

impl Echo {
    fn new(polls_left: usize, bytes: usize) -> Echo {
        Echo { polls_left, bytes, calls: 0, protocol: Protocol::Resp2 }
    }

    /// Runs a script, and returns its reply, or the name of the limit that it has reached.
    fn eval(&mut self, text: &str) -> String {
        let mut bytes = Vec::new();
        let mut reply = Reply::new(self.protocol, &mut bytes);
        let (sha1, text) = (&sha1(text.as_bytes()), text.as_bytes());
        let args: [&[u8]; 5] = [b"evalsha", b"", b"1", b"key", b"arg"];
        match script::run(Script { sha1, text }, &args, false, 0, self, &mut reply) {
            Ok(()) => String::from_utf8_lossy(&bytes).trim_end().to_owned(),
            Err(Failure::Error(error)) => format!("-{}", String::from_utf8_lossy(error.text())),
            Err(failure) => format!("{failure:?}"),
        }
    }
}

impl Runner for Echo {
    fn call(&mut self, spec: &'static Spec, args: &[&[u8]], reply: &mut Reply<'_>) {
        assert_ne!(spec.name, "dbsize", "a fault in a command");
        self.calls += 1;
        match spec.name {
            "mget" => {
                reply.array(args.len() - 1);
                args[1..].iter().for_each(|key| reply.bulk_or_null(Some(*key).filter(|key| *key != b"missing")));
            }
            "lrange" => {
                reply.array(4);
                (0..4).for_each(|byte| reply.bulk(&vec![byte; 64 << 10]));
            }
            // Its key is the encoded reply.
            "type" => reply.encoded(args[1]),
            "smembers" => {
                reply.set(1);
                reply.null();
            }
            _ => reply.bulk(&args.join(&b' ')),
        }
    }

    fn allowance(&mut self, _: usize) -> Option<usize> {
        self.polls_left = self.polls_left.checked_sub(1)?;
        Some(self.bytes)
    }
}

fn eval(text: &str) -> String {
    Echo::new(usize::MAX, 256 * MIB).eval(text)
}

/// Returns a Lua expression as `tostring` shows it.
fn shown(expression: &str) -> String {
    let reply = eval(&format!("return {{ok = tostring({expression})}}"));
    reply.strip_prefix('+').unwrap_or(&reply).to_owned()
}

#[test]
fn the_whole_language_is_there() {
    for (expression, expected) in [
        ("redis.call('get', KEYS[1]) .. ARGV[1] .. 2^3", "get keyarg8"),
        ("redis.call('select', 1) .. redis.call('info')", "select 1info"),
        ("tostring({}) ~= tostring({})", "true"),
        ("type(next({[{}] = 1}))", "table"),
        ("#cmsgpack.pack({[{}] = 1})", "3"),
        ("setmetatable({}, {__concat = function() return 7 end}) .. 1", "7"),
        ("coroutine.wrap(function() coroutine.yield(redis.call('get', 1)) end)()", "get 1"),
        ("next(redis) ~= nil and _VERSION", "Lua 5.1"),
        ("collectgarbage('count') > 0", "true"),
        ("loadstring('return KEYS[1]')()", "key"),
        ("loadstring(string.dump(function() end))", "nil"),
        ("select(2, pcall(redis.call, 'nope'))", "ERR Unknown Redis command called from script"),
        ("select(2, xpcall(redis.call, type))", "table"),
        (
            "select(2, coroutine.resume(coroutine.create(function() cjson.decode('[') end))):sub(1, 14)",
            "user_script:1:",
        ),
    ] {
        assert_eq!(shown(expression), expected, "{expression}");
    }
}

#[test]
fn the_extremes_of_unpack_and_of_long_brackets_work() {
    for range in ["0, 2^31 - 1", "-2, 2^31 - 1", "-2^31, -1"] {
        assert!(shown(&format!("unpack({{1}}, {range})")).contains("too many results to unpack"), "{range}");
    }
    assert_eq!(shown("unpack({1, [-2^31] = 'low'}, -2^31, -2^31)"), "low");
    assert_eq!(shown("select('#', unpack({}, 2^31 - 2, 2^31 - 1))"), "2");
    let level = "=".repeat(100_000);
    assert_eq!(shown(&format!("--[{level}[ ]] ]{level}] [{level}[a]=]b]{level}]")), "a]=]b");
}

#[test]
fn a_chunk_keeps_its_name_while_garbage_is_collected() {
    let text = "local parts = {'', 'error(1)'}
        local function read() collectgarbage() return table.remove(parts) end
        return select(2, pcall(load(read, '=na' .. 'me')))";
    assert_eq!(eval(text), "$9\r\nname:1: 1");
}

#[test]
fn json_escapes_a_byte_whatever_else_its_string_has() {
    let script = "local wrong = 'wrong:' for byte = 0, 255 do
        local text = string.char(byte)
        if cjson.encode(text):sub(1, -2) ~= cjson.encode(text .. '/'):sub(1, -4) then wrong = wrong .. byte end
        end return wrong";
    assert_eq!(eval(script), "$6\r\nwrong:");
}

#[test]
fn server_is_another_name_of_redis() {
    assert_eq!(shown("server == redis and server.call('get', 1) .. server.pcall('get', 2)"), "get 1get 2");
    assert!(eval("server.call = nil").contains("readonly table"));
    assert_eq!(eval("local server = 1 return server"), ":1");
}

#[test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs --features all-tests")]
fn endless_work_is_stopped_whatever_it_catches() {
    for text in [
        "while true do end",
        "while true do pcall(function() while true do end end) end",
        "local function f() while true do end end while true do xpcall(f, f) end",
        "local function f() while true do end end xpcall(error, f) return 1",
        "return pcall(function() while true do end end)",
        "while true do coroutine.resume(coroutine.create(function() while true do end end)) end",
        "repeat redis.pcall('get', 'a') until false",
        "return ('a'):rep(1000):find(('a*'):rep(20) .. 'b')",
        "return ('a'):rep(1000):gsub(('a-'):rep(20) .. 'b', '')",
        "return ('('):rep(1e6):find('%b()')",
        "return ('a'):rep(1e6):find('[' .. ('b'):rep(1e6) .. 'a]*c')",
        "return ('a'):rep(4e6):find(('a'):rep(2e6) .. 'b', 1, true)",
        "return ('a'):rep(1e6):gsub('', ('%0'):rep(1e6))",
        "table.insert({}, -2e9, 1)",
        "local t = {} for i = 1, 9 do t[i] = t end cmsgpack.pack(t)",
        "local t = {} for i = 1, 60 do t = {t, t} end cjson.encode(t)",
        "local t = {} for i = 1, 60 do t = {t, t} end return t",
        "loadstring('return ' .. ('a or '):rep(5e4) .. 'b')",
    ] {
        assert_eq!(Echo::new(500, 256 * MIB).eval(text), "Stopped", "{text}");
    }
}

/// An instruction can take as long as a scan of the largest value, so the polls must come after fewer instructions.
#[test]
fn large_values_make_polls_more_frequent() {
    let polls = |setup: &str, rounds: usize| {
        let mut echo = Echo::new(usize::MAX, 256 * MIB);
        echo.eval(&format!("local s = {setup} for i = 1, {rounds} do end"));
        usize::MAX - echo.polls_left
    };
    assert!(polls("'x'", 10_000) < 20);
    assert!(polls("('x'):rep(2e7)", 10_000) > 10_000);
}

#[test]
fn a_stopped_script_calls_no_more_commands() {
    let mut echo = Echo::new(50, MIB);
    let text = "pcall(function() while true do end end) redis.call('del', 'a')";
    assert_eq!((echo.eval(text).as_str(), echo.calls), ("Stopped", 0));
}

#[test]
fn memory_is_limited_inside_and_outside_of_lua() {
    for text in [
        "local t = {} for i = 1, 1e9 do t[i] = i end",
        "local t while true do t = {t} end",
        "while true do s = s .. s end",
        "pcall(string.rep, s, 1e9) return 1",
        "pcall(function() while true do s = s .. s end end) return 1",
        "coroutine.resume(coroutine.create(function() while true do s = s .. s end end)) return 1",
        "return #table.concat(many)",
        "return #s:gsub('x', s)",
        "return #string.format(('%s'):rep(1000), unpack(many))",
        "return #cjson.encode(many)",
        "return #cjson.encode(('\\0'):rep(2e6))",
        "return #cjson.decode('[' .. ('[],'):rep(1e6) .. '1]')",
        "return #cmsgpack.pack(many)",
        "return #struct.pack(('s'):rep(1000), unpack(many))",
        "redis.pcall('del', unpack(many))",
        "return many",
        "for i = 1, 1000 do many[i] = {err = s} end return many",
        "local function f(...) return 1 + f(1, ...) end f(unpack(many))",
    ] {
        let setup = "local s, many = ('x'):rep(1e6), {} for i = 1, 1000 do many[i] = s end";
        let mut echo = Echo::new(usize::MAX, 8 * MIB);
        assert_eq!(echo.eval(&format!("{setup} {text}")), "OutOfMemory", "{text}");
        assert_eq!(echo.calls, 0);
    }
}

#[test]
fn garbage_does_not_count() {
    for text in [
        "local s = ('x'):rep(1e6) for i = 1, 300 do local t = s .. i end return 1",
        "collectgarbage('stop') for i = 1, 1e6 do local t = {i} end return 1",
        "local s = ('x'):rep(1e6) for i = 1, 100 do redis.call('get', s .. i) end return 1",
    ] {
        assert_eq!(Echo::new(usize::MAX, 8 * MIB).eval(text), ":1", "{text}");
    }
}

#[test]
fn the_copy_of_a_new_string_counts_as_memory() {
    let eval = |text| Echo::new(usize::MAX, 32 * MIB).eval(text);
    assert_eq!(eval("return #('x'):rep(15e6)"), ":15000000");
    assert_eq!(eval("return #('x'):rep(30e6)"), "OutOfMemory");
}

#[test]
fn memory_is_given_back() {
    eval("return #('x'):rep(5e7)");
    assert!(ENGINE.take().is_none());
    for number in 0..=MAX_SCRIPTS {
        script::check(format!("return {number}").as_bytes()).expect("a valid script");
    }
    let engine = ENGINE.take().expect("an engine");
    assert_eq!(engine.scripts.borrow().functions.len(), 1);
}

#[test]
fn deep_recursion_is_an_ordinary_error() {
    for text in [
        "local function f() return 1 + f() end f()",
        "local function f() ('x'):gsub('x', f) end f()",
        "local function f() coroutine.wrap(f)() end f()",
        "local function f() table.sort({1, 2}, f) end f()",
        "local function f() return tostring(setmetatable({}, {__tostring = f})) end f()",
        "local function f() ('x'):gsub('x', f) end error(select(2, xpcall(f, f)))",
        "return ('a'):rep(1e6):find(('a?'):rep(1e6))",
        "assert(loadstring(('('):rep(1e6)))",
        "local t = {} t[1] = t return t",
        "local t = {} t[1] = t cjson.encode_max_depth(1e9) cjson.encode(t)",
        "cjson.decode_max_depth(1e9) cjson.decode(('['):rep(1e6))",
        "unpack({}, -2^31, 2^31 - 1)",
        "error({})",
    ] {
        assert!(eval(text).starts_with("-ERR"), "{text}: {}", eval(text));
    }
}

#[test]
fn a_large_stack_has_room_for_as_many_nested_callbacks_as_redis() {
    let nested = |depth: usize| {
        eval(&format!(
            "local function f(n) return n == 0 and 'a' or (('x'):gsub('x', function() return f(n - 1) end)) end \
             return f({depth})"
        ))
    };
    let thread = std::thread::Builder::new().stack_size(8 * MIB);
    let replies = thread.spawn(move || [nested(190), nested(1_000)]);
    let [within, beyond] = replies.expect("a thread").join().expect("no panic");
    assert_eq!(within, "$1\r\na");
    for reply in [beyond, nested(1_000)] {
        assert!(reply.contains("C stack overflow"), "{reply}");
    }
}

#[test]
fn a_call_can_have_thousands_of_arguments() {
    let many = "local t = {} for i = 1, 7999 do t[i] = 'k' end";
    let twice = "local function f(n, ...) if n == 0 then return #redis.call('del', ...) end \
        return f(n - 1, 'k', ...) end";
    assert_eq!(eval(&format!("{many} {twice} return f(500, unpack(t))")), format!(":{}", 3 + 2 * 8_499));
    assert!(eval(&format!("{many} t[8000] = 'k' unpack(t)")).contains("too many results to unpack"));
}

#[test]
fn a_script_leaves_nothing_for_the_next_one() {
    for text in [
        "x = 1",
        "KEYS = nil",
        "string.rep = nil",
        "rawset(_G, 'x', 1)",
        "table.insert(redis, 1)",
        "setmetatable(_G, nil)",
        "setmetatable(coroutine, {})",
        "getmetatable('').__index = nil",
        "getmetatable(_G).__index = nil",
        "loadstring('x = 1')()",
    ] {
        assert!(eval(text).contains("Attempt to modify a readonly table"), "{text}");
    }
    for name in ["debug", "getfenv", "io", "loadfile", "newproxy", "require", "setfenv"] {
        assert!(shown(name).contains("nonexistent global variable"), "{name}");
    }
    eval("redis.setresp(3) KEYS[1] = 'other' cjson.encode_number_precision(2)");
    assert_eq!(eval("return {false, KEYS[1]}"), "*2\r\n$-1\r\n$3\r\nkey");
    assert_eq!(shown("cjson.encode(1/3)"), "0.33333333333333");
}

#[test]
fn random_numbers_differ_between_scripts_unless_seeded() {
    let first_of_thread = || std::thread::spawn(|| shown("math.random()")).join().expect("no panic");
    assert_ne!(first_of_thread(), first_of_thread());
    let seeded = "math.randomseed(5) return math.random(1e9)";
    let (first, after_first) = (eval(seeded), shown("math.random()"));
    assert_eq!(eval(seeded), first);
    assert_ne!(shown("math.random()"), after_first);
}

/// Lua 5.1 by itself hashes only 32 bytes of a string. Keys that differ elsewhere collide, and `pairs` then returns
/// them in an order that does not depend on these bytes.
#[test]
fn all_bytes_of_a_string_are_hashed() {
    for len in [700, 5000] {
        let order = |first: usize| {
            eval(&format!(
                "local t, order = {{}}, {{}} \
                 for i = 1, 50 do t[string.char(i + {first}) .. ('x'):rep({len})] = i end \
                 for _, i in pairs(t) do order[#order + 1] = i end return order"
            ))
        };
        assert_ne!(order(0), order(100));
    }
}

#[test]
#[should_panic(expected = "a fault in a command")]
fn a_script_cannot_catch_a_panic() {
    eval("pcall(redis.call, 'dbsize') return 1");
}

#[test]
fn reused_memory_keeps_values_apart_and_is_freed_with_the_state() {
    let script = "local kept = {}
        for i = 1, 6000 do
            local row = {}
            for j = 1, i % 9 do row[j] = string.rep('x', (i * j) % 600) .. i end
            kept[i % 50] = row
            for j, text in ipairs(kept[(i - 49) % 50] or {}) do
                assert(text == string.rep('x', ((i - 49) * j) % 600) .. i - 49)
            end
        end
        kept = nil
        collectgarbage()
        return 1";
    let run = || {
        assert_eq!(eval(script), ":1");
        ENGINE.set(None);
    };
    run();
    assert_eq!(allocation_counter::measure(run).bytes_current, 0);
}

#[test]
fn numbers_are_passed_to_commands_as_in_redis_7_4() {
    let numbers = "0, 'a', -1 * tonumber('0'), -7, 0.1, 2^53, 1e17 - 16, 1e17, -2^63, 1/0";
    assert_eq!(
        shown(&format!("redis.call('del', {numbers})")),
        "del 0 a 0 -7 0.1 9007199254740992 99999999999999984 100000000000000000 -9223372036854776000 inf"
    );
}

/// In Redis, these tables grow with each element. Where `#` finds the end of a table with holes depends on its capacity.
#[test]
fn lists_have_the_capacity_of_a_table_that_has_grown() {
    let compare = "local function compare(list, words)
            local grown = {}
            for i, word in ipairs(words) do grown[i] = word ~= 'missing' and word or nil end
            for i = 1, 2 * #words + 2 do
                assert(#list == #grown, #words)
                local at = i * 7919 % (2 * #words + 1) + 1
                list[at], grown[at] = i % 3 == 0 or nil, i % 3 == 0 or nil
            end
        end
        local words = {unpack(ARGV)}
        compare(ARGV, words)
        if #words == 0 then return end
        compare(redis.call('mget', unpack(words)), words)
        redis.setresp(3)
        for i = 1, #words do words[i] = i % 4 == 1 and 'a' or 'missing' end
        compare(redis.call('mget', unpack(words)), words)";
    let (sha1, text) = (&sha1(compare.as_bytes()), compare.as_bytes());
    for len in (0..40).chain([1023, 1024, 1025, 3000]) {
        let args = [vec![&b"evalsha"[..], b"", b"0"], vec![b"a"; len]].concat();
        let (mut echo, mut bytes) = (Echo::new(usize::MAX, 256 * MIB), Vec::new());
        let reply = &mut Reply::new(Protocol::Resp2, &mut bytes);
        script::run(Script { sha1, text }, &args, false, 0, &mut echo, reply).expect("the same lengths");
    }
}

#[test]
fn values_pass_without_an_allocation_each() {
    let text = b"for i = 1, 10 do redis.call('mget', 1, 2, unpack(KEYS)) end return redis.pcall('mget', unpack(ARGV))";
    let args = [vec![&b"evalsha"[..], b"", b"20"], vec![b"word"; 40]].concat();
    let (sha1, mut bytes) = (&sha1(text), Vec::new());
    let mut run = || {
        for _ in 0..100 {
            bytes.clear();
            let (mut echo, mut reply) = (Echo::new(usize::MAX, MIB), Reply::new(Protocol::Resp2, &mut bytes));
            script::run(Script { sha1, text }, &args, false, 0, &mut echo, &mut reply).expect("a result");
        }
    };
    run();
    // Each run passes more than 500 values. Lua itself may need two blocks for each of its 13 tables.
    let allocations = allocation_counter::measure(run).count_total;
    assert!(allocations <= 100 * 2 * 13, "{allocations}");
}

#[test]
fn a_reply_that_no_table_can_hold_is_an_error() {
    assert_eq!(shown("redis.setresp(3) or select(2, pcall(redis.call, 'smembers', 'a'))"), "table index is nil");
}

#[test]
fn a_weak_table_in_a_result_has_the_announced_length() {
    let text = "local kept = {} local weak = setmetatable({('x'):rep(1e6), kept}, {__mode = 'v'})
        collectgarbage() return {map = weak}";
    // With this limit, the copy of the string in the reply makes the collector run.
    let reply = Echo::new(usize::MAX, 2_800_000).eval(text);
    assert_eq!(reply.replace('x', ""), "*4\r\n:1\r\n$1000000\r\n\r\n$-1\r\n$-1");
}

/// Runs scripts that fail in the middle of a call, `count` times each.
fn check_that_failed_calls_leak_nothing(count: usize) {
    let many = "local t = {'mget'} for i = 2, 40 do t[i] = i + 0.5 end";
    let cases = [
        (format!("{many} t[40] = {{}} redis.call(unpack(t))"), "must be strings or integers"),
        (format!("{many} t[1] = 'get' return redis.pcall(unpack(t))"), "Wrong number of args"),
        ("return {err = select(2, pcall(redis.call, 'nope', 1))}".to_owned(), "Unknown Redis command"),
        ("coroutine.wrap(function() redis.call('get', false) end)()".to_owned(), "must be strings or integers"),
        ("redis.setresp(3) redis.call('smembers', 1)".to_owned(), "table index is nil"),
        ("local function f() string.gsub('x', 'x', f) end f(redis.call('get', 1))".to_owned(), "C stack overflow"),
        ("local t = {} t[1] = t return {map = {key = t}}".to_owned(), "more than 500 levels"),
        (format!("{many} while true do pcall(redis.call, unpack(t)) end"), "Stopped"),
        ("redis.pcall('lrange', 'key', 0, -1)".to_owned(), "OutOfMemory"),
    ];
    // The memory of Lua's state without its garbage, in KiB.
    let state_size = || shown("collectgarbage() and collectgarbage() and collectgarbage('count')");
    for (text, expected) in cases {
        let polls = if expected == "Stopped" { 3 } else { usize::MAX };
        let repeat = |count| {
            for _ in 0..count {
                let reply = Echo::new(polls, 300 << 10).eval(&text);
                assert!(reply.contains(expected), "{text}: {reply}");
            }
            // Each collection halves the stacks that a deep recursion has left.
            (0..10).map(|_| state_size().parse::<f64>().expect("a number")).fold(f64::MAX, f64::min)
        };
        let run = || {
            let (before, after) = (repeat(2), repeat(count));
            // The size at which the stacks stop shrinking varies a little.
            assert!(after < before + 1.0, "{text}: from {before} to {after} KiB");
            ENGINE.set(None);
        };
        repeat(1);
        ENGINE.set(None);
        assert_eq!(allocation_counter::measure(run).bytes_current, 0, "{text}");
    }
}

#[test]
fn failed_calls_leak_nothing() {
    check_that_failed_calls_leak_nothing(100);
}

#[test]
#[ignore = "slow"]
fn failed_calls_leak_nothing_in_100_000_repetitions() {
    check_that_failed_calls_leak_nothing(100_000);
}

#[test]
fn each_kind_of_reply_becomes_the_value_that_it_is_in_redis() {
    for (reply, expression, expected) in [
        ("+fine", "it.ok", "fine"),
        ("-WRONG", "it.err", "WRONG"),
        (":-7", "it + 1", "-6"),
        ("$4 a b", "#it", "4"),
        ("$0 ", "it == ''", "true"),
        ("$-1", "it", "false"),
        ("*-1", "it", "false"),
        ("_", "it", "nil"),
        (",1.5", "it.double", "1.5"),
        (",-inf", "it.double", "-inf"),
        ("=7 txt:abc", "it.verbatim_string.format .. '/' .. it.verbatim_string.string", "txt/abc"),
        ("*0", "cjson.encode(it)", "{}"),
        ("*4 *2 :1 $1 a $-1 +b :2", "cjson.encode(it)", r#"[[1,"a"],false,{"ok":"b"},2]"#),
        ("%2 $1 a *1 :1 $1 b :2", "it.map.a[1] .. it.map.b", "12"),
        ("*2 ~2 $1 a $1 b :3", "it[1].set.a and it[1].set.b and it[2]", "3"),
    ] {
        let encoded = format!("{reply} ").replace(' ', "\r\n");
        let call = format!("(function(it) return {expression} end)(redis.pcall('type', {encoded:?}))");
        assert_eq!(shown(&call), expected, "{reply}");
    }
}

#[test]
fn each_kind_of_result_becomes_the_reply_that_it_is_in_redis() {
    for (result, replies) in [
        ("{3.9, -3.9, '4'}", ["*3 :3 :-3 $1 4"; 2]),
        ("{1, nil, 2}", ["*1 :1"; 2]),
        ("{true, false, type}", ["*3 :1 $-1 $-1", "*3 :1 _ _"]),
        ("redis.setresp(3) or {true, false}", ["*2 :1 :0", "*2 #t #f"]),
        (r"{ok = 'a\rb\nc\0d'}", ["+a b c"; 2]),
        ("{{err = 'E x', ok = 'a'}, 1}", ["*2 -E x :1"; 2]),
        ("{5, ok = 1, double = 'x', map = 1, verbatim_string = {}}", ["*1 :5"; 2]),
        ("{double = 0.1}", ["$3 0.1", ",0.1"]),
        ("{map = {a = {1}}}", ["*2 $1 a *1 :1", "%1 $1 a *1 :1"]),
        ("{set = {a = 5}}", ["*1 $1 a", "~1 $1 a"]),
        ("{big_number = '12'}", ["$2 12", "(12"]),
        ("{verbatim_string = {format = 'mkd', string = 'ab'}}", ["$2 ab", "=6 mkd:ab"]),
    ] {
        let reply = |protocol| Echo { protocol, ..Echo::new(usize::MAX, MIB) }.eval(&format!("return {result}"));
        assert_eq!([Protocol::Resp2, Protocol::Resp3].map(|it| reply(it).replace("\r\n", " ")), replies, "{result}");
    }
}

#[test]
fn a_result_has_up_to_500_levels_and_json_and_messagepack_1000() {
    let nest =
        "local function nest(n, key) local t = {} for i = 2, n do t = key and {[key] = {t}} or {t} end return t end";
    for (expression, levels, error) in [
        ("nest(LEVELS)", 500, "more than 500 levels"),
        ("nest(LEVELS, 'map')", 500, "more than 500 levels"),
        ("#cjson.encode(nest(LEVELS))", 1_000, "excessive nesting"),
        ("#cjson.decode(('['):rep(LEVELS) .. (']'):rep(LEVELS))", 1_000, "too many nested"),
        (r"#cmsgpack.unpack(('\145'):rep(LEVELS) .. '\1')", 1_000, "Too many nested"),
        (r"#cmsgpack.unpack(('\129\1'):rep(LEVELS) .. '\1')", 1_000, "Too many nested"),
    ] {
        let texts =
            [levels, levels + 1].map(|it| format!("{nest} return {}", expression.replace("LEVELS", &it.to_string())));
        let replies = std::thread::Builder::new().stack_size(8 * MIB).spawn(move || texts.map(|text| eval(&text)));
        let [within, beyond] = replies.expect("a thread").join().expect("no panic");
        assert!(!within.starts_with('-') && beyond.contains(error), "{expression}: {within:.99}, {beyond:.99}");
    }
    // As in Redis, `pack` writes nil in place of the seventeenth level.
    assert_eq!(eval(&format!(r"{nest} return cmsgpack.pack(nest(20)) == ('\145'):rep(16) .. '\192'")), ":1");
}

#[test]
fn tables_beside_each_other_do_not_count_as_levels() {
    for (element, reply) in
        [("{7}", "*1 :7"), ("{map = {7}}", "*2 :1 :7"), ("{set = {7}}", "*1 :1"), ("{ok = 'a'}", "+a")]
    {
        for result in ["t", "cjson.decode(cjson.encode(t))", "cmsgpack.unpack(cmsgpack.pack(t))"] {
            let found = eval(&format!("local t = {{}} for i = 1, 1100 do t[i] = {element} end return {result}"));
            assert!(
                found.replace("\r\n", " ") == format!("*1100{}", format!(" {reply}").repeat(1_100)),
                "{result} of {element}: {found:.99}"
            );
        }
    }
    let wide = r"'*1100\r\n' .. ('%1\r\n:1\r\n*1\r\n:7\r\n'):rep(1100)";
    assert_eq!(shown(&format!("redis.call('type', {wide})[1100].map[1][1]")), "7");
}

#[test]
fn compiled_scripts_are_forgotten_beyond_8_mib_of_text() {
    let comment = vec![b'-'; 4 * MIB];
    for (name, body, count) in [("a", &comment[..], 1), ("b", &comment, 2), ("c", b" ", 1), ("d", b" ", 2)] {
        check(name, body).expect("a valid script");
        let engine = ENGINE.take().expect("an engine");
        assert_eq!(engine.scripts.borrow().functions.len(), count, "{name}");
        ENGINE.set(Some(engine));
    }
}
