-- The sandbox of scripts: the same globals as in Redis, and no access to anything else.
--
-- All scripts of a thread share one interpreter, so a script must not change anything that outlives it. It gets read-only proxies of
-- the permanent tables: empty tables that read from the real ones and reject writes.

local native, version, version_number = ...
local error, floor, getmetatable, rawset, select, setmetatable, tonumber, tostring, type =
  error, math.floor, getmetatable, rawset, select, setmetatable, tonumber, tostring, type
local find, lower, concat = string.find, string.lower, table.concat
local collectgarbage, loadstring, ipairs, next, pcall = collectgarbage, loadstring, ipairs, next, pcall
local fail, check_stop, wrap, draw, xpcall = native.fail, native.check_stop, native.wrap, native.draw, native.xpcall

local function reject_write()
  error('Attempt to modify a readonly table', 2)
end

-- Returns the proxy and its metatable.
local function read_only(real)
  local proxy = { __index = real, __newindex = reject_write, __metatable = false, __larder_read_only = true }
  return setmetatable({}, proxy), proxy
end

-- The error level of the caller of a wrapped function.
local CALLER = 3

-- Numbers

math.random = wrap(function(...)
  local count, low, high = select('#', ...), ...
  local drawn = draw()
  if count == 0 then
    return drawn
  elseif count > 2 then
    error('wrong number of arguments', CALLER)
  end
  for at = 1, count do
    if not tonumber((select(at, ...))) then
      error("bad argument #" .. at .. " to 'random' (number expected, got " .. type((select(at, ...))) .. ')', CALLER)
    end
  end
  low, high = floor(tonumber(low)), high and floor(tonumber(high))
  if count == 1 then
    low, high = 1, low
  end
  if low > high then
    error("bad argument #" .. count .. " to 'random' (interval is empty)", CALLER)
  end
  return floor(drawn * (high - low + 1)) + low
end)

math.randomseed = wrap(function(seed)
  if not tonumber(seed) then
    error("bad argument #1 to 'randomseed' (number expected, got " .. type(seed) .. ')', CALLER)
  end
  native.seed(tonumber(seed))
end)

-- Errors. Those of commands are tables. A script cannot catch the error that stops it.

local protected = wrap(function(...)
  if select('#', ...) < 2 then
    error("bad argument #2 to 'xpcall' (value expected)", CALLER)
  end
  return xpcall(...)
end)

-- The reader has finished before the parser starts, so it cannot collect what the parser uses

