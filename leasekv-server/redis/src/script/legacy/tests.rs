//! Scenarios of scripts in old log entries.

use super::*;
use crate::keyspace::clock::TYPES_VERSION;
use crate::reply::Protocol;
use crate::table::Spec;

/// The last version of the log whose entries hold scripts.
const VERSION: u32 = 4;

/// Runs a script, and returns its reply. Redis commands are only echoed: `redis.call('get', 'key')` returns
/// `"get key"`.
fn eval(text: &str) -> String {
    let mut bytes = Vec::new();
    let mut reply = Reply::new(Protocol::Resp2, &mut bytes);
    let mut run = |_: &Spec, args: &[&[u8]], reply: &mut Reply<'_>| {
        reply.bulk(&args.join(&b' '));
        0
    };
    let args: [&[u8]; 5] = [b"eval", text.as_bytes(), b"1", b"key", b"arg"];
    if let Err(error) = super::eval(VERSION, &args, false, 1_234_567, &mut run, &mut reply) {
        reply.error(&error);
    }
    String::from_utf8_lossy(&bytes).trim_end().to_owned()
}

/// Runs a script, and returns whether it was aborted for exceeding its step budget.
fn is_stopped(text: &str) -> bool {
    let reply = eval(text);
    reply.starts_with("-ERR the script was stopped: it may take up to 2000000 steps")
}

#[test]
fn a_script_runs_commands_and_returns_a_value() {
    assert_eq!(eval("return {KEYS[1], ARGV[1], 3.9}"), "*3\r\n$3\r\nkey\r\n$3\r\narg\r\n:3");
    assert_eq!(eval("return redis.call('get', KEYS[1])"), "$7\r\nget key");
    assert_eq!(eval("return redis.call('time')"), "*2\r\n$4\r\n1234\r\n$6\r\n567000");
}

#[test]
fn endless_loops_end_whatever_they_catch() {
    for text in [
        "while true do end",
        "local function f() error('x') end while true do pcall(f) end",
        "while true do pcall(function() while true do end end) end",
        "local function f() return pcall(f) end f() while true do end",
        "while true do xpcall(error, function() while true do end end) end",
        "repeat redis.pcall('get', 'a') until false",
    ] {
        assert!(is_stopped(text), "{text}: {}", eval(text));
    }
}

/// These scripts create huge strings with few instructions. They must be stopped, because the bytes of a string count
/// towards the limit on a script's work.
#[test]
fn strings_are_counted_before_they_are_made() {
    assert!(is_stopped("return #string.rep('x', 1e9)"));
    for text in [
        "t = s .. i",
        "t = s:upper()",
        "t = s:gsub('x', 'y', 1)",
        "t = table.concat({ s, s })",
        "t = string.format('%s', s)",
        "t = cjson.encode(s)",
        "t = cmsgpack.pack(s)",
        "t = t or cmsgpack.pack(s) cmsgpack.unpack(t)",
        "t = struct.pack('s', s)",
        "t = struct.unpack('c1000000', s)",
        "redis.call('get', s)",
    ] {
        let text = format!("local s, t = ('x'):rep(1e6) for i = 1, 160 do {text} end");
        assert!(is_stopped(&text), "{text}: {}", eval(&text));
    }
}

/// These scripts run few Lua instructions, but make expensive calls. The limit on a script's work must still stop them.
#[test]
fn work_inside_a_call_costs_steps() {
    for text in [
        "return ('a'):rep(1000):find(('a*'):rep(20) .. 'b')",
        "local t = {} for i = 1, 3000 do table.insert(t, 1, 0) end",
        "for i = 1, 400 do local u = { unpack(numbers) } end",
        "local function f(...) for i = 1, 400 do local u = { ... } end end f(unpack(numbers))",
        "for i = 1, 400 do table.concat(numbers) end",
        "local t = {} for i = 1, 9 do t[i] = t end cmsgpack.pack(t)",
        "local s = cmsgpack.pack(numbers) for i = 1, 400 do cmsgpack.unpack(s) end",
        "local s = ('b'):rep(6000) for i = 1, 400 do struct.size(s) end",
    ] {
        let text = format!("local numbers = {{}} for i = 1, 6000 do numbers[i] = i end {text}");
        assert!(is_stopped(&text), "{text}: {}", eval(&text));
    }
}

