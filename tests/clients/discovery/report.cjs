// The loop of a writer, with the output that main.py reads.

const { setTimeout: sleep } = require("node:timers/promises");

const INTERVAL_MS = 50;

const sentinels = process.argv[2].split(",").map((address) => {
  const [host, port] = address.split(":");
  return { host, port: Number(port) };
});

// Without these, ioredis waits for a server that hangs, and for a Sentinel that does.
const ioredisOptions = { sentinels, name: "mymaster", failoverDetector: true, sentinelCommandTimeout: 1000 };

async function keepWriting(name, write, read = () => {}) {
  for (let number = 0; ; number++) {
    try {
      await write(number);
      console.log(`write ${name} ${number} ${Date.now()} ok`);
      await read(number);
    } catch (error) {
      console.log(`write ${name} ${number} ${Date.now()} error ${error}`);
    }
    await sleep(INTERVAL_MS);
  }
}

module.exports = { ioredisOptions, keepWriting, sentinels };
