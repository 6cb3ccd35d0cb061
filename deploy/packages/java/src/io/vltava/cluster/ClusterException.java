package io.vltava.cluster;

/** The cluster did not start, or could not carry out a command. */
public final class ClusterException extends RuntimeException {
    private static final long serialVersionUID = 1;

    ClusterException(String message, Throwable cause) {
        super(message, cause);
    }
}