#[test]
fn scripts_see_no_addresses() {
    assert_eq!(eval("return tostring({}) .. tostring(type)"), "$13\r\ntablefunction");
    for text in [
        "for k in pairs({ [{}] = 1 }) do end",
        "return next({ [type] = 1 })",
        "return cmsgpack.pack({ [{}] = 1 })",
        "return { map = { [{}] = 1 } }",
    ] {
        assert!(eval(text).starts_with("-ERR"), "{text}: {}", eval(text));
    }
    for name in ["coroutine", "collectgarbage", "newproxy", "os", "io", "debug", "require", "dofile", "getfenv"] {
        let reply = eval(&format!("return {name}"));
        assert!(reply.contains("nonexistent global variable"), "{reply}");
    }
}

/// Scripts share one Lua interpreter, and must not be able to leave data in it. A restarted member would lack that
/// data, and so diverge from the others.
#[test]
fn a_script_leaves_nothing_for_the_next_one() {
    for text in [
        "rawset(string, 'x', 1)",
        "string.x = 1",
        "string.rep = nil",
        "table.insert(string, 1)",
        "setmetatable(string, nil)",
        "getmetatable('').__index = nil",
        "KEYS = nil",
        "redis = nil",
        "rawset(_G, 'x', 1)",
        "x = 1",
    ] {
        let reply = eval(text);
        assert!(reply.starts_with("-ERR"), "{text}: {reply}");
        assert_eq!(eval("return {rawget(string, 'x') == nil, #string, #('x'):rep(3)}"), "*3\r\n:1\r\n:0\r\n:3");
    }
    eval("math.randomseed(5) redis.setresp(3) KEYS[1] = 'other'");
    assert_eq!(eval("return {false, KEYS[1]}"), "*2\r\n$-1\r\n$3\r\nkey");
    assert_eq!(eval("return math.random(100)"), eval("return math.random(100)"));
    // A stack overflow in one script must not change how deeply later scripts can recurse.
    let deep = "local function f(n) local ok, d = pcall(f, n + 1) return ok and d or n end return f(1)";
    let recursion = "local d = 0 local function f() d = d + 1 return 1 + f() end pcall(f) return d";
    let before = [eval(deep), eval(recursion)];
    assert_eq!([eval(deep), eval(recursion)], before);
}

#[test]
fn long_strings_make_instructions_cost_more() {
    let loop_of = |text: &str| eval(&format!("local s = {text} for i = 1, 2e4 do end return #s"));
    assert_eq!(loop_of("('x'):rep(1000)"), ":1000");
    assert!(loop_of("('x'):rep(1e6)").contains("steps"));
}

#[test]
fn random_numbers_are_the_same_in_each_script() {
    let text = "return string.format('%.17g', math.random())";
    assert_eq!(eval(text), "$19\r\n0.39646477363839039");
    assert_eq!(eval(text), eval(text));
}

#[test]
fn errors_name_the_line_and_can_be_caught() {
    let sha1 = sha1(b"\nerror('boom')");
    assert_eq!(eval("\nerror('boom')"), format!("-ERR user_script:2: boom script: {sha1}, on @user_script:2."));
    assert_eq!(
        eval("local ok, problem = pcall(string.rep) return problem"),
        "$56\r\nbad argument #1 to 'rep' (string expected, got no value)"
    );
}

/// The Lua binding lets Rust code reference only a few thousand Lua values at once. Scripts must still be able to
/// receive and return more values than that.
#[test]
fn a_script_can_have_many_values() {
    let many = "local t, key = {}, KEYS[1] for i = 1, 10000 do t[i] = key end";
    assert!(eval(&format!("{many} return t")).starts_with("*10000\r\n$3\r\nkey"));
    let many = many.replace("10000", "7900");
    // Check that cached scripts do not use up the roughly 8,000 Lua values that Rust code can reference at once. The
    // call below needs 7,900 for its arguments, so it would fail if each of these 200 cached scripts took one.
    for number in 0..200 {
        eval(&format!("return {number}"));
    }
    let called = eval(&format!("{many} return #redis.call('del', unpack(t))"));
    assert_eq!(called, format!(":{}", 3 + 7_900 * 4));
    let keys = vec![&b"key"[..]; 50_000];
    let args = [&[&b"eval"[..], b"return #KEYS", b"50000"], &keys[..]].concat();
    let mut bytes = Vec::new();
    let mut reply = Reply::new(Protocol::Resp2, &mut bytes);
    super::eval(VERSION, &args, true, 0, &mut |_, _, _| 0, &mut reply).expect("a result");
    assert_eq!(bytes, b":50000\r\n");
}

