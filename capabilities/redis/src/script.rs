//! Scripts that the server runs atomically, so that a key and its entry in the bucket's index change together.
//!
//! Redis runs nothing else meanwhile. All keys of a script are of one bucket, and so in one slot of a cluster.

use std::sync::LazyLock;

use redis::Cmd;

/// The text of a script. A server that has run it once also knows it by its hash.
pub(crate) struct Script {
    text: &'static str,
    hash: LazyLock<String, fn() -> String>,
}

macro_rules! script {
    ($text:expr) => {
        Script {
            text: $text,
            hash: LazyLock::new(|| redis::Script::new($text).get_hash().to_owned()),
        }
    };
}

/// The start of scripts whose second key is the bucket's set of expiring keys.
///
/// A plain `SET` does not update that set. A key therefore has its own TTL only if the set and the key agree on the time,
/// within the time that a script may take. A key with the store's TTL is listed a second early, so that the two never agree.
macro_rules! own_ttl {
    () => {
        "local function now_ms()
  local time = redis.call('TIME')
  return time[1] * 1000 + math.floor(time[2] / 1000)
end
local function own_ttl(key, entry)
  local left = redis.call('PTTL', key)
  local due = left >= 0 and redis.call('ZSCORE', KEYS[2], entry)
  return due and math.abs(due - now_ms() - left) < 100 and left
end
local function list_as_expiring(entry, left)
  redis.call('ZADD', KEYS[2], string.format('%.0f', now_ms() + left - 1000), entry)
end
"
    };
}

/// A function that adds to the number in the third key, and keeps the key's TTL. It returns `nan`, `range` or the sum, and
/// whether the key was changed. The sum is a string, because Lua has no 64-bit integers.
///
/// Unlike other backends, Redis itself rejects a `+` sign and leading zeros.
macro_rules! add {
    () => {
        "local function add(entry, delta)
  local before = redis.call('GET', KEYS[3])
  local left = redis.call('PTTL', KEYS[3])
  local function rewrite(value)
    redis.call('SET', KEYS[3], value)
    if left >= 0 then
      redis.call('PEXPIRE', KEYS[3], math.max(left, 1))
    end
  end
  if before then
    local sign, digits = before:match('^([+-]?)0*(%d+)$')
    if not digits then
      return 'nan'
    end
    local plain = digits
    if sign == '-' and digits ~= '0' then
      plain = '-' .. digits
    end
    if plain ~= before then
      rewrite(plain)
    end
  end
  local sum = redis.pcall('INCRBY', KEYS[3], delta)
  if type(sum) == 'table' and sum.err then
    local is_overflow = string.find(sum.err, 'overflow')
    if is_overflow or string.find(sum.err, 'not an integer') then
      if before then
        rewrite(before)
      end
      return is_overflow and 'range' or 'nan'
    end
    -- The server is full or refuses writes. This call raises the same error.
    redis.call('INCRBY', KEYS[3], delta)
  end
  if not before then
    redis.call('ZADD', KEYS[1], 0, entry)
  end
  return redis.call('GET', KEYS[3]), true
end
"
    };
}

impl Script {
    /// Whether the script answers a read, so that a second run does no harm.
    pub(crate) fn is_repeatable(&self) -> bool {
        [&GET, &THERE, &TIME_LEFT]
            .into_iter()
            .any(|read| std::ptr::eq(read, self))
    }

    /// Runs it on a server that has cached it.
    pub(crate) fn by_hash(&self, keys: &[Vec<u8>], args: &[&[u8]]) -> Cmd {
        call("EVALSHA", self.hash.as_bytes(), keys, args)
    }

    /// Runs it on a server that has not cached it, which caches it.
    pub(crate) fn by_text(&self, keys: &[Vec<u8>], args: &[&[u8]]) -> Cmd {
        call("EVAL", self.text.as_bytes(), keys, args)
    }
}

