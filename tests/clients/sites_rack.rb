# sites_rack.rb PORT: the pages of sites.py with redis-rack's default settings, under which sessions have no TTL.
require "json"
require "rack"
require "rack/session/redis"

pages = lambda do |env|
  request = Rack::Request.new(env)
  session = request.session
  if request.path.start_with?("/login/")
    session.options[:renew] = true
    session.update("name" => File.basename(request.path), "pages" => 0)
  elsif !session["name"]
    return [401, {}, []]
  elsif request.path == "/page"
    session["pages"] += 1
  elsif request.path == "/logout"
    session.destroy
  end
  [200, {}, [session.to_hash.to_json]]
end

app = Rack::Session::Redis.new(pages, redis_server: "redis://127.0.0.1:#{ARGV[0]}/0/rack:session")
$stdout.sync = true
Rack::Handler::WEBrick.run(app, Host: "127.0.0.1", Port: 0) { |server| puts "listening on #{server[:Port]}" }
