// What differs between ioredis and node-redis. Neither is imported: the application brings its own.

import type { Socket } from "node:net";

const IDLE_MS_MAX = 5000;
/** For node-redis: replies have the default types, and the breaker replaces the timer of each command. */
const COMMAND_OPTIONS = { typeMapping: {}, timeout: undefined };

/** A `Redis` or `Cluster` of ioredis, or a client or cluster of node-redis. */
export interface Client {
  sendCommand(...args: never[]): unknown;
}

/** A command's name, its key or tag with all prefixes, and the other arguments. */
export type Command = [name: string, key: string, ...args: string[]];

export interface Driver {
  keyPrefix: string | Buffer | undefined;
  /** On node-redis, aborting the signal removes an unsent command from the client's queue. */
  send(command: Command, signal?: AbortSignal): Promise<unknown>;
  /** The address of the key's primary. Empty outside a cluster, and while the topology is unknown. */
  addressOf(key: string): string;
  isConnected(address: string): boolean;
  /** Tries to reach a node without the client's backoff, and looks for its successor. */
  reconnect(address: string): Promise<unknown>;
  /** Opens another connection to a node. That of a subscriber speaks RESP2. Throws if the node is not known. */
  open(address: string, isSubscriber?: boolean): Connection;
  /** On a cluster, opens another connection to one of the primaries that are up. */
  connect?: (isUp: (address: string) => boolean) => Connection;
}

/** Receives the keys of an invalidation, or `null` for all. */
type Listener = (keys: (string | Buffer)[] | null) => void;

/** What the two libraries have in common. */
interface Connectable {
  duplicate(...options: object[]): this;
  on(event: string, listener: (...args: never[]) => void): this;
  subscribe(channel: string, listener?: Listener): Promise<unknown>;
  connect(): Promise<unknown>;
  disconnect(): unknown;
  sendCommand(...args: unknown[]): Promise<unknown>;
}

interface Ioredis extends Connectable {
  status: string;
  options: { keyPrefix?: string | Buffer; enableAutoPipelining?: boolean; sentinels?: object };
  stream?: Socket;
  reconnectTimeout: NodeJS.Timeout | null;
  slots?: string[][];
  connectionPool?: { getInstanceByKey(address: string): Ioredis | undefined; findOrCreate(node: object): Ioredis };
  call(name: string, args: string[]): Promise<unknown>;
  refreshSlotsCache?(): void;
}

interface NodeRedis extends Connectable {
  isOpen: boolean;
  isReady: boolean;
  _keyPrefix?: string | Buffer;
  options: { socket?: object };
  slots?: { master: { address: string } }[];
  masters?: ClusterNode[];
  replicas?: ClusterNode[];
  _slots?: { rediscover(startWith: NodeRedis | undefined, excluded: Set<string>): Promise<void> };
  nodeClient(node: unknown): unknown;
  off(event: string, listener: () => void): this;
  destroy(): void;
  unref(): void;
}

/** A node in a cluster of node-redis. */
interface ClusterNode {
  address: string;
  client?: NodeRedis;
  /** Set until the client is first ready. */
  connectPromise?: Promise<unknown>;
}

/** A connection of the cache's own. It neither reconnects nor keeps the process alive, and closes when it is idle. */
export class Connection {
  isOpen = true;
  #unanswered = 0;
  readonly #idleTimer = setTimeout(() => this.#unanswered > 0 || this.close(), IDLE_MS_MAX).unref();
  readonly #end = Promise.withResolvers<true>();
  readonly ready: Promise<unknown>;
  readonly ended = this.#end.promise;