fn call(command: &str, script: &[u8], keys: &[Vec<u8>], args: &[&[u8]]) -> Cmd {
    let mut command = redis::cmd(command);
    command.arg(script).arg(keys.len());
    for key in keys {
        command.arg(key);
    }
    for arg in args {
        command.arg(*arg);
    }
    command
}

/// Keys: the index, the set of expiring keys, then the keys to set. Arguments: the TTL in milliseconds (0: none), then for
/// each key its entry in the index and its value.
pub(crate) static SET: Script = script!(concat!(
    own_ttl!(),
    "for i = 3, #KEYS do
  local entry = ARGV[2 * i - 4]
  redis.call('SET', KEYS[i], ARGV[2 * i - 3])
  if ARGV[1] ~= '0' then
    redis.call('PEXPIRE', KEYS[i], ARGV[1])
    list_as_expiring(entry, ARGV[1])
  end
  redis.call('ZADD', KEYS[1], 0, entry)
end"
));

/// Keys: the index, the set of expiring keys. Returns the entries whose keys have probably expired. If there are none, it
/// returns the milliseconds until there will be one, or nil if the set is empty.
pub(crate) static DUE: Script = script!(concat!(
    own_ttl!(),
    "local before = now_ms() - 1000
local due = redis.call('ZRANGEBYSCORE', KEYS[2], '-inf', string.format('(%.0f', before), 'LIMIT', 0, 1000)
if #due > 0 then
  return due
end
local first = redis.call('ZRANGE', KEYS[2], 0, 0, 'WITHSCORES')[2]
return first and first - before"
));

/// Keys: the set of buckets that have expiring keys. Arguments: `SADD`, `SREM` or `SRANDMEMBER`, and its argument.
pub(crate) static BUCKETS: Script = script!("return redis.call(ARGV[1], KEYS[1], ARGV[2])");

/// Keys: the index, the set of expiring keys, then keys. Arguments: their entries in the index. Removes the entries of
/// expired keys, and corrects the times of the others. A full server allows that, because the first write frees memory.
pub(crate) static PRUNE: Script = script!(concat!(
    own_ttl!(),
    "for i = 3, #KEYS do
  local entry, left = ARGV[i - 2], redis.call('PTTL', KEYS[i])
  if not own_ttl(KEYS[i], entry) then
    redis.call('ZREM', KEYS[2], entry)
    if left == -2 then
      redis.call('ZREM', KEYS[1], entry)
    elseif left >= 0 then
      list_as_expiring(entry, left)
    end
  end
end"
));

/// Keys: the index, the set of expiring keys, then keys. Arguments: their entries in the index. Returns the entries of the
/// keys that exist, and removes the others from both sets.
pub(crate) static THERE: Script = script!(
    "local there = {}
for i = 3, #KEYS do
  if redis.call('EXISTS', KEYS[i]) == 1 then
    table.insert(there, ARGV[i - 2])
  else
    redis.call('ZREM', KEYS[1], ARGV[i - 2])
    redis.call('ZREM', KEYS[2], ARGV[i - 2])
  end
end
return there"
);

/// Keys: the index, the set of expiring keys, then the keys to delete. Arguments: their entries in the index.
pub(crate) static DELETE: Script = script!(
    "for i = 3, #KEYS do
  redis.call('DEL', KEYS[i])
  redis.call('ZREM', KEYS[1], ARGV[i - 2])
  redis.call('ZREM', KEYS[2], ARGV[i - 2])
end"
);

/// Keys: the keys to read. Argument: the most bytes of all values together. Returns the values, or their size if it is
/// larger.
pub(crate) static GET: Script = script!(
    "local sum = 0
for i = 1, #KEYS do
  sum = sum + redis.call('STRLEN', KEYS[i])
end
if sum > tonumber(ARGV[1]) then
  return sum
end
return redis.call('MGET', unpack(KEYS))"
);

