/// <reference lib="esnext.disposable" />

/** The path of the program. On a platform without a binary, it only prints an error. */
export const BINARY: string;

/** The brokers did not start, or a request to control them has failed. */
export class MillraceError extends Error {}

export interface Options {
  /** The default is 1. */
  brokers?: 1 | 3;
  /** Each topic as `NAME[:PARTITIONS[:compact]]`, or the numbers of partitions by name. */
  topics?: string | readonly string[] | Record<string, number>;
  /** Configuration keys of the brokers. */
  settings?: Record<string, string | number | boolean>;
  /** Whether the brokers have Kafka's limits, defaults and delays. The default is false. */
  strict?: boolean;
  /** Another program than that of the package. */
  binary?: string;
  /** The limit for the start and for each call. The default is a minute. */
  timeoutMs?: number;
}

/** A fault hits the requests that match all given fields from `api` to `broker`. */
export interface FaultOptions {
  action: "error" | "delay" | "disconnect-before" | "disconnect-after";
  /** Kafka's name of the request, such as `Produce`. */
  api?: string;
  topic?: string;
  /** Needs `topic`. */
  partition?: number;
  group?: string;
  transactionalId?: string;
  /** The client's id. */
  client?: string;
  broker?: number;
  /** The number of requests to hit, or -1 for all. The default is 1. */
  count?: number;
  /** For `error`: Kafka's name or code. */
  error?: string | number;
  /** For `delay`. */
  delayMs?: number;
}

/** The state of a fault at the time of the call. */
export interface Fault {
  id: number;
  hits: number;
  remaining: number;
}

export interface Broker {
  id: number;
  /** `HOST:PORT` for Kafka clients. */
  kafka: string;
  /** The URL of its HTTP interface. */
  admin: string;
}

/** Brokers with temporary data on free loopback ports. They end with this process at the latest. */
export class Millrace {
  private constructor();
  /** Resolves when the brokers are ready and the topics exist. */
  static start(options?: Options): Promise<Millrace>;

  /** The value for `bootstrap.servers`. */
  readonly bootstrap: string;
  /** The same addresses as a list, as KafkaJS takes them. */
  readonly bootstrapServers: string[];
  /** The URL of the console and the HTTP interface. */
  readonly admin: string;
  /** The URL of the schema registry. */
  readonly registry: string;
  /** The URL of the routes for faults. */
  readonly control: string;
  readonly dataDir: string;
  readonly pid: number;
  readonly brokers: readonly Broker[];

  addFault(fault: FaultOptions): Promise<Fault>;
  faults(): Promise<Fault[]>;
  /** Resolves when the fault has hit `hits` requests, by default one. Rejects after `timeoutMs`, by default 30 s. */
  waitForFault(id: number, options?: { hits?: number; timeoutMs?: number }): Promise<Fault>;
  removeFault(id: number): Promise<void>;
  clearFaults(): Promise<void>;
  /** The broker keeps its ports and its data. */
  stopBroker(id: number): Promise<void>;
  startBroker(id: number): Promise<void>;
  /** Ends the broker as a crash does. `startBroker` brings it back. */
  killBroker(id: number): Promise<void>;
  /** The broker keeps its connections, and answers nothing until `resumeBroker`. */
  pauseBroker(id: number): Promise<void>;
  resumeBroker(id: number): Promise<void>;
  /** Moves the leadership to `broker`, by default to another in-sync replica. Resolves to the new leader's id. */
  moveLeader(topic: string, partition: number, broker?: number): Promise<number>;
  /** Resolves when the group is stable, with exactly `members` if given. Rejects after `timeoutMs`, by default 30 s. */
  waitForGroup(id: string, options?: { members?: number; timeoutMs?: number }): Promise<void>;
  /** Returns the end of the brokers' log. */
  log(): string;
  /** Stops the brokers, and removes their data. A second call does nothing. */
  stop(): Promise<void>;
  [Symbol.asyncDispose](): Promise<void>;
}
