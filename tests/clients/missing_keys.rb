# missing_keys.rb PORT fetch|delete KEY: one call of Rails's cache for missing_keys.py. Prints the number of loads.

require "active_support"
require "active_support/cache"
require "active_support/core_ext/numeric/time"
require "active_support/notifications"

port, verb, key = ARGV
cache = ActiveSupport::Cache.lookup_store(:redis_cache_store, url: "redis://127.0.0.1:#{port}")
loads = 0
if verb == "delete"
  cache.delete_matched(key)
else
  value = cache.fetch(key, expires_in: 3600, version: "v1") do
    loads += 1
    nil
  end
  raise "#{key} is #{value.inspect}" unless value.nil?
end
puts loads
