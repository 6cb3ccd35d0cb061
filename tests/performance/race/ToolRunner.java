package org.apache.kafka.tools;

import java.io.BufferedReader;
import java.io.InputStreamReader;

/**
 * Reads a tool's name from one line and its tab-separated arguments from the next, runs it, and prints "finished".
 * It is in the tools' package because the only public entry of EndToEndLatency exits the JVM.
 */
public class ToolRunner {
    public static void main(String[] ignored) {
        try (var input = new BufferedReader(new InputStreamReader(System.in))) {
            for (String tool; (tool = input.readLine()) != null; ) {
                String[] arguments = input.readLine().split("\t");
                switch (tool) {
                    case "producer" -> ProducerPerformance.main(arguments);
                    case "consumer" -> ConsumerPerformance.main(arguments);
                    case "latency" -> EndToEndLatency.execute(arguments);
                    default -> throw new IllegalArgumentException("no tool is named " + tool);
                }
                System.out.println("finished");
            }
        } catch (Throwable error) {
            error.printStackTrace();
            Runtime.getRuntime().halt(1);
        }
    }
}
