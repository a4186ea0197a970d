# memcached_dalli.rb PORT [USER PASSWORD]: Dalli, the client behind Rails's mem_cache_store.
require "dalli"

def check(holds, what)
  abort "failed: #{what}" unless holds
end

port, username, password = ARGV
# The default of one second is too short for a busy machine.
client = Dalli::Client.new("127.0.0.1:#{port}", { username: username, password: password, socket_timeout: 60 }.compact)
values = { "text" => "grün", "list" => [1, :two, nil], "long" => "x" * 100_000 }
# After a refused login, `multi` would wait for the timeout.
check(client.get("missing").nil?, "get")
client.multi { values.each { |key, value| client.set(key, value, 100) } }
check(client.get_multi(*values.keys, "missing") == values, "get_multi")
check(!client.add("text", "other") && client.replace("text", "other"), "add and replace")
check(client.cas("text") { |old| "#{old}!" } && client.get("text") == "other!", "cas")
check(!client.cas("text") { client.set("text", "meanwhile") && "lost" }, "cas after another write")
check(client.incr("hits", 1, 100, 5) == 5 && client.incr("hits", 2) == 7 && client.decr("hits", 1) == 6, "counters")
check(client.touch("text", 50) && !client.touch("missing", 50) && client.gat("text", 60) == "meanwhile", "touch")
check(client.fetch("loaded") { 42 } == 42 && client.get("loaded") == 42, "fetch")
check(client.delete("text") && client.get("text").nil?, "delete")
check(client.stats.values.first["curr_items"].to_i.positive?, "stats")
check(client.flush && client.get_multi(*values.keys).empty?, "flush")
