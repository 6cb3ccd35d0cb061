export interface ClusterOptions {
  /** Three by default. */
  brokers?: number;
  /** Broker properties. */
  settings?: Record<string, string | number | boolean>;
  /** Limits the start and each later wait. 60 by default. */
  timeoutSeconds?: number;
  /** Topics to create, with their partition counts. */
  topics?: Record<string, number>;
  /** Requires TLS, a login and ACLs. */
  secure?: boolean;
  /** The path of a file for `vltava apply`. */
  apply?: string;
}

/** The administrator of a secured cluster. Clients use SASL_SSL, and trust the PEM file `caFile`. */
export interface Login {
  readonly mechanism: string;
  readonly username: string;
  readonly password: string;
  readonly caFile: string;
}

/** One broker process. It keeps its addresses across restarts. */
export interface Broker {
  readonly nodeId: number;
  readonly address: string;
  readonly schemaRegistryUrl: string | null;
  readonly consoleUrl: string | null;
  readonly logFile: string;
  /** Sends SIGKILL, and waits for the process to exit. */
  kill(): Promise<void>;
  /** Sends SIGSTOP. The broker's connections stay open, and get no response. */
  pause(): Promise<void>;
  /** Ends a pause. If no other broker is down, it waits until all replicas are in sync. */
  resume(): Promise<void>;
  /** Starts the broker on its data, after a clean shutdown if it runs. It waits as `resume` does. */
  restart(): Promise<void>;
}

export interface Cluster {
  /** The brokers' addresses, separated by commas. */
  readonly bootstrapServers: string;
  /** The registries of all brokers, separated by commas. */
  readonly schemaRegistryUrl: string;
  /** One URL that leads to the registry of a broker that is neither killed nor paused. */
  readonly singleRegistryUrl: string;
  readonly login: Login | null;
  /** What kafkajs needs to connect, as the administrator if the cluster is secured. */
  readonly clientConfig: {
    brokers: string[];
    ssl?: { ca: string[] };
    sasl?: { mechanism: "scram-sha-512"; username: string; password: string };
  };
  readonly brokers: readonly Broker[];
  /** Creates the topic, unless it exists with this partition count, by default 1. */
  createTopic(name: string, partitions?: number): Promise<void>;
  /** Waits until a broker that is neither killed nor paused leads the partition, by default 0. */
  leader(topic: string, partition?: number): Promise<Broker>;
  /** Brings back all killed and paused brokers, and waits until their replicas are in sync. */
  recover(): Promise<void>;
  /** The end of each broker's log. */
  logs(): Promise<string>;
  /** Ends the brokers and removes their data. The end of this process does that too. */
  stop(): Promise<void>;
}

/** An `AbortSignal`. Declared here, it needs neither the DOM's types nor those of Node.js. */
interface Signal {
  readonly aborted: boolean;
}

/** Starts the brokers and waits until they are ready. */
export function startCluster(options?: ClusterOptions): Promise<Cluster>;

/**
 * Runs `test` with a cluster, and prints the brokers' logs if it throws. Then it stops the cluster.
 * If `signal` aborts, as a test's signal does at its timeout, that counts as a failure.
 * Calls with `shared` and the same options, except for `topics`, get the same cluster, which recovers after each.
 */
export function withCluster<T>(
  options: ClusterOptions & { shared?: boolean; signal?: Signal },
  test: (cluster: Cluster) => T | Promise<T>,
): Promise<T>;
