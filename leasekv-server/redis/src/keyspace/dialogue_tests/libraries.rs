//! Dialogues about the libraries of scripts.

use super::play;

#[test]
fn struct_packs_and_unpacks() {
    play(
        r"
        lua return struct.pack('bBhH', -1, 255, -2, 258) → \xff\xff\xfe\xff\x02\x01
        lua return struct.pack('>hi<i3>I1', 258, -2, 66051, 257) → \x01\x02\xff\xff\xff\xfe\x03\x02\x01\x01
        lua return struct.pack('>lT', -2, 2 ^ 63) → \xff\xff\xff\xff\xff\xff\xff\xfe\x80\x00\x00\x00\x00\x00\x00\x00
        lua return struct.pack('>fd', 1.5, -2) → ?\xc0\x00\x00\xc0\x00\x00\x00\x00\x00\x00\x00
        lua return struct.pack('s x c c2 c0', 'ab', 'cd', 'efg', 'hij') → ab\x00\x00cefhij
        lua return struct.pack('!4 b i b h b d', 1, 2, 3, 4, 5, 0) → \x01\x00\x00\x00\x02\x00\x00\x00\x03\x00\x04\x00\x05\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00
        lua return {struct.size('bi'), struct.size('!bd'), struct.size('!2bi'), struct.size('!bc4'), struct.size('i32lLTfx')} → [:5 :16 :6 :5 :61]
        lua return {struct.unpack('bB>hH<i3', '\255\255\255\254\255\254\0\0\128')} → [:-1 :255 :-2 :65534 :-8388608 :10]
        lua return {struct.unpack('s x c2 B c0', 'ab\0-cd\3efgh')} → [ab cd efg :11]
        lua return {struct.unpack('!2 b h', '\1\0\2\0')} → [:1 :2 :5]
        lua return {struct.unpack('B', 'abc', 3)} → [:99 :4]
        lua return cjson.encode({struct.unpack('f>dl', struct.pack('f>dl', 0.25, -1e100, -5))}) → [0.25,-1e+100,-5,21]
        lua return struct.unpack('B', 'abc', 4) → -ERR user_script:1: bad argument #2 to 'unpack' (data string too short) …
        lua return struct.unpack('B', 'abc', 0) → -ERR user_script:1: bad argument #3 to 'unpack' (offset must be 1 or greater) …
        lua return struct.unpack('i', 'abc') → -ERR user_script:1: bad argument #2 to 'unpack' (data string too short) …
        lua return struct.unpack('s', 'abc') → -ERR user_script:1: unfinished string in data …
        lua return struct.unpack('c0', 'abc') → -ERR user_script:1: format 'c0' needs a previous size …
        lua return struct.pack('c3', 'ab') → -ERR user_script:1: bad argument #3 to 'pack' (string too short) …
        lua return struct.pack('i33', 1) → -ERR user_script:1: integral size 33 is larger than limit of 32 …
        lua return struct.pack('!3') → -ERR user_script:1: alignment 3 is not a power of 2 …
        lua return struct.pack('y') → -ERR user_script:1: bad argument #1 to 'pack' (invalid format option 'y') …
        lua return struct.size('s') → -ERR user_script:1: bad argument #1 to 'size' (option 's' has no fixed size) …
        lua return struct.size('c0') → -ERR user_script:1: bad argument #1 to 'size' (option 'c0' has no fixed size) …
        lua return struct.size('c2147483648') → -ERR user_script:1: integral size overflow …
        ",
    );
}