  constructor(private readonly client: Connectable, private readonly call: Driver["send"]) {
    this.ready = client.on("error", () => this.close()).on("end", () => this.#onEnd()).connect();
  }

  subscribe(channel: string, listener: Listener): Promise<unknown> {
    if (!("callBuffer" in this.client)) return this.client.subscribe(channel, listener);
    return this.client.on("messageBuffer", (_: Buffer, keys: Buffer[] | null) => listener(keys)).subscribe(channel);
  }

  send(command: Command): Promise<unknown> {
    this.#unanswered++;
    return this.ready.then(() => this.call(command)).finally(() => --this.#unanswered > 0 || this.#idleTimer.refresh());
  }

  close(): void {
    clearTimeout(this.#idleTimer);
    if (this.isOpen) Promise.resolve().then(() => this.client.disconnect()).catch(ignore);
    this.#onEnd();
  }

  #onEnd(): void {
    this.isOpen = false;
    this.#end.resolve(true);
  }
}

export function driverFor(client: object): Driver {
  if ("callBuffer" in client) return ioredis(client as unknown as Ioredis);
  if ("masters" in client || "isPubSubActive" in client) return nodeRedis(client as NodeRedis);
  throw new TypeError("expected a Redis or Cluster of ioredis, or a client or cluster of node-redis");
}

function ioredis(client: Ioredis): Driver {
  const pool = client.connectionPool;
  const addressOf = (key: string) => client.slots?.[slotOf(key)]?.[0] ?? "";
  const nodeAt = (address: string) => {
    if (!pool || !address || client.status !== "ready") return client;
    return pool.getInstanceByKey(address) ?? pool.findOrCreate({ host: address.replace(/:\d+$/, ""), port: Number(/\d+$/.exec(address)) });
  };
  // ioredis routes and prefixes only the commands in its own table. With a stand-in as `this`, `call` builds
  // a command without a prefix, and hands it over so that it can be given its slot.
  const sendTo = (target: Ioredis, [name, ...args]: Command) => {
    const sendCommand = (built: object) => target.sendCommand(target.slots ? Object.assign(built, { slot: slotOf(args[0]) }) : built);
    return client.call.call({ options: {}, sendCommand }, name, args);
  };
  const open = (node: Ioredis, overrides?: object) => {
    const options = { retryStrategy: null, clusterRetryStrategy: null, sentinelRetryStrategy: null, lazyConnect: true, disconnectTimeout: 0 };
    Object.assign(options, overrides);
    const own = node.slots ? node.duplicate([], options) : node.duplicate(options);
    return new Connection(own.on("connect", () => own.stream?.unref()), (command) => sendTo(own, command));
  };
  const connect: Driver["connect"] = (isUp) => {
    if (client.status === "wait") client.connect().catch(ignore);
    return open(nodeAt(pick([...new Set(client.slots?.flatMap((nodes) => nodes.slice(0, 1)))].filter(isUp))));
  };
  return {
    connect: pool && connect,
    open(address, isSubscriber) {
      const node = nodeAt(address);
      if (node.slots) throw new Error("the cluster is not ready");
      if (isSubscriber) return open(node, { protocol: 2, keyPrefix: "" });
      // Sentinel may already name the successor of a silent primary.
      return open(node, node.options.sentinels && { sentinels: null, host: node.stream?.remoteAddress, port: node.stream?.remotePort });
    },
    keyPrefix: client.options.keyPrefix,
    send(command) {
      const node = nodeAt(addressOf(command[1]));
      const { stream } = node;
      // Corking batches writes as auto-pipelining does, while each command follows its own redirects.
      if (stream && !stream.writableCorked) {
        stream.cork();
        if (client.options.enableAutoPipelining) setImmediate(() => stream.uncork());
        else process.nextTick(() => stream.uncork());
      }
      // A `Cluster` sends a dead node's commands to any other, where they wait to be forwarded and hold up its own keys.
      return node === client ? sendTo(client, command) : sendTo(node, command).catch(onRedirect(() => sendTo(client, command)));
    },
    addressOf,
    isConnected: (address) => !["reconnecting", "end"].includes(nodeAt(address).status),
    async reconnect(address) {
      if (client.status === "ready") client.refreshSlotsCache?.();
      const node = nodeAt(address);
      if (!node.reconnectTimeout) return;
      // The backoff ends only once the server answers, because failed attempts would use up the client's retries.
      const trial = open(node);
      await trial.ready.finally(() => trial.close());
      if (!node.reconnectTimeout) return;
      clearTimeout(node.reconnectTimeout);
      node.reconnectTimeout = null;
      await node.connect();
    },
  };
}

// The backoff of node-redis cannot be cut short, so a spare connection stands in. It is used until it fails or is idle,
// which keeps commands in order and leases alive.
function nodeRedis(client: NodeRedis): Driver {
  const spares = new Map<string, Connection>();
  const addressOf = (key: string) => client.slots?.[slotOf(key)]?.master.address ?? "";
  const nodeAt = (address: string) => (client.masters ? client.masters.find((node) => node.address === address)?.client : client);
  const route = (command: Command, abortSignal?: AbortSignal) => {
    const options = abortSignal ? { ...COMMAND_OPTIONS, abortSignal } : COMMAND_OPTIONS;
    return client.sendCommand(...(client.masters ? [command[1], false] : []), command, options);
  };
  const open = (node: NodeRedis, isSubscriber = false) => {
    const options = { socket: { ...node.options.socket, reconnectStrategy: false }, clientSideCache: undefined };
    const own = node.duplicate(isSubscriber ? { ...options, RESP: 2, maintNotifications: "disabled" } : options);
    own.unref();
    return new Connection(own, (command) => own.sendCommand(command, COMMAND_OPTIONS));
  };
  const connect: Driver["connect"] = (isUp) => {
    const primary = pick(client.masters?.filter((node) => isUp(node.address)) ?? []);
    Promise.resolve(client.nodeClient(primary)).catch(ignore);
    return open(primary.client as NodeRedis);
  };
  // Only the server can tell which database the application has selected.
  let database: string | undefined;
  const askDatabase = async () => {
    database = "";
    database = / db=(\d+)/.exec(String(await route(["CLIENT", "INFO"])))?.[1] ?? "";
    if (database) await spares.get("")?.send(["SELECT", database]);
  };
  // A `SET` in the client's queue would undo a deletion on the spare.
  let queuedSets = 0;
  // Unlike the other clients, a cluster gives up if no node answers its first `connect`.
  let isStarting = client.masters?.length === 0;
  if (isStarting) client.on("disconnect", () => (isStarting = false));
  if (client.masters) {
    // All caches on a client share one listener.
    for (const event of ["node-connect", "node-error"]) client.off(event, closeLateConnections).on(event, closeLateConnections);
  }
  return {
    connect: client.masters && connect,
    open(address, isSubscriber) {
      const node = nodeAt(address);
      if (!node?.isOpen) throw new Error("the client is not connected");
      return open(node, isSubscriber);
    },
    keyPrefix: client._keyPrefix,
    send(command, signal) {
      if (database === undefined && !client.masters && client.isOpen) askDatabase().catch(ignore);
      const spare = spares.size > 0 && client.isOpen && spares.get(addressOf(command[1]));
      if (spare && spare.isOpen) return spare.send(command).catch(onRedirect(() => route(command, signal)));
      if (command[0] !== "SET" && command[0] !== "CACHE.SET") return route(command, signal);
      if (command[0] === "SET" && !nodeAt(addressOf(command[1]))?.isReady) return Promise.reject(new Error("the connection is lost"));
      queuedSets++;
      return route(command).finally(() => queuedSets--);
    },
    addressOf,
    isConnected: (address) => spares.get(address)?.isOpen || nodeAt(address)?.isReady !== false,
    async reconnect(address) {
      if (!client.isOpen) return isStarting && client.connect();
      // node-redis 5 needs a node to ask.
      const peer = client.masters?.find((node) => node.address !== address && node.client?.isReady)?.client;
      if (peer || client.isReady) client._slots?.rediscover(peer, new Set([address])).catch(ignore);
      const node = nodeAt(address);
      if (!node || node.isReady) return spares.get(address)?.close();
      if (spares.get(address)?.isOpen || queuedSets > 0) return;
      const spare = open(node);
      await (database ? spare.send(["SELECT", database]) : spare.ready);
      if (!node.isReady && !spares.get(address)?.isOpen) spares.set(address, spare);
    },
  };
}

// A cluster of node-redis that is closed while it fetches the topology still connects to the nodes in the reply. These
// connections would keep the process alive for good, and in an outage the cache asks for the topology all the time.
function closeLateConnections(this: NodeRedis): void {
  if (this.isOpen) return;
  for (const node of [...(this.masters ?? []), ...(this.replicas ?? [])]) {
    try {
      // A socket that is still connecting survives this, so its own event closes it.
      if (node.connectPromise) node.client?.destroy();
    } catch {
      // node-redis 5 refuses to destroy a client twice.
      node.client?.unref();
    }
  }
}

function onRedirect(follow: () => Promise<unknown>) {
  return (error: Error) => (/^(MOVED|ASK|TRYAGAIN) /.test(error.message) ? follow() : Promise.reject(error));
}

export function ignore(): void {}

/** The result of a promise, or nothing after `ms`. */
export function within<T>(ms: number, promise: Promise<T>): Promise<T | undefined> {
  return new Promise((resolve, reject) => {
    const timer = setTimeout(resolve, ms, undefined).unref();
    void promise.then(resolve, reject).then(() => clearTimeout(timer));
  });
}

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
