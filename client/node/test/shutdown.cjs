// A process that shuts down as an outage begins, while the cache fetches the cluster's topology. It exits by itself.

const { once } = require("node:events");
const { setTimeout: sleep } = require("node:timers/promises");
const { Cache } = require("larder-cache");

async function connect(library, nodes) {
  if (library === "node-redis") {
    return require("redis").createCluster({ rootNodes: nodes.map((socket) => ({ socket })) }).on("error", () => {}).connect();
  }
  const client = new (require("ioredis").Cluster)(nodes).on("error", () => {});
  await once(client, "ready");
  return client;
}

async function main(library, ...ports) {
  const client = await connect(library, ports.map((port) => ({ host: "127.0.0.1", port: Number(port) })));
  let state = "warming";
  const onError = () => {
    if (state !== "warm") return;
    state = "closed";
    client.disconnect();
  };
  // Only the test's fault starts an outage, also on a stalled machine.
  const cache = new Cache(client, { serverTimeoutMs: 60_000, onError });
  while (state !== "closed") {
    let loads = 0;
    for (let n = 0; n < 30; n++) await cache.getOrLoad(`${n}`, () => ++loads);
    if (state === "warming" && loads === 0) {
      state = "warm";
      console.log("all keys are cached");
    }
    await sleep(20);
  }
  process.exitCode = 0;
}

process.exitCode = 1;
main(...process.argv.slice(2));
