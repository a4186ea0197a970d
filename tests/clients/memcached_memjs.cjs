// memcached_memjs.cjs PORT [USER PASSWORD]: memjs.
const assert = require("node:assert/strict");
const memjs = require("memjs");

async function main(port, username, password) {
  // The defaults of half a second and one second are too short for a busy machine.
  const client = memjs.Client.create(`127.0.0.1:${port}`, { username, password, timeout: 60, conntimeout: 60 });
  const text = async (key) => (await client.get(key)).value?.toString();
  assert.equal(await client.set("text", "grün", { expires: 100 }), true);
  assert.equal(await client.add("text", "other", {}), false);
  assert.equal(await client.replace("missing", "other", {}), false);
  assert.equal(await client.append("text", "!"), true);
  assert.equal(await text("text"), "grün!");
  assert.equal((await client.increment("hits", 1, { initial: 5 })).value, 5);
  assert.equal((await client.decrement("hits", 2, {})).value, 3);
  assert.equal(await client.touch("text", 50), true);
  assert.equal(await client.delete("text"), true);
  assert.equal(await text("text"), undefined);
  await client.flush();
  assert.equal(await text("hits"), undefined);
  client.close();
}

// A request that is never answered must not look like a success.
process.exitCode = 1;
main(...process.argv.slice(2)).then(
  () => process.exit(0),
  (error) => {
    console.error(error);
    process.exit(1);
  },
);
