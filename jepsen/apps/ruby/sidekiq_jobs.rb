# Sidekiq's jobs, and their producer. jobs_test.go tells how they talk to the test.
require "sidekiq"

$stdout.sync = true
Redis.silence_deprecations = true
Sidekiq.logger.level = Logger::WARN
Sidekiq.options[:poll_interval_average] = 0.2 # of delayed jobs

if ENV["SENTINELS"] # otherwise Sidekiq reads REDIS_URL
  sentinels = ENV["SENTINELS"].split.map { |address| %i[host port].zip(address.split(":")).to_h }
  Sidekiq.redis = { url: "redis://mymaster", sentinels: sentinels }
end

class Note
  include Sidekiq::Job

  #: (Integer) -> void
  def perform(number)
    $stdout.write("ran #{number}\n")
  end
end

unless Sidekiq.server?
  $stdin.each_line do |line|
    number = Integer(line)
    job = Note.set(queue: number.even? ? "default" : "urgent")
    (number % 10).zero? ? job.perform_in(0.2, number) : job.perform_async(number)
    puts "accepted #{number}"
  rescue Redis::BaseError => error
    puts "failed #{number} #{error.inspect}"
  end
end
