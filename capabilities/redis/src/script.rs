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

impl Script {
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

/// Keys: the index, then the keys to set. Arguments: the TTL in milliseconds (0: none), then for each key its entry in
/// the index and its value.
pub(crate) static SET: Script = script!(
    "for i = 2, #KEYS do
  redis.call('SET', KEYS[i], ARGV[2 * i - 1])
  if ARGV[1] ~= '0' then
    redis.call('PEXPIRE', KEYS[i], ARGV[1])
  end
  redis.call('ZADD', KEYS[1], 0, ARGV[2 * i - 2])
end"
);

/// Keys: the index, then keys. Arguments: their entries in the index. Returns the entries of the keys that exist, and
/// removes the others from the index.
pub(crate) static THERE: Script = script!(
    "local there = {}
for i = 2, #KEYS do
  if redis.call('EXISTS', KEYS[i]) == 1 then
    table.insert(there, ARGV[i - 1])
  else
    redis.call('ZREM', KEYS[1], ARGV[i - 1])
  end
end
return there"
);

/// Keys: the index, then the keys to delete. Arguments: their entries in the index.
pub(crate) static DELETE: Script = script!(
    "for i = 2, #KEYS do
  redis.call('DEL', KEYS[i])
  redis.call('ZREM', KEYS[1], ARGV[i - 1])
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

/// Keys: the index, the number's key. Arguments: the TTL in milliseconds (0: none), the key's entry in the index, the
/// delta. Returns `nan`, `range` or the sum. The sum is a string, because Lua has no 64-bit integers.
///
/// Unlike other backends, Redis itself rejects a `+` sign and leading zeros.
pub(crate) static INCREMENT: Script = script!(
    "local before = redis.call('GET', KEYS[2])
local left = redis.call('PTTL', KEYS[2])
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
    redis.call('SET', KEYS[2], plain)
  end
end
local sum = redis.pcall('INCRBY', KEYS[2], ARGV[3])
if type(sum) == 'table' and sum.err then
  if before then
    redis.call('SET', KEYS[2], before)
    if left > 0 then
      redis.call('PEXPIRE', KEYS[2], left)
    end
  end
  if string.find(sum.err, 'overflow') then
    return 'range'
  end
  return 'nan'
end
if ARGV[1] ~= '0' then
  redis.call('PEXPIRE', KEYS[2], ARGV[1])
end
if not before then
  redis.call('ZADD', KEYS[1], 0, ARGV[2])
end
return redis.call('GET', KEYS[2])"
);

/// Keys: the index, the key. Arguments: the TTL in milliseconds (0: none), the key's entry in the index, the new value,
/// and the expected one unless the key must not exist. Returns 1, or a list of the current value, which is empty if
/// there is none.
pub(crate) static SWAP: Script = script!(
    "local now = redis.call('GET', KEYS[2])
if now ~= (ARGV[4] or false) then
  if now then
    return {now}
  end
  return {}
end
redis.call('SET', KEYS[2], ARGV[3])
if ARGV[1] ~= '0' then
  redis.call('PEXPIRE', KEYS[2], ARGV[1])
end
if not now then
  redis.call('ZADD', KEYS[1], 0, ARGV[2])
end
return 1"
);