local function load(read, name)
  if type(read) ~= 'function' then
    error("bad argument #1 to 'load' (function expected, got " .. type(read) .. ')', CALLER)
  end
  local parts = {}
  while true do
    local part = read()
    if part == nil or part == '' then
      break
    elseif type(part) ~= 'string' then
      error('reader function must return a string', CALLER)
    end
    parts[#parts + 1] = part
  end
  return loadstring(concat(parts), name or '=(load)')
end

-- Scripts must not change the settings of the garbage collector, which would outlive them

local function collect(what, ...)
  if what == nil or what == 'collect' or what == 'count' or what == 'step' then
    check_stop()
    return collectgarbage(what, ...)
  end
  return 0
end

-- The server

local redis = {
  call = native.call,
  pcall = native.try,
  acl_check_cmd = native.permits,
  LOG_DEBUG = 0,
  LOG_VERBOSE = 1,
  LOG_NOTICE = 2,
  LOG_WARNING = 3,
  REPL_NONE = 0,
  REPL_AOF = 1,
  REPL_SLAVE = 2,
  REPL_REPLICA = 2,
  REPL_ALL = 3,
  REDIS_VERSION = version,
  REDIS_VERSION_NUM = version_number,
}

local function single(field, ...)
  local text = ...
  if select('#', ...) ~= 1 or type(text) ~= 'string' then
    return { err = 'ERR wrong number or type of arguments' }
  end
  return { [field] = text }
end

function redis.status_reply(...)
  return single('ok', ...)
end

function redis.error_reply(...)
  local reply = single('err', ...)
  local text = reply.err:gsub('^%-', ''):gsub('[\r\n]+$', '')
  reply.err = text:find(' ', 1, true) and text or 'ERR ' .. text
  return reply
end

function redis.sha1hex(...)
  if select('#', ...) ~= 1 then
    fail('ERR wrong number of arguments')
  end
  return native.sha1hex((...))
end

function redis.log(...)
  local count, level = select('#', ...), ...
  if count < 2 then
    fail('ERR redis.log() requires two arguments or more.')
  elseif not tonumber(level) then
    fail('ERR First argument must be a number (log level).')
  end
  level = tonumber(level)
  if level < 0 or level > 3 then
    fail('ERR Invalid debug level.')
  end
  local parts = {}
  for at = 2, count do
    local part = select(at, ...)
    if type(part) == 'string' or type(part) == 'number' then
      parts[#parts + 1] = part
    end
  end
  native.log(level, concat(parts, ' '))
end

function redis.setresp(...)
  if select('#', ...) ~= 1 then
    fail('ERR redis.setresp() requires one argument.')
  end
  local protocol = tonumber((...))
  if protocol ~= 2 and protocol ~= 3 then
    fail('ERR RESP version must be 2 or 3.')
  end
  native.setresp(protocol)
end

-- All writes of a script are replicated, whatever the flags. Otherwise replicas would differ from their primary.
function redis.set_repl(...)
  if select('#', ...) ~= 1 then
    fail('ERR redis.set_repl() requires two arguments.')
  end
  local flags = tonumber((...))
  if not flags or flags < 0 or flags > 3 then
    fail('ERR Invalid replication flags. Use REPL_AOF, REPL_REPLICA, REPL_ALL or REPL_NONE.')
  end
end

function redis.replicate_commands()
  return true
end

function redis.breakpoint()
  return false
end

function redis.debug() end

-- Function libraries

-- The functions of the library that is being loaded: a list, and a set of their names
local registered, names

local FLAGS = {
  ['no-writes'] = true, ['allow-oom'] = true, ['allow-stale'] = true, ['no-cluster'] = true, ['allow-cross-slot-keys'] = true,
}

local function check_flags(flags)
  local checked = {}
  if type(flags) ~= 'table' then
    fail('ERR flags argument to redis.register_function must be a table representing function flags')
  end
  for at, flag in ipairs(flags) do
    flag = type(flag) == 'string' and lower(flag)
    if not FLAGS[flag] then
      fail('ERR unknown flag given')
    end
    checked[at] = flag
  end
  return checked
end

local function is_text(value)
  return type(value) == 'string' or type(value) == 'number'
end

-- The form with named arguments
local function read_definition(definition)
  if type(definition) ~= 'table' then
    fail('ERR calling redis.register_function with a single argument is only applicable to Lua table (representing named arguments).')
  end
  local checked = { flags = {} }
  for name, value in next, definition do
    name = type(name) == 'string' and lower(name)
    if name == 'flags' then
      value = check_flags(value)
    elseif name == 'callback' then
      if type(value) ~= 'function' then
        fail('ERR callback argument given to redis.register_function must be a function')
      end
    elseif name == 'function_name' or name == 'description' then
      if not is_text(value) then
        fail('ERR ' .. name .. ' argument given to redis.register_function must be a string')
      end
      value = value .. ''
    else
      fail('ERR unknown argument given to redis.register_function')
    end
    checked[name] = value
  end
  if not checked.function_name then
    fail('ERR redis.register_function must get a function name argument')
  elseif not checked.callback then
    fail('ERR redis.register_function must get a callback argument')
  end
  return checked
end

local function register_function(...)
  if not registered then
    fail('ERR redis.register_function can only be called on FUNCTION LOAD command')
  end
  local count, name, callback = select('#', ...), ...
  local definition
  if count == 1 then
    definition = read_definition(name)
  elseif count ~= 2 then
    fail('ERR wrong number of arguments to redis.register_function')
  elseif not is_text(name) then
    fail('ERR first argument to redis.register_function must be a string')
  elseif type(callback) ~= 'function' then
    fail('ERR second argument to redis.register_function must be a function')
  else
    definition = { function_name = name .. '', callback = callback, flags = {} }
  end
  if not find(definition.function_name, '^[%w_]+$') then
    fail('ERR Library names can only contain letters, numbers, or underscores(_) and must be at least one character long')
  end
  if names[definition.function_name] then
    fail('ERR Function already exists in the library')
  end
  names[definition.function_name] = true
  registered[#registered + 1] = definition
end

-- The globals

for name, value in pairs(redis) do
  if type(value) == 'function' and value ~= native.call and value ~= native.try then
    redis[name] = wrap(value)
  end
end

local clock = os.clock
local strings = read_only(string)
local text_metatable = getmetatable('')
text_metatable.__metatable = read_only({ __index = strings })

local all = {
  _VERSION = _VERSION,
  assert = assert,
  bit = read_only(bit),
  cjson = read_only(cjson),
  cmsgpack = read_only(cmsgpack),
  collectgarbage = collect,
  coroutine = read_only(coroutine),
  error = error,
  gcinfo = gcinfo,
  getmetatable = getmetatable,
  ipairs = ipairs,
  load = wrap(load),
  loadstring = loadstring,
  math = read_only(math),
  next = next,
  os = read_only({ clock = clock }),
  pairs = pairs,
  pcall = native.pcall,
  rawequal = rawequal,
  rawget = rawget,
  rawset = native.protect(rawset),
  redis = read_only(redis),
  select = select,
  setmetatable = native.protect(setmetatable),
  string = strings,
  struct = read_only(struct),
  table = read_only(table),
  tonumber = tonumber,
  tostring = tostring,
  type = type,
  unpack = unpack,
  xpcall = protected,
}
all.server = all.redis

local strict = {
  __index = function(_, name)
    error("Script attempted to access nonexistent global variable '" .. tostring(name) .. "'", 2)
  end,
}
setmetatable(all, strict)

local globals, scope = read_only(all)
scope.__metatable = read_only({ __index = strict.__index })
all._G = globals
setfenv(0, globals)

-- While a library is loaded, it has no globals but these.
local of_libraries = setmetatable({
  redis = read_only(setmetatable({
    register_function = wrap(register_function),
    log = redis.log,
    LOG_DEBUG = redis.LOG_DEBUG,
    LOG_VERBOSE = redis.LOG_VERBOSE,
    LOG_NOTICE = redis.LOG_NOTICE,
    LOG_WARNING = redis.LOG_WARNING,
    REDIS_VERSION = redis.REDIS_VERSION,
    REDIS_VERSION_NUM = redis.REDIS_VERSION_NUM,
  }, strict)),
}, strict)
of_libraries.server = of_libraries.redis

-- Runs the main part of a library. Returns true and the functions that it registers, or false and an error.
local function load_library(main)
  registered, names, scope.__index = {}, {}, of_libraries
  local succeeded, why = pcall(main)
  local functions = registered
  registered, names, scope.__index = nil, nil, all
  if succeeded then
    return true, functions
  end
  return false, type(why) == 'table' and why.err or 'ERR ' .. tostring(why)
end

return all, load_library
