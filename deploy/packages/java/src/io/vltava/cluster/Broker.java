package io.vltava.cluster;

import java.nio.file.Path;
import java.util.Map;

/** One broker process. It keeps its addresses across restarts. */
public final class Broker {
    private final Supervisor supervisor;
    private final Map<?, ?> description;

    Broker(Supervisor supervisor, Map<?, ?> description) {
        this.supervisor = supervisor;
        this.description = description;
    }

    public int nodeId() {
        return ((Number) description.get("node_id")).intValue();
    }

    public String address() {
        return (String) description.get("address");
    }

    /** Null if the broker has no registry. */
    public String schemaRegistryUrl() {
        return (String) description.get("schema_registry_url");
    }

    /** Null if the broker has no console. */
    public String consoleUrl() {
        return (String) description.get("console_url");
    }

    public Path logFile() {
        return Path.of((String) description.get("log_file"));
    }

    /** Sends SIGKILL, and waits for the process to exit. */
    public void kill() {
        supervisor.call("kill " + nodeId());
    }

    /** Sends SIGSTOP. The broker's connections stay open, and get no response. */
    public void pause() {
        supervisor.call("pause " + nodeId());
    }

    /** Ends a pause. If no other broker is down, it waits until all replicas are in sync. */
    public void resume() {
        supervisor.call("resume " + nodeId());
    }

    /** Starts the broker on its data, after a clean shutdown if it runs. It waits as {@link #resume} does. */
    public void restart() {
        supervisor.call("restart " + nodeId());
    }

    @Override
    public String toString() {
        return "broker " + nodeId() + " at " + address();
    }
}