/// Keys: the index, the set of expiring keys, the number's key. Arguments: the store's TTL in milliseconds (0: none), the
/// key's entry in the index, the delta. Returns `nan`, `range` or the sum.
pub(crate) static INCREMENT: Script = script!(concat!(
    own_ttl!(),
    add!(),
    "local sum, is_added = add(ARGV[2], ARGV[3])
if is_added and ARGV[1] ~= '0' and not own_ttl(KEYS[3], ARGV[2]) then
  redis.call('PEXPIRE', KEYS[3], ARGV[1])
  list_as_expiring(ARGV[2], ARGV[1])
elseif is_added and ARGV[1] == '0' and redis.call('ZSCORE', KEYS[2], ARGV[2]) and not own_ttl(KEYS[3], ARGV[2]) then
  -- The key has a TTL that the store has had before.
  redis.call('PERSIST', KEYS[3])
  redis.call('ZREM', KEYS[2], ARGV[2])
end
return sum"
));

/// Keys: the index, the set of expiring keys, the key. Arguments: the kind of update, the key's entry in the index, the
/// TTL in milliseconds, the new value or the delta, and the expected value if there is one.
///
/// Returns the outcome, which is `done`, `skipped` or the result of an increment.
pub(crate) static UPDATE: Script = script!(concat!(
    own_ttl!(),
    add!(),
    "local kind, entry = ARGV[1], ARGV[2]
local outcome, sets_ttl = 'done', true
if kind == 'increment' then
  local has_ttl = own_ttl(KEYS[3], entry)
  outcome, sets_ttl = add(entry, ARGV[4])
  sets_ttl = sets_ttl and not has_ttl
elseif kind == 'expire' then
  if redis.call('EXISTS', KEYS[3]) == 0 then
    return 'skipped'
  end
elseif kind ~= 'set' and redis.call('GET', KEYS[3]) ~= (ARGV[5] or false) then
  return 'skipped'
elseif kind == 'delete' then
  redis.call('DEL', KEYS[3])
  redis.call('ZREM', KEYS[1], entry)
  redis.call('ZREM', KEYS[2], entry)
  return 'done'
else
  redis.call('SET', KEYS[3], ARGV[4])
  redis.call('ZADD', KEYS[1], 0, entry)
end
if sets_ttl then
  local due = string.format('%.0f', now_ms() + ARGV[3])
  redis.call('PEXPIREAT', KEYS[3], due)
  redis.call('ZADD', KEYS[2], due, entry)
end
return outcome"
));

/// Keys: the index, the set of expiring keys, then keys. Arguments: the store's TTL in milliseconds (0: none), then
/// the keys' entries in the index. Returns the milliseconds that each key has left, or a negative number if it has no TTL
/// of its own. In a store without a TTL, every TTL is the key's own, even if the server has evicted the set.
pub(crate) static TIME_LEFT: Script = script!(concat!(
    own_ttl!(),
    "local left = {}
for i = 3, #KEYS do
  table.insert(left, own_ttl(KEYS[i], ARGV[i - 1]) or ARGV[1] == '0' and redis.call('PTTL', KEYS[i]) or -1)
end
return left"
));

/// Keys: the index, the set of expiring keys, the key. Arguments: the TTL in milliseconds (0: none), the key's entry in the index, the new value,
/// and the expected one unless the key must not exist. Returns 1, or a list of the current value, which is empty if
/// there is none.
pub(crate) static SWAP: Script = script!(concat!(
    own_ttl!(),
    "local now = redis.call('GET', KEYS[3])
if now ~= (ARGV[4] or false) then
  if now then
    return {now}
  end
  return {}
end
redis.call('SET', KEYS[3], ARGV[3])
if ARGV[1] ~= '0' then
  redis.call('PEXPIRE', KEYS[3], ARGV[1])
  list_as_expiring(ARGV[2], ARGV[1])
end
if not now then
  redis.call('ZADD', KEYS[1], 0, ARGV[2])
end
return 1"
));
