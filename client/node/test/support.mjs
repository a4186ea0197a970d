// Servers, clients and gates for the tests. Each is cleaned up when its test ends.

import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, rmSync } from "node:fs";
import { createServer } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { after } from "node:test";
import timers, { setTimeout as sleep } from "node:timers/promises";
import { Cluster, Redis } from "ioredis";
import { createClient, createCluster } from "redis";

export const { LARDER_SERVER, REDIS_SERVER } = process.env;
export const PATIENCE_MS = 60_000;
export const host = "127.0.0.1";
export const ignore = () => {};

// node-redis cannot cancel its backoff, so a long one would keep the tests from exiting.
timers.setTimeout = (ms, value, options) => sleep(ms, value, { ref: ms < PATIENCE_MS, ...options });

const cleanUps = [];
process.on("exit", () => cleanUps.forEach((cleanUp) => cleanUp()));
for (const signal of ["SIGINT", "SIGTERM"]) process.on(signal, () => process.exit(1));

// A socket or timer that outlives its test fails the run, which would otherwise never end.
after(() => {
  setTimeout(() => {
    console.error("all tests have ended, and these keep the process alive:", process.getActiveResourcesInfo());
    process.exit(1);
  }, PATIENCE_MS).unref();
});

export async function until(holds) {
  const deadline = performance.now() + PATIENCE_MS;
  while (!(await holds())) {
    assert.ok(performance.now() < deadline, `timed out waiting for ${holds}`);
    await sleep(20);
  }
}

/** A loader that counts its calls and ends when the test says so. */
export function gate() {
  const { promise, resolve, reject } = Promise.withResolvers();
  const loader = () => (loader.calls++, promise);
  return Object.assign(loader, { resolve, reject, calls: 0 });
}

// Below the ephemeral range, so that no connection takes the port of a stopped server.
let nextPort = 10_000 + (process.pid % 50) * 400;

async function freePort() {
  const port = nextPort++;
  const probe = createServer().listen(port, host);
  if (!(await once(probe, "listening").catch(ignore))) return freePort();
  await once(probe.close(), "close");
  return port;
}

/** A server that is not started yet. */
export async function newServer(t) {
  const port = await freePort();
  const folder = mkdtempSync(join(tmpdir(), "larder-node-"));
  const admin = new Redis({ host, port, lazyConnect: true, retryStrategy: () => 20, maxRetriesPerRequest: 0 });
  admin.on("error", ignore);
  let child;
  const cleanUp = () => {
    admin.disconnect();
    child?.kill("SIGKILL");
    rmSync(folder, { recursive: true, force: true, maxRetries: 5 });
  };
  cleanUps.push(cleanUp);
  t.after(cleanUp);
  return {
    port,
    folder,
    admin,
    async start(binary = LARDER_SERVER, args = []) {
      this.restart = () => this.start(binary, args);
      child = spawn(binary, [...args, "--port", port, "--bind", host, "--dir", folder], { stdio: "ignore" });
      await until(() => (assert.equal(child.exitCode, null, `${binary} has exited`), admin.ping().catch(ignore)));
      return this;
    },
    async pause() {
      child.kill("SIGSTOP");
      await until(() => Promise.race([admin.ping().then(ignore, ignore), sleep(100, true)]));
    },
    resume: () => child.kill("SIGCONT"),
    kill: () => (child.kill("SIGKILL"), once(child, "exit")),
    calls: async (name) => Number((await admin.info("commandstats")).match(`cmdstat_${name}:calls=(\\d+)`)?.[1] ?? 0),
  };
}

/** Starts the servers as three shards, and returns the primaries. */
export async function startCluster(servers) {
  for (const server of servers) server.bus = await freePort();
  const copies = servers.length / 3;
  const nodes = servers.map(({ port, bus }) => `${host}:${port}@${bus}`).join(" ");
  const args = ["--cluster-nodes", nodes, "--cluster-secret", "of the tests", "--cluster-replicas", copies - 1];
  await Promise.all(servers.map((server) => server.start(LARDER_SERVER, [...args, "--bus-port", server.bus])));
  let ranges;
  for (const { admin } of servers) {
    await until(async () => (await admin.cluster("INFO").catch(String)).includes("cluster_state:ok"));
    await until(async () => (ranges = await admin.cluster("SLOTS").catch(ignore))?.every((range) => range.length === 2 + copies));
    await until(async () => !(await admin.info("replication")).includes("master_link_status:down"));
  }
  return servers.filter(({ port }) => ranges.some((range) => range[2][1] === port));
}

/** A client with the library's defaults, which is still connecting. Several ports mean a cluster. */
export function connect(t, library, port, options) {
  const nodes = Array.isArray(port) && port.map((port) => ({ host, port }));
  if (library === "ioredis") {
    const client = nodes ? new Cluster(nodes, options) : new Redis({ host, port, ...options });
    t.after(() => client.disconnect());
    return client.on("error", ignore);
  }
  const client = nodes
    ? createCluster({ rootNodes: nodes.map((socket) => ({ socket })), ...options })
    : createClient({ socket: { host, port, ...options?.defaults?.socket }, ...options });
  client.on("error", ignore).connect().catch(ignore);
  t.after(() => client.isOpen && client.destroy());
  return client;
}
