package compat;

import java.io.IOException;
import java.io.UncheckedIOException;
import java.net.InetSocketAddress;
import java.net.Socket;
import java.nio.charset.StandardCharsets;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicInteger;

/**
 * A standalone server that a test starts, stops and restarts, with its directory and its port.
 *
 * <p>The process is started by the launcher of the pytest harness, which sets SERVER_COMMAND (the launcher),
 * SERVER (the implementation) and WORK (the parent of the servers' directories).
 */
public final class Server implements AutoCloseable {
    public static final String SUPER_USER = "super:test";
    private static final String SUPER_DIGEST = "super:D/InIHSb7yEEbrWz8b9l71RjZJU=";
    private static final AtomicInteger COUNTER = new AtomicInteger();
    private static final String LAUNCHER = System.getenv("SERVER_COMMAND");

    private final Path directory;
    private final List<String> lines;
    private final List<String> flags;
    private volatile int port; // 0 until the launcher has chosen one
    private Process process;

    private Server(List<String> lines, List<String> flags) {
        this.directory = Path.of(System.getenv("WORK"), "server" + COUNTER.incrementAndGet());
        this.lines = lines;
        this.flags = flags;
    }

    private static final class Shared {
        // Short ticks let a test choose a short session; long sessions stay possible, so that a slow
        // machine does not expire those that have nothing to do with expiry.
        static final Server SERVER = with()
                .flag("znode.container.checkIntervalMs", "200")
                .start();
    }

    /** The server shared by all tests that neither stop nor reconfigure theirs. */
    public static Server shared() {
        return Shared.SERVER;
    }

    public static boolean isJava() {
        return !"ferrokeeper".equals(System.getenv("SERVER"));
    }

    public static Builder with() {
        return new Builder();
    }

    public static final class Builder {
        private final List<String> lines = new ArrayList<>(List.of(
                "tickTime=200",
                "minSessionTimeout=400",
                "maxSessionTimeout=60000",
                "extendedTypesEnabled=true",
                "enforceQuota=true",
                "DigestAuthenticationProvider.superDigest=" + SUPER_DIGEST));
        private final List<String> flags = new ArrayList<>();

        /** Sets a key of zoo.cfg. */
        public Builder set(String key, String value) {
            lines.removeIf(line -> line.startsWith(key + "="));
            lines.add(key + "=" + value);
            return this;
        }

        /** Sets a property that zoo.cfg cannot. */
        public Builder flag(String key, String value) {
            flags.add("-D" + key + "=" + value);
            return this;
        }

        public Server start() {
            Server server = new Server(lines, flags);
            Runtime.getRuntime().addShutdownHook(new Thread(server::kill));
            server.start();
            return server;
        }
    }

    public String address() {
        return "127.0.0.1:" + port;
    }

    /**
     * The same address four times, for clients that have to find the server again after a restart.
     * One attempt of the client may take its session timeout divided by the number of addresses, and a
     * Java server that is just starting can leave an attempt unanswered: with one address the session
     * is over when the client tries again.
     */
    public String addresses() {
        return String.join(",", address(), address(), address(), address());
    }

    public int port() {
        return port;
    }

    /** Starts the process on its directory, new or used, and returns once it serves. */
    public synchronized void start() {
        List<String> command = new ArrayList<>(List.of(LAUNCHER, "serve", directory.toString(), String.valueOf(port)));
        command.addAll(lines);
        ProcessBuilder builder = new ProcessBuilder(command).redirectError(ProcessBuilder.Redirect.INHERIT);
        builder.environment().merge("JVMFLAGS", String.join(" ", flags), (theirs, ours) -> theirs + " " + ours);
        try {
            process = builder.start();
            String output = new String(process.getInputStream().readAllBytes(), StandardCharsets.US_ASCII);
            if (output.isEmpty()) {
                throw new IllegalStateException("the server did not start: see " + directory.resolve("server.log"));
            }
            port = Integer.parseInt(output.trim());
        } catch (IOException e) {
            throw new UncheckedIOException(e);
        }
    }

    /** Sends SIGTERM and waits for the process to exit. */
    public synchronized void stop() {
        end(false);
    }

    /** Sends SIGKILL and waits for the process to exit. */
    public synchronized void kill() {
        end(true);
    }

    public void restart() {
        stop();
        start();
    }

    /** Sends a four-letter command and returns the response. */
    public String word(String word) throws IOException {
        try (Socket socket = new Socket()) {
            socket.connect(new InetSocketAddress("127.0.0.1", port), 2000);
            socket.setSoTimeout(10_000);
            socket.getOutputStream().write(word.getBytes(StandardCharsets.US_ASCII));
            return new String(socket.getInputStream().readAllBytes(), StandardCharsets.UTF_8);
        }
    }

    @Override
    public void close() {
        stop();
    }

    private void end(boolean forcibly) {
        if (process == null) {
            return;
        }
        if (forcibly) {
            process.destroyForcibly();
        } else {
            process.destroy();
        }
        try {
            if (!process.waitFor(30, TimeUnit.SECONDS)) {
                process.destroyForcibly();
                throw new IllegalStateException("the server did not end within 30 s of SIGTERM");
            }
        } catch (InterruptedException e) {
            Thread.currentThread().interrupt();
            process.destroyForcibly();
        }
        process = null;
    }
}
