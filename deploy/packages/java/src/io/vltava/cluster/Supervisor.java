package io.vltava.cluster;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.BufferedReader;
import java.io.File;
import java.io.IOException;
import java.io.InputStream;
import java.io.OutputStream;
import java.io.PrintStream;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import java.util.Locale;
import java.util.Map;

/** {@code vltava cluster --control}, which answers each line with one line. It ends with this JVM at the latest. */
final class Supervisor {
    private static Path directory;
    private static Process janitor;
    private static Path extracted;

    private final Process process;
    private final Path errors;
    private final PrintStream input;
    private final BufferedReader output;

    Supervisor(List<String> arguments) {
        try {
            var command = new ArrayList<>(List.of(binary(), "cluster", "--temporary", "--control"));
            command.addAll(arguments);
            errors = temporaryFile(".log");
            process = new ProcessBuilder(command).redirectError(errors.toFile()).start();
        } catch (IOException error) {
            throw new ClusterException("cannot run vltava; VLTAVA_BINARY can name the program: " + error, error);
        }
        input = new PrintStream(process.getOutputStream(), true, UTF_8);
        output = process.inputReader(UTF_8);
    }

    synchronized Map<?, ?> call(String line) {
        // If the write fails, the read reports that the process has exited.
        input.println(line.replace('\n', ' '));
        Map<?, ?> reply = read();
        if (reply.get("error") instanceof String error) {
            throw new ClusterException(error, null);
        }
        return reply;
    }

    Map<?, ?> read() {
        try {
            String line = output.readLine();
            if (line != null) {
                return (Map<?, ?>) Json.parse(line);
            }
            int code = process.onExit().join().exitValue();
            throw new ClusterException("the cluster has exited with code " + code + ":\n" + Files.readString(errors), null);
        } catch (IOException error) {
            throw new ClusterException("cannot read from the cluster", error);
        }
    }

    boolean isRunning() {
        return process.isAlive();
    }

    void stop() {
        // Process.destroy would also close the streams.
        process.toHandle().destroy();
        process.onExit().join();
    }

    /** {@code VLTAVA_BINARY}, or else a copy of the program in this jar. */
    private static synchronized String binary() throws IOException {
        String named = System.getenv("VLTAVA_BINARY");
        if (named != null && !named.isEmpty()) {
            return named;
        }
        if (extracted == null) {
            String system = System.getProperty("os.name").toLowerCase(Locale.ROOT).replace("mac os x", "darwin");
            String processor = System.getProperty("os.arch").replaceAll("amd64|x86_64", "x64");
            String platform = system + "-" + processor.replace("aarch64", "arm64");
            try (InputStream program = Supervisor.class.getResourceAsStream("bin/" + platform + "/vltava")) {
                if (program == null) {
                    throw new ClusterException("install the jar for " + platform + ", or set VLTAVA_BINARY", null);
                }
                Path copy = temporaryFile("");
                try (OutputStream file = Files.newOutputStream(copy)) {
                    program.transferTo(file);
                }
                copy.toFile().setExecutable(true);
                extracted = copy;
            }
        }
        return extracted.toString();
    }

    /** A JVM that is killed removes no files, so a shell does it when its input from this JVM ends. */
    private static synchronized Path temporaryFile(String suffix) throws IOException {
        if (janitor == null) {
            directory = Files.createTempDirectory("vltava-");
            directory.toFile().deleteOnExit();
            String script = "trap '' HUP INT TERM; read line; rm -rf \"$0\"";
            janitor = new ProcessBuilder("/bin/sh", "-c", script, directory.toString()).start();
        }
        File file = Files.createTempFile(directory, "vltava-", suffix).toFile();
        file.deleteOnExit();
        return file.toPath();
    }
}
