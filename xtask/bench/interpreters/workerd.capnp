# Serves the bundle of the template's Hono app. The benchmark sets the address.
using Workerd = import "/workerd/workerd.capnp";

const config :Workerd.Config = (
  services = [(name = "app", worker = (modules = [(name = "app", esModule = embed "hono.mjs")], compatibilityDate = "2026-01-01"))],
  sockets = [(name = "http", address = "127.0.0.1:0", http = (), service = "app")],
);
