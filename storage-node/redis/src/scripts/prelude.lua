-- Runs a script with what Redis gives to scripts, and returns as `pcall` does: true and its result, or false and {err = text}.
local send, sha1hex, encode, decode, null, isOver, keys, arguments, script = ...
local error, pcall, select, tostring, type, xpcall = error, pcall, select, tostring, type, xpcall

-- The node's functions fail with objects, but scripts expect texts. The memory of such an object is not counted, either.
local function failingWithText(native)
  return function(...)
    local isDone, result = pcall(native, ...)
    if isDone then return result end
    error((tostring(result):match('[^\n]*'):gsub('^runtime error: ', '')), 0)
  end
end
send = failingWithText(send)

-- The node can refer to a limited number of a script's values at a time.
local function ask(...)
  if select('#', ...) > 100000 then return {err = 'ERR a command of a script has 100000 arguments at most'} end
  return send(...)
end

-- These searches can't be interrupted, and may compare the whole pattern at each place of the text.
for _, name in ipairs({'find', 'gmatch', 'gsub', 'match', 'split'}) do
  local search = string[name]
  string[name] = function(text, pattern, ...)
    if type(text) == 'string' and type(pattern) == 'string' and #text * #pattern > 2 ^ 32 then
      error('the text and the pattern are too long to search', 2)
    end
    return search(text, pattern, ...)
  end
end

-- Sorting can be interrupted only in a comparison that is written in Lua.
local sort = table.sort
function table.sort(items, isLess)
  sort(items, function(one, other)
    if isLess then return isLess(one, other) end
    return one < other
  end)
end
table.move = nil -- it can't be interrupted, and Lua 5.1 does not have it

local function isErrorReply(value)
  return type(value) == 'table' and type(value.err) == 'string'
end

local function errorReply(text)
  if type(text) ~= 'string' then return {err = 'ERR wrong number or type of arguments'} end
  text = text:gsub('^%-', '')
  return {err = text:find(' ', 1, true) and text or 'ERR ' .. text} -- a first word of several is the code
end

redis = {
  LOG_DEBUG = 0, LOG_VERBOSE = 1, LOG_NOTICE = 2, LOG_WARNING = 3,
  REPL_NONE = 0, REPL_AOF = 1, REPL_SLAVE = 2, REPL_REPLICA = 2, REPL_ALL = 3,
  pcall = ask,
  sha1hex = failingWithText(sha1hex),
  log = function() end,
  set_repl = function() end,
  replicate_commands = function() return true end,
  error_reply = errorReply,
  status_reply = function(text) return {ok = text} end,
  setresp = function(version) if version ~= 2 then error({err = 'ERR scripts get answers in version 2 of the protocol'}, 0) end end,
}

function redis.call(...)
  local answer = ask(...)
  if type(answer) == 'table' and answer.err then error(answer, 0) end
  return answer
end

-- Whoever catches errors does not catch the end.
local function unlessOver(...)
  if isOver() then error('the script took too long', 0) end
  return ...
end

-- As with Redis, `pcall` returns the error of a command as text.
local function withErrorAsText(isDone, ...)
  if not isDone and isErrorReply((...)) then return false, (...).err end
  return isDone, ...
end
_G.pcall = function(...) return withErrorAsText(unlessOver(pcall(...))) end
_G.xpcall = function(...) return unlessOver(xpcall(...)) end

cjson = {encode = failingWithText(encode), decode = failingWithText(decode), null = null}
KEYS, ARGV = keys, arguments

for _, name in ipairs({'collectgarbage', 'coroutine', 'loadstring', 'newproxy', 'print', 'require'}) do
  _G[name] = nil
end
getmetatable('').__metatable = false

-- A forgotten `local` is an error, as with Redis.
setmetatable(_G, {
  __metatable = false,
  __newindex = function(_, name) error('Script attempted to create global variable \'' .. tostring(name) .. '\'', 2) end,
  __index = function(_, name) error('Script attempted to access nonexistent global variable \'' .. tostring(name) .. '\'', 2) end,
})

local isDone, result = pcall(script)
if isDone then return true, result end
if isErrorReply(result) then return false, {err = result.err} end
return false, {err = 'ERR ' .. tostring(result):match('[^\n]*')}
