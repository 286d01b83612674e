// Stands in for a phone: React Native's globals, and the three native modules that docs/react.md imports.

const { EventEmitter } = require("node:events");
const path = require("node:path");
const vm = require("node:vm");
const { Database } = require("node-sqlite3-wasm");
const WebSocket = require("ws");
const { cleanups } = require("./support.js");

/** The source of each module, which Metro bundles with the app. */
const NATIVE_MODULES = {
  "react-native": "export const AppState = globalThis.native.AppState;",
  "@react-native-community/netinfo": "export default globalThis.native.NetInfo;",
  "expo-sqlite": "export const openDatabaseSync = () => globalThis.native.database;",
};

class Phone extends EventEmitter {
  #bundle;
  #appState = {
    currentState: "active",
    addEventListener: (event, listener) => ({ remove: this.#on(event, listener) }),
  };

  constructor(bundle, databaseFile) {
    super();
    this.#bundle = bundle;
    this.database = new Database(databaseFile);
    cleanups.push(() => this.database.close());
  }

  /** Runs the bundle in a new context, and returns its globals. They lack `crypto`, `TextDecoder`, `URL` and `Buffer`. */
  launch() {
    // React Native uses this package, whose signals have no `reason`.
    const { AbortController } = require(path.join(process.env.CIQADAMQ_APP_MODULES, "abort-controller"));
    const native = {
      AppState: this.#appState,
      NetInfo: { addEventListener: (listener) => this.#on("network", listener) },
      database: { getAllAsync: async (sql, parameters) => this.database.all(sql, Array.from(parameters)) },
    };
    const timers = { setTimeout, clearTimeout, performance: { now: () => performance.now() } };
    const globals = { ...timers, AbortController, WebSocket, console, atob, btoa, native };
    vm.runInNewContext(this.#bundle, globals);
    return globals;
  }

  moveTo(state) {
    this.#appState.currentState = state;
    this.emit("change", state);
  }

  #on(event, listener) {
    this.on(event, listener);
    return () => this.off(event, listener);
  }
}

module.exports = { NATIVE_MODULES, Phone };
