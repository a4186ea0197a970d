# Reads lines of a URL, a tab and a query. Prints a line for each: the query's value, or ERROR and the reason.

require "logger"
require "active_record"

$stdin.each_line(chomp: true) do |line|
  url, query = line.split("\t")
  ActiveRecord::Base.establish_connection(url)
  puts ActiveRecord::Base.connection.select_value(query) || "no row"
rescue StandardError => error
  puts "ERROR #{error.message.tr("\n", " ")}"
end
