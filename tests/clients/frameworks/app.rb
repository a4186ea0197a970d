# app.rb rails|rails-pool PORT: a process of Puma, with a thread for each call. ../frameworks.py sends its calls.

require "active_support"
require "active_support/cache"
require "active_support/core_ext/numeric/time"
require "active_support/notifications"

VALUE = "value"

name, port = ARGV
# Without a pool, the threads of a process take turns on one connection. Since Rails 7.1, a pool is the default.
pool = name == "rails-pool" ? { pool_size: 5 } : {}
cache = ActiveSupport::Cache.lookup_store(:redis_cache_store, url: "redis://127.0.0.1:#{port}", **pool)
# Creates the pool before several threads race to do so.
cache.redis

Thread.abort_on_exception = true
$stdout.sync = true
$stdin.each_line do |line|
  Thread.new do
    id, verb, key, ttl, load_ms = line.split
    loads = 0
    if verb == "read"
      raise "#{key} exists" if cache.exist?(key)
    else
      value = cache.fetch(key, expires_in: Integer(ttl)) do
        loads += 1
        sleep Integer(load_ms) / 1000.0
        VALUE
      end
      raise "#{key} is #{value.inspect}" unless value == VALUE
    end
    $stdout.write "#{id} #{loads}\n"
  end
end
