// tls.cjs LIBRARY MODE PORT: ioredis or node-redis with TLS, a certificate and a user, as tls.py describes it.
const assert = require("node:assert");
const { readFileSync } = require("node:fs");

function connect(library, mode, port) {
  const own = mode === "anonymous" ? {} : { cert: readFileSync("own.crt"), key: readFileSync("own.key") };
  const tls = { ca: readFileSync("ca.crt"), ...own };
  const [server, login] = [{ host: "127.0.0.1", port }, { username: "app", password: "secret" }];
  if (library === "ioredis") {
    const Redis = require("ioredis");
    const redisOptions = { tls, ...login };
    return mode === "cluster" ? new Redis.Cluster([server], { redisOptions }) : new Redis({ ...server, ...redisOptions });
  }
  const { createClient, createCluster } = require("redis");
  const socket = { tls: true, ...tls };
  if (mode === "cluster") return createCluster({ rootNodes: [{ socket: server }], defaults: { socket, ...login } }).connect();
  return createClient({ socket: { ...server, ...socket }, ...login }).connect();
}

async function main(library, mode, port) {
  const client = await connect(library, mode, Number(port));
  const use = async (_, number) => {
    const [key, value] = [`app:${library}:${number}`, "x".repeat(1 + number ** 4)];
    if (mode !== "replica") assert.equal(await client.set(key, value), "OK");
    assert.equal(await client.get(key), value);
  };
  await Promise.all(Array.from({ length: 20 }, use));
  await assert.rejects(client.get("other"), /NOPERM/);
  await (library === "ioredis" ? client.quit() : client.close());
}

main(...process.argv.slice(2)).catch((error) => {
  console.error(error);
  process.exit(1);
});
