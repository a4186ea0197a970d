// What differs between ioredis and node-redis. Neither is imported: the application brings its own.

import type { Socket } from "node:net";

/** A `Redis` or `Cluster` of ioredis, or a client or cluster of node-redis. */
export interface Client {
  sendCommand(...args: never[]): unknown;
}

/** A command's name, its key or tag with all prefixes, and the other arguments. */
export type Command = [name: string, key: string, ...args: string[]];

export interface Driver {
  keyPrefix: string | Buffer | undefined;
  send(command: Command): Promise<unknown>;
  /** The address of the key's primary. Empty outside a cluster, and while the topology is unknown. */
  addressOf(key: string): string;
  isConnected(address: string): boolean;
  /** Looks for the successor of a node, which neither library does while that node is merely silent. */
  rediscover(address: string): unknown;
  /** On a cluster, opens another connection to one of the primaries that are up. */
  connect?: (isUp: (address: string) => boolean) => Connection;
}

/** A connection that neither reconnects nor keeps the process alive. */
export interface Connection {
  send(command: Command): Promise<unknown>;
  close(): void;
}

interface Ioredis {
  status: string;
  options: { keyPrefix?: string | Buffer; enableAutoPipelining?: boolean };
  stream?: Socket;
  slots?: string[][];
  connectionPool?: { getInstanceByKey(address: string): Ioredis | undefined };
  call(...command: Command): Promise<unknown>;
  sendCommand(command: unknown): unknown;
  refreshSlotsCache?(): void;
  duplicate(options: object): Ioredis;
  on(event: string, listener: () => void): Ioredis;
  connect(): Promise<unknown>;
  disconnect(): void;
}

interface NodeRedis {
  isOpen: boolean;
  isReady: boolean;
  _keyPrefix?: string | Buffer;
  options: { socket?: object };
  sendCommand(...args: unknown[]): Promise<unknown>;
  duplicate(options: object): NodeRedis;
  on(event: string, listener: () => void): NodeRedis;
  connect(): Promise<unknown>;
  disconnect(): Promise<void>;
  unref(): void;
}

interface NodeRedisCluster extends NodeRedis {
  slots: { master: { address: string } }[];
  masters: { address: string; client?: NodeRedis }[];
  _slots?: { rediscover(startWith: NodeRedis | undefined, excluded: Set<string>): Promise<void> };
  nodeClient(node: unknown): NodeRedis | Promise<NodeRedis>;
}

export function driverFor(client: object): Driver {
  if ("callBuffer" in client) return ioredis(client as unknown as Ioredis);
  if ("masters" in client) return nodeRedisCluster(client as NodeRedisCluster);
  if ("isPubSubActive" in client) return nodeRedis(client as unknown as NodeRedis);
  throw new TypeError("expected a Redis or Cluster of ioredis, or a client or cluster of node-redis");
}

function ioredis(client: Ioredis): Driver {
  const addressOf = (key: string) => client.slots?.[slotOf(key)]?.[0] ?? "";
  const connection = (address?: string) => (address ? client.connectionPool?.getInstanceByKey(address) : client);
  // ioredis routes and prefixes only the commands in its own table. With this stand-in as `this`, `call` builds
  // a command without a prefix, and hands it over so that it can be given its slot.
  const call = client.call.bind({
    options: {},
    sendCommand(command: { args: [string]; slot?: number }) {
      const address = client.slots?.[(command.slot = slotOf(command.args[0]))]?.[0];
      // Corking batches writes as auto-pipelining does, while each command follows its own redirects.
      const stream = connection(address)?.stream;
      if (stream && !stream.writableCorked) {
        stream.cork();
        if (client.options.enableAutoPipelining) setImmediate(() => stream.uncork());
        else process.nextTick(() => stream.uncork());
      }
      return client.sendCommand(command);
    },
  });
  const connect: Driver["connect"] = (isUp) => {
    if (client.status === "wait") client.connect().catch(ignore);
    const addresses = [...new Set(client.slots?.flatMap((nodes) => nodes.slice(0, 1)))];
    const primary = pick(addresses.filter(isUp).flatMap((address) => connection(address) ?? []));
    const own = primary.duplicate({ retryStrategy: null, enableOfflineQueue: true });
    own.on("error", ignore).on("connect", () => own.stream?.unref());
    return { send: (command) => own.call(...command), close: () => own.status === "end" || own.disconnect() };
  };
  return {
    connect: client.slots && connect,
    keyPrefix: client.options.keyPrefix,
    send: (command) => call(...command),
    addressOf,
    isConnected: (address) => connection(address)?.status === "ready",
    rediscover() {
      if (client.status === "ready") client.refreshSlotsCache?.();
    },
  };
}

/** Replies have the default types, whatever the application has chosen. The breaker replaces the timer of each command. */
const COMMAND_OPTIONS = { typeMapping: {}, timeout: undefined };

function nodeRedis(client: NodeRedis): Driver {
  return {
    keyPrefix: client._keyPrefix,
    send: (command) => client.sendCommand(command, COMMAND_OPTIONS),
    addressOf: () => "",
    isConnected: () => client.isReady,
    rediscover() {},
  };
}

function nodeRedisCluster(cluster: NodeRedisCluster): Driver {
  // Unlike the other clients, this one gives up if no node answers its first `connect`.
  let isStarting = cluster.masters.length === 0;
  if (isStarting) cluster.on("disconnect", () => (isStarting = false));
  return {
    keyPrefix: cluster._keyPrefix,
    send: (command) => cluster.sendCommand(command[1], false, command, COMMAND_OPTIONS),
    addressOf: (key) => cluster.slots[slotOf(key)]?.master.address ?? "",
    isConnected: (address) => cluster.masters.some((node) => node.address === address && node.client?.isReady),
    async rediscover(address) {
      // node-redis 5 needs a node to ask.
      const peer = cluster.masters.find((node) => node.address !== address && node.client?.isReady)?.client;
      if (peer || cluster.isReady) await cluster._slots?.rediscover(peer, new Set([address]));
      else if (!cluster.isOpen && isStarting) await cluster.connect();
    },
    connect(isUp) {
      const own = Promise.resolve(cluster.nodeClient(pick(cluster.masters.filter((node) => isUp(node.address))))).then((node) => {
        const client = node.duplicate({ socket: { ...node.options.socket, reconnectStrategy: false }, clientSideCache: undefined });
        client.on("error", ignore).unref();
        return client;
      });
      const connected = own.then((client) => client.connect()).then(() => own);
      return {
        send: (command) => connected.then((client) => client.sendCommand(command, COMMAND_OPTIONS)),
        close: () => void own.then((client) => client.disconnect()).catch(ignore),
      };
    },
  };
}

export function ignore(): void {}

function pick<T>(nodes: T[]): T {
  const node = nodes[Math.floor(Math.random() * nodes.length)];
  if (!node) throw new Error("no primary is reachable");
  return node;
}

/** The cluster slot of a key: the CRC-16/XMODEM of its hash tag, or else of the whole key. */
function slotOf(key: string): number {
  let crc = 0;
  for (const byte of Buffer.from(/^[^{]*\{([^}]+)\}/.exec(key)?.[1] ?? key)) {
    crc ^= byte << 8;
    for (let bit = 0; bit < 8; bit++) crc = (crc << 1) ^ (crc & 0x8000 ? 0x1021 : 0);
  }
  return crc & 0x3fff;
}
