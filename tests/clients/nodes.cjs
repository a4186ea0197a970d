// nodes.cjs LIBRARY PORT FORWARD_PORT: ioredis's or node-redis's cluster client and plain client, as nodes.py starts them.
const assert = require("node:assert");

const [library, port, forwardPort] = [process.argv[2], ...process.argv.slice(3).map(Number)];
const names = Array.from({ length: 300 }, (_, number) => `key:${number}`);

// The clients that both libraries provide: a cluster client, one for each of its primaries, and a plain one.
async function connect() {
  if (library === "ioredis") {
    const { Cluster, Redis } = require("ioredis");
    const cluster = new Cluster([{ host: "127.0.0.1", port }]);
    await cluster.set("first", "1");
    const primaries = cluster.nodes("master").map((node) => ({
      size: () => node.dbsize(),
      keys: () => node.keys("*"),
      flush: () => node.flushdb(),
    }));
    const plain = new Redis(forwardPort);
    return { cluster, primaries, size: () => plain.dbsize(), flush: () => plain.flushall(), end: () => [cluster, plain].forEach((it) => it.disconnect()) };
  }
  const { createClient, createCluster } = require("redis");
  const cluster = createCluster({ rootNodes: [{ url: `redis://127.0.0.1:${port}` }] });
  await cluster.connect();
  await cluster.set("first", "1");
  const clients = await Promise.all(cluster.masters.map((node) => cluster.nodeClient(node)));
  const primaries = clients.map((node) => ({ size: () => node.dbSize(), keys: () => node.keys("*"), flush: () => node.flushDb() }));
  const plain = await createClient({ url: `redis://127.0.0.1:${forwardPort}` }).connect();
  return { cluster, primaries, size: () => plain.dbSize(), flush: () => plain.flushAll(), end: () => [cluster, plain].forEach((it) => it.destroy()) };
}

async function main() {
  const { cluster, primaries, size, flush, end } = await connect();
  await cluster.del("first");
  await Promise.all(names.map((name) => cluster.set(name, "value")));
  const sizes = () => Promise.all(primaries.map((node) => node.size()));
  const before = await sizes();
  assert.strictEqual(before.length, 3);
  assert.strictEqual(before.reduce((a, b) => a + b), 300, `${before}`);
  const keys = (await Promise.all(primaries.map((node) => node.keys()))).flat();
  assert.deepStrictEqual(keys.sort(), [...names].sort());
  assert.strictEqual(await size(), 300);
  await primaries[1].flush();
  assert.deepStrictEqual(await sizes(), [before[0], 0, before[2]]);
  await flush();
  assert.deepStrictEqual(await sizes(), [0, 0, 0]);
  end();
  console.log("one node was counted and emptied, and all of them through the forward port");
}

main().catch((error) => {
  console.error(error);
  process.exit(1);
});