#[test]
fn tables_can_be_deep() {
    let deep = |levels| format!("local t = {{}} for i = 2, {levels} do t = {{ t }} end");
    let encode = "local text = cjson.encode(t) return text == cjson.encode(cjson.decode(text))";
    assert_eq!(eval(&format!("{} {encode}", deep(1000))), ":1");
    assert!(eval(&format!("{} {encode}", deep(1001))).contains("excessive depth"));
    assert!(eval(&format!("{} return t", deep(100))).starts_with("*1\r\n*1"));
    assert!(eval(&format!("{} return t", deep(101))).contains("more than 100 levels"));
    assert!(eval("local t = {} t[1] = t return t").contains("more than 100 levels"));
}

#[test]
fn tables_beside_each_other_do_not_count_as_levels() {
    for result in ["t", "cjson.decode(cjson.encode(t))", "cmsgpack.unpack(cmsgpack.pack(t))"] {
        let found = eval(&format!("local t = {{}} for i = 1, 1100 do t[i] = {{7}} end return {result}"));
        assert!(found == format!("*1100{}", "\r\n*1\r\n:7".repeat(1_100)), "{result}: {found:.99}");
    }
}

#[test]
fn each_kind_of_result_keeps_its_reply() {
    for (result, reply) in [
        ("{3.9, true, false, nil, 2}", "*3 :3 :1 $-1"),
        ("redis.setresp(3) or {true, false}", "*2 :1 :0"),
        (r"{{ok = 'a\nb\0c'}, {err = 'E x', ok = 'a'}}", "*2 +a b -E x"),
        ("{{double = 2}, {double = 1.5}, {big_number = '12'}}", "*3 $1 2 $3 1.5 $2 12"),
        ("{{map = {a = 5}}, {set = {a = 5}}}", "*2 *2 $1 a :5 *1 $1 a"),
        ("{verbatim_string = {format = 'txt', string = 'ab'}}", "$2 ab"),
    ] {
        assert_eq!(eval(&format!("return {result}")).replace("\r\n", " "), reply, "{result}");
    }
}

#[test]
fn every_nan_is_packed_as_the_same_bytes() {
    for pack in ["cmsgpack.pack(", "struct.pack('d',", "struct.pack('f',"] {
        let text = format!("local nan = 0/0 return {pack} nan) == {pack} -nan)");
        assert_eq!(eval(&text), ":1", "{text}");
    }
}

/// Lua cuts the indices to 32 bits, so a range that is empty for the budget can have billions of elements.
#[test]
fn the_range_of_unpack_does_not_overflow() {
    for range in ["2^32, 2^31 - 1", "2^32 - 2, 2^31 - 1", "2^31, 2^31 - 1", "2^31, -1", "2^31, 0"] {
        let found = eval(&format!("return unpack({{1, 2, 3}}, {range})"));
        assert!(found.contains("too many results to unpack"), "{range}: {found}");
    }
    for (range, count) in [("-2^31, -2^31 + 2", 3), ("2^31 - 2, 2^31 - 1", 2), ("2^32 + 1, 3", 3), ("1, -1", 0)] {
        assert_eq!(eval(&format!("return select('#', unpack({{1, 2, 3}}, {range}))")), format!(":{count}"));
    }
}

#[test]
fn the_name_server_does_not_exist() {
    assert!(eval("return server").contains("nonexistent global variable 'server'"));
}

#[test]
fn long_brackets_keep_their_meaning() {
    assert_eq!(eval("--[==[ ]] ]=] ]==] return [=[a]]b]=] .. [[c]]"), "$5\r\na]]bc");
    assert!(eval("return [[ [[ ]]").contains("nesting of [[...]] is deprecated"));
    assert!(eval("return [=a").contains("invalid long string delimiter"));
}

#[test]
fn unpacking_has_limits() {
    for (call, reply) in [
        (r"cmsgpack.unpack(('\145'):rep(1000) .. '\1')", ":1"),
        (r"cmsgpack.unpack(('\145'):rep(1001) .. '\1')", "nested"),
        (r"cmsgpack.unpack(('\160'):rep(7900))", ":7900"),
        (r"cmsgpack.unpack(('\160'):rep(7901))", "too many"),
        (r"cmsgpack.unpack(('\160'):rep(7899) .. ('\129\160'):rep(1001))", "out of Lua stack"),
        (r"cmsgpack.unpack('\221\255\255\255\255')", "Missing bytes"),
        ("struct.unpack(('c'):rep(9000), ('x'):rep(9000))", "too many"),
        // A table holds more strings than `mlua` has handles.
        (r"unpack(cmsgpack.unpack('\220\39\16' .. ('\160'):rep(10000)), 9999)", ":2"),
    ] {
        let found = eval(&format!("return select('#', {call})"));
        assert!(found.contains(reply), "{call}: {found}");
    }
}

