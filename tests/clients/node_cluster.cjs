// node_cluster.cjs LIBRARY PORT: ioredis's Cluster or node-redis's createCluster, driven by ride.py.
const readline = require("node:readline");

const [library, port] = process.argv.slice(2);
// `faultWindows` counts the fault windows, in which errors are tolerated.
const control = { strict: true, faultWindows: 0, running: true };

async function connect() {
  if (library === "ioredis") {
    const { Cluster } = require("ioredis");
    const client = new Cluster([{ host: "127.0.0.1", port: Number(port) }]);
    client.on("error", () => {});
    client.on("node error", () => {});
    return { set: (k, v) => client.set(k, v), get: (k) => client.get(k), incr: (k) => client.incr(k), end: () => client.disconnect() };
  }
  const { createCluster } = require("redis");
  // When a primary is gone it looks for another after five seconds by default. Commands have the same timeout.
  const client = createCluster({ rootNodes: [{ url: `redis://127.0.0.1:${port}` }], topologyRefreshOnReconnectionAttemptStrategy: 500 });
  client.on("error", () => {});
  client.on("node-error", () => {});
  await client.connect();
  return { set: (k, v) => client.set(k, v), get: (k) => client.get(k), incr: (k) => client.incr(k), end: () => client.destroy() };
}

async function main() {
  const client = await connect();
  await client.set("first", "1");
  const written = new Map();
  const counters = new Map();
  const errors = [];
  const wrong = [];
  let [operations, excused, round] = [0, 0, 0];
  readline.createInterface({ input: process.stdin }).on("line", (line) => {
    if (line === "tolerate") {
      control.strict = false;
      control.faultWindows += 1;
    }
    if (line === "strict") control.strict = true;
    if (line === "stop") control.running = false;
  });
  console.log("ready");
  // Several at a time, each with keys of its own.
  const ride = async (lane) => {
    while (control.running) {
      round += 1;
      const value = String(round);
      const [name, counter] = [`key:${lane}:${round % 500}`, `counter:${lane}:${round % 100}`];
      const { strict, faultWindows } = control;
      // Whether this round overlaps no fault window.
      const isStrict = () => strict && control.strict && control.faultWindows === faultWindows;
      try {
        await client.set(name, value);
        written.set(name, value);
        const found = await client.get(name);
        // A killed primary loses the writes that it has not replicated.
        if (found !== value && isStrict()) wrong.push(`${name} is not what was just written`);
        const count = await client.incr(counter);
        const before = counters.get(counter);
        if (before !== undefined && count !== before + 1 && isStrict()) wrong.push(`${counter} went from ${before} to ${count}`);
        counters.set(counter, count);
        operations += 3;
      } catch (error) {
        // The write may or may not have been applied.
        written.delete(name);
        counters.delete(counter);
        // node-redis fails in-flight commands to a node that has lost all its slots, before the node can redirect them.
        const isGivenUp = error.constructor.name === "DisconnectsClientError";
        if (isStrict() && !isGivenUp) errors.push(`${error.name} ${error.errors ? error.errors.map(String).join("; ") : error.message}`);
        else excused += 1;
      }
      if (!isStrict()) {
        // A killed primary loses the writes that it has not replicated.
        written.clear();
        counters.clear();
      }
    }
  };
  await Promise.all([0, 1, 2, 3, 4, 5, 6, 7].map(ride));
  for (const [name, value] of written) {
    const found = await client.get(name);
    if (found !== value) wrong.push(`${name} is ${found}, not ${value}`);
  }
  client.end();
  console.log(`${operations} operations, ${excused} errors excused, ${errors.length} not: ${errors.slice(0, 3)}, wrong: ${wrong.slice(0, 3)}`);
  process.exit(errors.length || wrong.length || operations < 1000 ? 1 : 0);
}

main().catch((error) => {
  console.error(error);
  process.exit(1);
});
