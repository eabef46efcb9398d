-- The library functions that are written in Lua: those that call back into the user's script, and some short ones.
-- This chunk receives the helpers written in Rust as `host`, and returns its own functions in a table. Error messages
-- never name lines of this file.
local host = ...
local getmetatable, ipairs, next, pcall, rawequal, rawget = getmetatable, ipairs, next, pcall, rawequal, rawget
local rawset = rawset
local select, setmetatable, tostring, type, unpack, xpcall = select, setmetatable, tostring, type, unpack, xpcall
local fail, plain, spend = host.fail, host.plain, host.spend

local library = {}

local function check_table(value, name)
  if type(value) ~= "table" then
    fail("bad argument #1 to '" .. name .. "' (table expected, got " .. type(value) .. ")")
  end
end

-- The object through which Rust code handles `..` and `^`: `operators.rs` rewrites a script's `a .. b` to
-- `a .. __script_joint .. b`. Lua calls the metamethod first with this object and `b`, then with `a` and the result.
library.__script_joint = setmetatable({}, { __concat = host.join, __pow = host.power, __metatable = false })

-- Returns its arguments. If there are many, they count towards the script's work limit. `operators.rs` rewrites each
-- `...` in a script to a call of this function.
function library.__script_values(...)
  local count = select("#", ...)
  if count > 8 then spend(count) end
  return ...
end

-- Values other than strings and numbers are shown without their addresses, which differ between members. NaN also needs
-- special handling, because its sign differs between processors.
function library.tostring(...)
  local value = ...
  if value ~= value then return "-nan" end
  local text = tostring(...)
  local kind = type(value)
  if kind == "table" or kind == "function" or kind == "userdata" then
    return host.unaddressed(text, kind)
  end
  return text
end

-- Converts the results of `pcall` for the script. A script must not be able to catch the error that stops it at its
-- work limit, so `plain` throws that error again.
local function caught(ok, problem, ...)
  if ok then return true, problem, ... end
  problem = plain(problem)
  -- As in Redis, the caller gets the text of a command's error.
  if type(problem) == "table" and type(problem.err) == "string" then problem = problem.err end
  return false, problem
end

function library.pcall(...) return caught(pcall(...)) end

function library.xpcall(call, handler)
  local function handled(ok, problem, ...)
    if ok then return true, problem, ... end
    return false, (handler(plain(problem)))
  end
  return handled(pcall(call))
end

-- Runs a script. Returns whether it has succeeded, and its result.
function library.run(script)
  local ok, result = xpcall(script, host.failed)
  return ok, result
end

-- Lists a table's keys in the order of `next`. Fails if a key is not a string, number or boolean: the order would then
-- depend on memory addresses, which differ between members.
local function keys_of(table, name)
  check_table(table, name)
  local keys, count = {}, 0
  local key = next(table)
  while key ~= nil do
    local kind = type(key)
    if kind ~= "string" and kind ~= "number" and kind ~= "boolean" then
      fail("a table with a " .. kind .. " as a key has no order that is the same on all servers")
    end
    count = count + 1
    keys[count] = key
    key = next(table, key)
  end
  return keys
end

function library.pairs(table)
  local keys, at = keys_of(table, "pairs"), 0
  return function()
    local key, value
    repeat
      at = at + 1
      key = keys[at]
      if key == nil then return nil end
      value = rawget(table, key)
    until value ~= nil
    return key, value
  end, table, nil
end

-- A cache, so that a loop over `library.next` lists the keys only once: the table of the last call, its keys, and the
-- position of the key that was returned.
local visited, visited_keys, position

function library.next(table, key)
  if key == nil or not rawequal(table, visited) or not rawequal(visited_keys[position], key) then
    visited, visited_keys, position = table, keys_of(table, "next"), 0
    while key ~= nil and not rawequal(visited_keys[position], key) do
      position = position + 1
      if position > #visited_keys then fail("invalid key to 'next'") end
    end
  end
  repeat
    position = position + 1
    key = visited_keys[position]
    if key == nil then return nil end
  until rawget(table, key) ~= nil
  return key, rawget(table, key)
end

function library.setmetatable(table, metatable)
  check_table(table, "setmetatable")
  if type(metatable) == "table" then
    for _, name in ipairs({ "__concat", "__gc", "__mode", "__pow" }) do
      if rawget(metatable, name) ~= nil then fail("the metamethod " .. name .. " is not supported") end
    end
  end
  return setmetatable(table, metatable)
end