/// The numbers are the highest with which release 0.11.0 has run these scripts at this log version.
#[test]
fn cmsgpack_runs_out_of_handles_where_it_did() {
    let more = ["s"; 200].join(", ");
    for (call, most) in [
        (format!("pack({{a = {{b = {{c = 'x', d = 'y'}}}}}}, {more}, unpack(held))"), 7_779),
        (format!("pack({{{{{{'x'}}}}}}, {more}, unpack(held))"), 7_783),
        (r"unpack(('\160'):rep(#held) .. ('\129\160'):rep(200) .. '\160')".to_owned(), 7_585),
        (r"unpack(('\160'):rep(#held) .. ('\145'):rep(200) .. '\1')".to_owned(), 7_786),
    ] {
        let run = |count| {
            eval(&format!("local s, held = '', {{}} for i = 1, {count} do held[i] = s end cmsgpack.{call} return 1"))
        };
        assert_eq!(run(most), ":1", "{call}");
        assert!(run(most + 1).contains("out of Lua stack"), "{call}");
    }
}

/// Newer versions of the log format give scripts more libraries and let them do more work. Older versions must keep
/// their restrictions, or replaying an old log would give different results.
#[test]
fn earlier_versions_keep_their_library_and_costs() {
    // These two imitate the scripts of job queues. They stay within the work limit only in the newer versions, which
    // are more generous to scripts that call Redis commands.
    let many_words = "local ids = {} for i = 1, 1000 do ids[i] = ('x'):rep(100) end \
        redis.call('del', unpack(ids)) for i = 1, 1e5 do end";
    let many_jobs = "for i = 1, 2000 do redis.call('del', i) for j = 1, 400 do end end";
    for text in ["cmsgpack.pack(1)", "struct.size('b')", many_words, many_jobs] {
        let succeeds = |version| {
            let mut bytes = Vec::new();
            let mut reply = Reply::new(Protocol::Resp2, &mut bytes);
            let mut run = |_: &Spec, _: &[&[u8]], reply: &mut Reply<'_>| {
                reply.simple("OK");
                0
            };
            let args = [b"eval", text.as_bytes(), b"0"];
            super::eval(version, &args, false, 0, &mut run, &mut reply).is_ok()
        };
        assert!(succeeds(TYPES_VERSION), "{text}");
        assert!(!succeeds(TYPES_VERSION - 1), "{text}");
    }
}

#[test]
fn commands_earn_a_limited_number_of_instructions() {
    assert!(is_stopped("for i = 1, 5000 do redis.call('del', i) for j = 1, 400 do end end"));
}

/// Each script must start with the default `cjson` settings. If settings carried over, a restarted member would lose
/// them and diverge from the others.
#[test]
fn settings_end_with_the_script() {
    assert_eq!(eval("cjson.encode_number_precision(2) return cjson.encode(1/3)"), "$4\r\n0.33");
    assert_eq!(eval("return cjson.encode(1/3)"), "$16\r\n0.33333333333333");
}

/// The functions that both interpreters use must keep their costs. The numbers of rounds are those of release e7062f87.
#[test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs --features all-tests")]
fn shared_functions_cost_what_they_did() {
    for (body, expected) in [
        ("cjson.decode(cjson.encode(t))", 6349),
        ("cmsgpack.unpack(cmsgpack.pack(t))", 5970),
        ("struct.unpack('>Is', struct.pack('>Is', 7, s))", 9755),
        ("redis.sha1hex(s) redis.log(0, s) redis.error_reply(s)", 10988),
        ("bit.tohex(bit.bor(1, 2)) math.random(5) math.exp(1)", 14285),
        ("redis.call('echo', s) redis.pcall('nope') redis.call('time')", 6896),
    ] {
        let text = format!(
            "local s = ('x'):rep(999) local t = {{1.5, s, {{a = {{true}}}}}} \
             while true do {body} redis.call('incr', 'n') end"
        );
        let mut rounds = 0;
        let mut run = |_: &Spec, _: &[&[u8]], reply: &mut Reply<'_>| {
            rounds += 1;
            reply.integer(rounds);
            0
        };
        let mut bytes = Vec::new();
        let mut reply = Reply::new(Protocol::Resp2, &mut bytes);
        let args = [b"eval", text.as_bytes(), b"0"];
        super::eval(VERSION, &args, false, 0, &mut run, &mut reply).expect_err("a stop");
        assert_eq!(rounds, expected, "{body}");
    }
}
