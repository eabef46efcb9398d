-- Turns Lua's global variables into those of Redis, and makes them read-only. `own` has the functions in Rust.
local own = ...
local collect, pcall, type = collectgarbage, pcall, type

-- These reach files, or would let a script change functions that it shares with others, or run code after its end.
for _, name in ipairs({ "dofile", "getfenv", "loadfile", "newproxy", "print", "setfenv" }) do
  _G[name] = nil
end

redis.call, redis.pcall = own.call, own.pcall
-- Valkey's name.
server = redis
math.random, math.randomseed = own.random, own.randomseed
string.rep = own.rep
loadstring = own.loadstring
os = { clock = own.clock }

function load(read, name)
  if type(read) ~= "function" then
    error("bad argument #1 to 'load' (function expected, got " .. type(read) .. ")", 2)
  end
  local parts = {}
  while true do
    local ok, part = pcall(read)
    if not ok then return nil, part end
    if part == nil or part == "" then break end
    if type(part) ~= "string" and type(part) ~= "number" then return nil, "reader function must return a string" end
    parts[#parts + 1] = part
  end
  return loadstring(table.concat(parts), name or "=(load)")
end

-- As in Redis, the caller gets the text of a command's error.
local function caught(ok, ...)
  if not ok then
    local problem = ...
    if type(problem) == "table" and type(problem.err) == "string" then return false, problem.err end
  end
  return ok, ...
end

function _G.pcall(...) return caught(pcall(...)) end

-- The limit of memory relies on the collector, so its settings have no effect.
local settings = { stop = 0, restart = 0, setpause = 200, setstepmul = 200 }

function collectgarbage(option, size)
  if settings[option] then return settings[option] end
  local result = collect(option, size)
  own.poll()
  return result
end

local json_functions = {}
for name, value in pairs(cjson) do
  if type(value) == "function" then json_functions[name] = true end
end

function cjson.new()
  local instance = {}
  local json = { new = cjson.new, null = cjson.null, _NAME = cjson._NAME, _VERSION = cjson._VERSION }
  for name in pairs(json_functions) do
    json[name] = function(...) return own.json_with(instance, name, ...) end
  end
  return json
end

cjson._NAME, cjson._VERSION = "cjson", "2.1.0"
cmsgpack._NAME, cmsgpack._VERSION = "cmsgpack", "lua-cmsgpack 0.4.0"

setmetatable(_G, {
  __index = function(_, name)
    if type(name) ~= "string" and type(name) ~= "number" then
      error("Second argument to luaProtectedTableError must be a string or number", 2)
    end
    error("Script attempted to access nonexistent global variable '" .. name .. "'", 2)
  end,
})

for _, value in pairs(_G) do own.protect(value) end
own.protect(getmetatable(_G))
own.protect(getmetatable(""))