#[test]
fn cmsgpack_chooses_the_shortest_encoding() {
    play(
        r"
        lua return cmsgpack.pack(0, 127, 128, 255, 256, 65535, 65536) → \x00\x7f\xcc\x80\xcc\xff\xcd\x01\x00\xcd\xff\xff\xce\x00\x01\x00\x00
        lua return cmsgpack.pack(2 ^ 32 - 1, 2 ^ 32) → \xce\xff\xff\xff\xff\xcf\x00\x00\x00\x01\x00\x00\x00\x00
        lua return cmsgpack.pack(-1, -32, -33, -128, -129, -32768, -32769) → \xff\xe0\xd0\xdf\xd0\x80\xd1\xff\x7f\xd1\x80\x00\xd2\xff\xff\x7f\xff
        lua return cmsgpack.pack(-2 ^ 31, -2 ^ 31 - 1) → \xd2\x80\x00\x00\x00\xd3\xff\xff\xff\xff\x7f\xff\xff\xff
        lua return cmsgpack.pack(1.5, 0.1, 1 / 0) → \xca?\xc0\x00\x00\xcb?\xb9\x99\x99\x99\x99\x99\x9a\xca\x7f\x80\x00\x00
        lua return cmsgpack.pack(true, false, nil, '', type) → \xc3\xc2\xc0\xa0\xc0
        lua return cmsgpack.pack({}, {1, {2}}, {a = 1}, {[2] = 1}, {[0] = 1}) → \x90\x92\x01\x91\x02\x81\xa1a\x01\x81\x02\x01\x81\x00\x01
        lua local all = {} for i, len in ipairs({31, 32, 255, 256, 65536}) do all[i] = cmsgpack.pack(('x'):rep(len)):sub(1, 5) end return all → [\xbfxxxx \xd9 xxx \xd9\xffxxx \xda\x01\x00xx \xdb\x00\x01\x00\x00]
        lua local all, t = {}, {} for i = 1, 16 do t[i] = 0 all[i] = cmsgpack.pack(t):sub(1, 3) end return {all[15], all[16]} → [\x9f\x00\x00 \xdc\x00\x10]
        lua local all, t = {}, {} for i = 1, 16 do t[-i] = 0 all[i] = cmsgpack.pack(t):byte() end return {all[15], all[16]} → [:143 :222]
        lua local t = {} t[1] = t local packed = cmsgpack.pack(t) return {#packed, packed:sub(-2)} → [:17 \x91\xc0]
        lua return cmsgpack.pack() → -ERR user_script:1: bad argument #0 to 'pack' (MessagePack pack needs input.) …
        ",
    );
}

#[test]
fn cmsgpack_unpacks_each_encoding() {
    play(
        r#"
        lua return {cmsgpack.unpack(cmsgpack.pack(127, 128, 256, 65536, 2 ^ 32, -32, -33, -129, -32769, -2 ^ 40))} → [:127 :128 :256 :65536 :4294967296 :-32 :-33 :-129 :-32769 :-1099511627776]
        lua return cjson.encode({cmsgpack.unpack(cmsgpack.pack(1.5, 0.1, true, false, {a = {1, 'b'}}))}) → [1.5,0.1,true,false,{"a":[1,"b"]}]
        lua return {cmsgpack.unpack('\217\1a\218\0\1b\219\0\0\0\1c\220\0\1\1\221\0\0\0\1\2')} → [a b c [:1] [:2]]
        lua return cjson.encode({cmsgpack.unpack('\222\0\1\161a\1\223\0\0\0\1\161b\2')}) → [{"a":1},{"b":2}]
        lua return #cmsgpack.unpack(cmsgpack.pack(('x'):rep(31))) → :31
        lua return {cmsgpack.unpack_one('\1\2\3')} → [:1 :1]
        lua return {cmsgpack.unpack_one('\1\2\3', 2)} → [:-1 :3]
        lua return {cmsgpack.unpack_one('\1\2\3', 3)} → [:-1]
        lua return {cmsgpack.unpack_limit('\1\2\3', 2)} → [:2 :1 :2]
        lua return {cmsgpack.unpack_limit('\1\2\3', 5, 1)} → [:-1 :2 :3]
        lua return cmsgpack.unpack_one('\1\2\3', 4) → -ERR user_script:1: Start offset 4 greater than input length 3. …
        lua return cmsgpack.unpack_one('\1\2\3', -1) → -ERR user_script:1: Invalid request to unpack with offset of -1 and limit of 3. …
        lua return cmsgpack.unpack('\146\1') → -ERR user_script:1: Missing bytes in input. …
        lua return cmsgpack.unpack('\193') → -ERR user_script:1: Bad data format in input. …
        lua return cmsgpack.unpack('\129\192\1') → -ERR table index is nil …
        "#,
    );
}

#[test]
fn cjson_encodes() {
    play(
        r#"
        lua return cjson.encode({1, -0.5, 1e14, 1 / 3, true, false, cjson.null, {}, {a = {}}}) → [1,-0.5,1e+14,0.33333333333333,true,false,null,{},{"a":{}}]
        lua return cjson.encode('"\\/\b\t\n\f\r\0\31 \127\128') → "\"\\\/\b\t\n\f\r\u0000\u001f \u007f\x80"
        lua return {cjson.encode({[0] = 1}), cjson.encode({[1.5] = 1}), cjson.encode({1, a = 2}), cjson.encode(nil)} → [{"0":1} {"1.5":1} {"1":1,"a":2} null]
        lua return cjson.encode({[10] = 1}) → [null,null,null,null,null,null,null,null,null,1]
        lua return cjson.encode({[11] = 1}) → -ERR user_script:1: Cannot serialise table: excessively sparse array …
        lua return cjson.encode({1, 2, 3, 4, 5, [12] = 6}) → [1,2,3,4,5,null,null,null,null,null,null,6]
        lua return cjson.encode({1, 2, 3, 4, 5, [13] = 6}) → -ERR user_script:1: Cannot serialise table: excessively sparse array …
        lua return cjson.encode({[true] = 1}) → -ERR user_script:1: Cannot serialise boolean: table key must be a number or string …
        lua return cjson.encode(type) → -ERR user_script:1: Cannot serialise function: type not supported …
        lua return cjson.encode(1 / 0) → -ERR user_script:1: Cannot serialise number: must not be NaN or Inf …
        lua return cjson.encode(1, 2) → -ERR user_script:1: bad argument #1 to 'encode' (expected 1 argument) …
        "#,
    );
}

#[test]
fn cjson_decodes() {
    play(
        r#"
        lua return cjson.encode(cjson.decode(' [1, -2.5e1,\t1E+2,\r\n{"a" : [null, true, false]}, ""] ')) → [1,-25,100,{"a":[null,true,false]},""]
        lua return cjson.decode([["\"\\\/\b\t\n\f\r\u0041\u00e9\u20AC\ud83d\ude00"]]) → "\/\x08\x09\x0a\x0c\x0dA\xc3\xa9\xe2\x82\xac\xf0\x9f\x98\x80
        lua return cjson.decode([["\u007f\u0080\u07ff\u0800\uffff"]]) → \x7f\xc2\x80\xdf\xbf\xe0\xa0\x80\xef\xbf\xbf
        lua return table.concat(cjson.decode('[0x1f, -0X10, +1, 01, Infinity, -inf]'), ' ') → 31 -16 1 1 inf -inf
        lua return cjson.decode('{"a": 1, "a": 2}').a → :2
        lua return cjson.decode('') → -ERR user_script:1: Expected value but found T_END at character 1 …
        lua return cjson.decode('[1,]') → -ERR user_script:1: Expected value but found T_ARR_END at character 4 …
        lua return cjson.decode('[1 2]') → -ERR user_script:1: Expected comma or array end but found T_NUMBER at character 4 …
        lua return cjson.decode('{1: 2}') → -ERR user_script:1: Expected object key string but found T_NUMBER at character 2 …
        lua return cjson.decode('{"a" 2}') → -ERR user_script:1: Expected colon but found T_NUMBER at character 6 …
        lua return cjson.decode('{"a": 2]') → -ERR user_script:1: Expected comma or object end but found T_ARR_END at character 8 …
        lua return cjson.decode('{"a": 2,}') → -ERR user_script:1: Expected object key string but found T_OBJ_END at character 9 …
        lua return cjson.decode('1 :') → -ERR user_script:1: Expected the end but found T_COLON at character 3 …
        lua return cjson.decode('tru') → -ERR user_script:1: Expected value but found invalid token at character 1 …
        lua return cjson.decode('-') → -ERR user_script:1: Expected value but found invalid number at character 1 …
        lua return cjson.decode('"a') → -ERR user_script:1: Expected value but found unexpected end of string at character 3 …
        lua return cjson.decode([["\x"]]) → -ERR user_script:1: Expected value but found invalid escape code at character 2 …
        lua return cjson.decode([["\u12"]]) → -ERR user_script:1: Expected value but found invalid unicode escape code at character 2 …
        lua return cjson.decode([["\ud83d"]]) → -ERR user_script:1: Expected value but found invalid unicode escape code at character 2 …
        lua return cjson.decode([["\ude00"]]) → -ERR user_script:1: Expected value but found invalid unicode escape code at character 2 …
        lua return cjson.decode([["\ud83d\u0041"]]) → -ERR user_script:1: Expected value but found invalid unicode escape code at character 2 …
        lua return cjson.decode('1\0') → -ERR user_script:1: JSON parser does not support UTF-16 or UTF-32 …
        "#,
    );
}

#[test]
fn cjson_has_settings() {
    play(
        r#"
        lua cjson.encode_number_precision(3) return cjson.encode({1 / 3, 1234}) → [0.333,1.23e+03]
        lua return cjson.encode_number_precision(14) → :14
        lua return cjson.encode_number_precision(15) → -ERR user_script:1: bad argument #1 to 'encode_number_precision' (expected integer between 1 and 14) …
        lua return cjson.encode_number_precision(0) → -ERR user_script:1: bad argument #1 to 'encode_number_precision' (expected integer between 1 and 14) …
        lua return {cjson.encode_sparse_array()} → [nil :2 :10]
        lua cjson.encode_sparse_array(true, 1, 2) return cjson.encode({{[2] = 1}, {[3] = 1}}) → [[null,1],{"3":1}]
        lua cjson.encode_sparse_array('off', 0, 0) return cjson.encode({[3] = 1}) → [null,null,1]
        lua cjson.encode_max_depth(2) return cjson.encode({{1}, {2}}) → [[1],[2]]
        lua cjson.encode_max_depth(2) return cjson.encode({{{1}}}) → -ERR user_script:1: Cannot serialise, excessive nesting (3) …
        lua cjson.decode_max_depth(2) return cjson.decode('[[1], {}, [2]]') → [[:1] [] [:2]]
        lua cjson.decode_max_depth(2) return cjson.decode('[{"a": []}]') → -ERR user_script:1: Found too many nested data structures (3) at character 8 …
        lua cjson.encode_invalid_numbers('on') return cjson.encode({1 / 0, -1 / 0}) → [inf,-inf]
        lua cjson.encode_invalid_numbers('null') return cjson.encode({1 / 0}) → [null]
        lua cjson.decode_invalid_numbers(false) return cjson.decode('01') → -ERR user_script:1: Expected value but found invalid number at character 1 …
        lua cjson.decode_invalid_numbers(false) return cjson.decode('inf') → -ERR user_script:1: Expected value but found invalid token at character 1 …
        lua cjson.decode_invalid_numbers(false) return cjson.decode('[0, -10]') → [:0 :-10]
        lua return cjson.encode_keep_buffer('maybe') → -ERR user_script:1: bad argument #1 to 'encode_keep_buffer' (invalid option 'maybe') …
        lua return cjson.encode_keep_buffer(true, true) → -ERR user_script:1: bad argument #2 to 'encode_keep_buffer' (found too many arguments) …
        "#,
    );
}

#[test]
fn numbers_are_formatted_as_in_c() {
    play(
        "
        lua return ('%5d|%-5d|%05d|%+d|% d|%.3d|%.0d|%i'):format(42, 42, -42, 42, 42, 7, 0, 3.9) →    42|42   |-0042|+42| 42|007||3
        lua return ('%x|%#X|%#x|%o|%#o|%u|%#06x'):format(255, 255, 0, 8, 8, 3, 10) → ff|0XFF|0|10|010|3|0x000a
        lua return ('%f|%.0f|%#.0f|%+08.2f|%e|%.1E'):format(1.5, 2.5, 3, 3.14159, 12345.678, 0.00099999) → 1.500000|2|3.|+0003.14|1.234568e+04|1.0E-03
        lua return ('%g|%g|%g|%g|%#g|%.0g|%G'):format(100000, 1000000, 0.0001, 0.00001, 1, 25, 1e-10) → 100000|1e+06|0.0001|1e-05|1.00000|2e+01|1E-10
        lua return ('%5s|%-5s|%.2s|%c|%%|%05f'):format('a', 'b', 'cde', 65, 1 / 0) →     a|b    |cd|A|%|  inf
        lua return {tostring(1e14), tostring(1e14 - 1), tostring(0.1), 2 ^ 53 .. '', tonumber('0x10'), tonumber('z', 36)} → [1e+14 99999999999999 0.1 9.007199254741e+15 :16 :35]
        ",
    );
}

#[test]
fn bit_works_on_32_bits() {
    play(
        "
        lua return {bit.tobit(2 ^ 31), bit.tobit(2 ^ 32 + 5), bit.tobit(-1), bit.tobit(1.5), bit.tobit(2.5), bit.bnot(0)} → [:-2147483648 :5 :-1 :2 :2 :-1]
        lua return {bit.band(15, 6, 12), bit.bor(1, 2, 6), bit.bxor(1, 3, 7), bit.bswap(0x01020304)} → [:4 :7 :5 :67305985]
        lua return {bit.lshift(1, 31), bit.lshift(1, 33), bit.rshift(-1, 28), bit.arshift(-16, 2)} → [:-2147483648 :2 :15 :-4]
        lua return {bit.rol(0x80000001, 1), bit.ror(3, 1), bit.rol(5, 32)} → [:3 :-2147483647 :5]
        lua return {bit.tohex(255), bit.tohex(255, -4), bit.tohex(0x1234, 2), bit.tohex(-1, 9)} → [000000ff 00FF 34 ffffffff]
        lua return bit.band('x') → -ERR user_script:1: bad argument #1 to 'band' (number expected, got string) …
        ",
    );
}