function library.unpack(table, first, last)
  check_table(table, "unpack")
  host.count((last or #table) - (first or 1) + 1)
  return unpack(table, first, last)
end

function library.load(read, name)
  local parts = {}
  while true do
    local part = read()
    if part == nil or part == "" then break end
    parts[#parts + 1] = part
  end
  return host.loadstring(host.concat(parts), name or "=(load)")
end

-- The functions of `string` that are written in Lua, because they create or take Lua functions.
local strings = {}
library.string = strings

function strings.gmatch(text, pattern)
  local at = 1
  local function found(next_at, ...)
    at = next_at
    return ...
  end
  return function()
    if at then return found(host.gmatch(text, pattern, at)) end
  end
end
strings.gfind = strings.gmatch

function strings.gsub(text, pattern, new, most)
  local kind = type(new)
  if kind ~= "table" and kind ~= "function" then return host.gsub(text, pattern, new, most) end
  -- `parts` holds the text between the matches, with a slot for each replacement. `matches` holds the captures.
  local parts, matches = host.gsub(text, pattern, new, most)
  local count = #matches
  for number = 1, count do
    local match = matches[number]
    local value
    if kind == "table" then value = new[match[1]] else value = new(unpack(match, 1, match.count)) end
    if not value then
      value = match.whole
    elseif type(value) ~= "string" and type(value) ~= "number" then
      fail("invalid replacement value (a " .. type(value) .. ")")
    end
    parts[2 * number] = value
  end
  return host.concat(parts), count
end

-- The functions of `table` that are written in Lua. Most of them take a callback from the script.
local tables = {}
library.table = tables

function tables.foreach(table, call)
  for key, value in library.pairs(table) do
    local result = call(key, value)
    if result ~= nil then return result end
  end
end

function tables.foreachi(table, call)
  for place = 1, #table do
    local result = call(place, table[place])
    if result ~= nil then return result end
  end
end

function tables.maxn(table)
  local most = 0
  for key in library.pairs(table) do
    if type(key) == "number" and key > most then most = key end
  end
  return most
end

local function is_less(a, b) return a < b end

-- Sorts the places `low` to `high`. These are the same steps as in Lua's own function, so elements that compare as equal
-- end up in the same order as in Redis.
local function sort(table, low, high, less)
  while low < high do
    if less(table[high], table[low]) then table[low], table[high] = table[high], table[low] end
    if high - low == 1 then return end
    local middle = (low + high - (low + high) % 2) / 2
    if less(table[middle], table[low]) then
      table[middle], table[low] = table[low], table[middle]
    elseif less(table[high], table[middle]) then
      table[middle], table[high] = table[high], table[middle]
    end
    if high - low == 2 then return end
    local pivot = table[middle]
    table[middle], table[high - 1] = table[high - 1], pivot
    local up, down = low, high - 1
    while true do
      up = up + 1
      while less(table[up], pivot) do
        if up > high then fail("invalid order function for sorting") end
        up = up + 1
      end
      down = down - 1
      while less(pivot, table[down]) do
        if down < low then fail("invalid order function for sorting") end
        down = down - 1
      end
      if down < up then break end
      table[up], table[down] = table[down], table[up]
    end
    table[high - 1], table[up] = table[up], table[high - 1]
    -- Recurse into the smaller half, and loop for the larger half.
    if up - low < high - up then
      sort(table, low, up - 1, less)
      low = up + 1
    else
      sort(table, up + 1, high, less)
      high = up - 1
    end
  end
end

function tables.sort(table, less)
  check_table(table, "sort")
  if less ~= nil and type(less) ~= "function" then
    fail("bad argument #2 to 'sort' (function expected, got " .. type(less) .. ")")
  end
  if less or not host.sort(table) then sort(table, 1, #table, less or is_less) end
end

-- Makes a method call on a string, such as `s:upper()`, use the functions in `methods`. Scripts cannot undo this.
function library.set_methods(methods)
  local metatable = getmetatable("")
  metatable.__index = methods
  metatable.__metatable = false
end

-- Raises the error for a write to a read-only table: the global variables, or a library such as `string`.
local function refuse() fail("Attempt to modify a readonly table") end

function library.readonly(table)
  return setmetatable({}, { __index = table, __newindex = refuse, __metatable = false })
end

local missing = {
  __index = function(_, name)
    fail("Script attempted to access nonexistent global variable '" .. library.tostring(name) .. "'")
  end,
}

function library.rawset(table, key, value)
  check_table(table, "rawset")
  if getmetatable(table) == false then refuse() end
  return rawset(table, key, value)
end

-- Returns the global variables for one run of a script: `KEYS`, `ARGV`, and the `globals` that all scripts share.
function library.environment(globals, keys, arguments)
  local own = { KEYS = keys, ARGV = arguments }
  own._G = library.readonly(setmetatable(own, { __index = setmetatable(globals, missing) }))
  return own._G
end

return library
