export interface ClusterOptions {
  /** Three by default. */
  brokers?: number;
  /** Broker properties. */
  settings?: Record<string, string | number | boolean>;
  /** Limits the start and each later wait. 60 by default. */
  timeoutSeconds?: number;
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
  readonly brokers: readonly Broker[];
  /** Waits until a broker that is neither killed nor paused leads the partition, by default 0. */
  leader(topic: string, partition?: number): Promise<Broker>;
  /** Ends the brokers and removes their data. The end of this process does that too. */
  stop(): Promise<void>;
}

/** Starts the brokers and waits until they are ready. */
export function startCluster(options?: ClusterOptions): Promise<Cluster>;
