# A Rails site with its sessions in the cache.
require "rails"
require "action_controller/railtie"

WORK_SECONDS = 0.02

class Site < Rails::Application
  instance_eval(File.read(File.join(__dir__, "cache_settings.rb")))
  config.session_store :cache_store
  config.cache_classes = true
  config.eager_load = true
  config.logger = Logger.new($stderr)
  config.log_level = :warn
  config.secret_key_base = "for tests"
  routes.append { get "/click" => "clicks#show" }
end

class ClicksController < ActionController::Base
  def show
    count = session[:count].to_i + 1
    sleep WORK_SECONDS

    session[:count] = count
    render json: {count: count}
  end
end

run Site.initialize!
