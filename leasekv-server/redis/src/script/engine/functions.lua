-- What a library of functions sees. The errors match those of Redis.
local protect, flag_names = ...
local globals = _G

local flag_bits = {}
for position, name in ipairs(flag_names) do flag_bits[name] = 2 ^ (position - 1) end

-- The results of the library that is being loaded; nil at other times.
local declared, callbacks

local function fail(text) error({ err = "ERR " .. text }) end

local function as_text(value)
  if type(value) == "string" or type(value) == "number" then return tostring(value) end
end

local function read_flags(list)
  if type(list) ~= "table" then
    fail("flags argument to redis.register_function must be a table representing function flags")
  end
  local flags = 0
  for _, name in ipairs(list) do
    flags = bit.bor(flags, flag_bits[(as_text(name) or ""):lower()] or fail("unknown flag given"))
  end
  return flags
end

local function read_named(named)
  if type(named) ~= "table" then
    fail("calling redis.register_function with a single argument is only applicable to Lua table "
      .. "(representing named arguments).")
  end
  local found = { flags = 0 }
  for key, value in pairs(named) do
    key = (as_text(key) or fail("named argument key given to redis.register_function is not a string")):lower()
    if key == "function_name" or key == "description" then
      local text = as_text(value) or fail(key .. " argument given to redis.register_function must be a string")
      found[key == "description" and key or "name"] = text
    elseif key == "callback" then
      if type(value) ~= "function" then fail("callback argument given to redis.register_function must be a function") end
      found.callback = value
    elseif key == "flags" then
      found.flags = read_flags(value)
    else
      fail("unknown argument given to redis.register_function")
    end
  end
  if not found.name then fail("redis.register_function must get a function name argument") end
  if not found.callback then fail("redis.register_function must get a callback argument") end
  return found
end

local function read_positional(name, callback)
  name = as_text(name) or fail("first argument to redis.register_function must be a string")
  if type(callback) ~= "function" then fail("second argument to redis.register_function must be a function") end
  return { name = name, callback = callback, flags = 0 }
end

local readers = { read_named, read_positional }

local function register_function(...)
  if not declared then fail("redis.register_function can only be called on FUNCTION LOAD command") end
  local read = readers[select("#", ...)] or fail("wrong number of arguments to redis.register_function")
  local found = read(...)
  if not found.name:find("^[%w_]+$") then
    fail("Library names can only contain letters, numbers, or underscores(_) and must be at least one character long")
  end
  if callbacks[found.name] then fail("Function already exists in the library") end
  declared[#declared + 1], callbacks[found.name] = found, found.callback
end

-- Makes a table read-only, and its missing fields errors.
local function strict(fields)
  protect(setmetatable(fields, getmetatable(globals)))
  return fields
end

-- While it is loaded, a library has nothing that depends on the keys or on random numbers.
local shared = {
  "log", "LOG_DEBUG", "LOG_VERBOSE", "LOG_NOTICE", "LOG_WARNING", "REDIS_VERSION", "REDIS_VERSION_NUM",
}

local function globals_for_loading()
  local api = { register_function = register_function }
  for _, name in ipairs(shared) do api[name] = redis[name] end
  return strict({ redis = strict(api), server = api })
end

-- The global variables of all libraries.
local lookup = { __index = globals }
local environment = setmetatable({}, lookup)
protect(environment)

-- Runs a library. Returns its declarations and its functions by name, or nil and the error.
local function register(library)
  declared, callbacks, lookup.__index = {}, {}, globals_for_loading()
  local ok, problem = xpcall(library, function(problem) return problem end)
  local all, by_name = declared, callbacks
  declared, callbacks, lookup.__index = nil, nil, globals
  if ok then return all, by_name end
  return nil, problem
end

local function bind(callback, keys, arguments)
  return function() return (callback(keys, arguments)) end
end

return environment, register, bind
