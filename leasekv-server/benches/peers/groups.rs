//! The part `groups`: commands of each group on small and large values, at the leader, at a follower, in scripts, and with
//! TLS and a user. Valkey gets all requests at its master, and waits for no replica.

use std::time::Duration;

use comfy_table::Table;
use comfy_table::presets::ASCII_MARKDOWN;

use crate::resp::Wait;
use crate::standalone::{Address, Load, at_follower, at_leader, take_turns};
use crate::systems::{Kind, System};
use crate::table::median;

const ROUNDS: usize = 3;
/// The number of keys of each type.
const KEYS: u64 = 20;
/// The elements of each collection, and the bytes of each element or string.
const SIZES: [(&str, usize, usize); 2] = [("small", 10, 20), ("large", 200, 1_500)];
/// `@` is a random number below [`KEYS`], and `V` a value.
const COMMANDS: &str = "GET s@,SET s@ V,MGET s@ s@ s@ s@,SETRANGE s@ 3 V,INCRBYFLOAT n@ 0.5,EXPIRE s@ 9999,SCAN 0,\
    HSET h@ @ V,HGET h@ 7,HSCAN h@ 0,HEXPIRE h@ 9999 FIELDS 1 7,LMOVE l000000000000 l000000000000 LEFT RIGHT,LRANGE l@ 0 9,\
    LSET l@ 5 V,SISMEMBER t@ V,SRANDMEMBER t@ 5,SINTERCARD 2 t@ t@,ZINCRBY z@ 1.5 V,ZRANGE z@ 0 9 WITHSCORES,\
    XADD x@ MAXLEN ~ 200 * f V,XRANGE x@ - + COUNT 10,BITFIELD s@ INCRBY u8 8 1,BITCOUNT s@,PFADD p@ @,PUBLISH c V";
/// Scripts for Lua's libraries. `KEYS[1]` is a table in JSON, and `KEYS[2]` the same in MessagePack.
const LIBRARIES: [(&str, &str); 3] = [
    ("cjson", "return #cjson.encode(cjson.decode(redis.call('get',KEYS[1])))"),
    ("cmsgpack", "return #cmsgpack.pack(cmsgpack.unpack(redis.call('get',KEYS[2])))"),
    ("string", "return #redis.call('get',KEYS[1]):gsub('%d+',function(n) return string.format('%x',n+1) end)"),
];
const FIVE_CALLS: &str = "for _=1,4 do redis.call(unpack(ARGV)) end return redis.call(unpack(ARGV))";
const FILL: &str = "redis.call('flushall') local value, rows = ARGV[3], {}
    for i = 1, ARGV[2] do rows[i] = {id = i, name = 'user ' .. i, score = i / 8, tags = {'a', 'b'}} end
    redis.call('mset', 'json', cjson.encode(rows), 'packed', cmsgpack.pack(rows))
    for key = 0, ARGV[1] - 1 do
      local function call(name, kind, ...) redis.call(name, string.format('%s%012d', kind, key), ...) end
      call('set', 's', value)
      for i = 1, ARGV[2] do
        call('hset', 'h', i, value) call('rpush', 'l', value) call('sadd', 't', i .. value)
        call('zadd', 'z', i, i .. value) call('xadd', 'x', '*', 'f', value)
      end
    end";

/// leasekv's rate and processor time, each divided by Valkey's.
fn cell(systems: &mut [System], command: &[&str], address: Address, duration: Duration) -> String {
    let mut rates = [0.0; 2];
    let mut run = |position: usize, system: &mut System| {
        let address = if position == 0 { address } else { at_leader };
        let load = Load { command, connections: 16, pipeline: 8, keys: KEYS, address };
        let figures = load.run(system, ((rates[position] * duration.as_secs_f64()) as u64).clamp(512, 1_000_000));
        rates[position] = figures[0];
        figures
    };
    // The first round only finds the number of requests.
    take_turns(systems, 1, &mut run);
    let ratios = take_turns(systems, ROUNDS, run).map(|it| median(it.0[0].iter().zip(&it.0[1]).map(|(a, b)| a / b)));
    format!("{:.2}; {:.2}", ratios[0], ratios[1])
}

pub(crate) fn measure(duration: Duration) -> Table {
    let mut table = Table::new();
    let header = ["rate; processor time", "leader", "follower", "5 calls in a script", "one server, TLS and a user"];
    table.load_style(ASCII_MARKDOWN).set_header(header);
    let own = System::start_with_standalone_ports(Kind::Leasekv, Kind::Leasekv.program());
    let three = &mut [own, System::start(Kind::ValkeyReplicated(Wait::Never))];
    let secured = &mut [Kind::LeasekvAlone, Kind::ValkeySynced].map(System::start_secured);
    let only = std::env::var("BENCH_ONLY").unwrap_or_default();
    for (size, elements, bytes) in SIZES {
        let (value, numbers) = ("v".repeat(bytes), [KEYS.to_string(), elements.to_string()]);
        let fill = ["EVAL", FILL, "0", &numbers[0], &numbers[1], &value];
        let fill = Load { command: &fill, connections: 1, pipeline: 1, keys: KEYS, address: at_leader };
        let commands = COMMANDS.split(',').map(|line| (line.split(' ').next().unwrap_or(line), line, false));
        for (name, text, is_script) in commands.chain(LIBRARIES.map(|(name, script)| (name, script, true))) {
            let name = format!("{name}, {size}");
            if !name.contains(&only) {
                continue;
            }
            three.iter().chain(&*secured).for_each(|system| _ = fill.run(system, 1));
            let text = text.replace('@', "__rand_int__");
            let command = match is_script {
                true => vec!["EVAL", &text, "2", "json", "packed"],
                false => text.split(' ').map(|word| if word == "V" { &value } else { word }).collect(),
            };
            let in_script = [&["EVAL", FIVE_CALLS, "0"], &command[..]].concat();
            table.add_row([
                name,
                cell(three, &command, at_leader, duration),
                cell(three, &command, at_follower, duration),
                if is_script { String::new() } else { cell(three, &in_script, at_leader, duration) },
                cell(secured, &command, at_leader, duration),
            ]);
        }
    }
    table
}
