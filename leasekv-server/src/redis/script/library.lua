-- The part of the library that calls functions of the script, and functions that are short in Lua. It gets the part that
-- is written in Rust, and returns functions by name. Lines of this file never appear in errors.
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

-- The operators `..` and `^`. `a .. joint .. b` first calls the metamethod with `joint` and `b`, and then with `a` and the
-- result.
library.__script_joint = setmetatable({}, { __concat = host.join, __pow = host.power, __metatable = false })

-- The expression `...`.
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

-- Protected calls. `plain` rethrows the error for an exhausted budget.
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

-- The keys of a table, in order. Members would disagree about the order if there were tables or functions among them,
-- because it would depend on their addresses.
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

-- The table that `next` has last been called with, its keys, and the position of the last result.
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

-- Functions of `string` that call functions of the script.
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
  -- The parts between the matches, and the captures of each match.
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

-- Functions of `table` that call functions of the script.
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

-- Makes functions of `string` the methods of strings.
function library.set_methods(methods)
  local metatable = getmetatable("")
  metatable.__index = methods
  metatable.__metatable = false
end

-- The global variables. Scripts can neither change them nor add new ones.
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

-- Returns the global variables of a script: `globals`, which all scripts share, and its keys and arguments.
function library.environment(globals, keys, arguments)
  local own = { KEYS = keys, ARGV = arguments }
  own._G = library.readonly(setmetatable(own, { __index = setmetatable(globals, missing) }))
  return own._G
end

return library
